"""State in the stored forms of feature level 18, for released_data.py. Each name begins with its `part`."""

import signal
import time

import raw as mqtt
from access_api import EVERYTHING, attempt, enter, granted, put
from broker import Broker, all_items, call, holdfast, until
from integration_api import LOOPBACK, Integration
from owed_messages import leave
from provider_examples import token
from released_levels import SESSIONS_STAY, session

CONFIG = SESSIONS_STAY + LOOPBACK + "partitions = 2\nsession_groups = 1\nallow_anonymous = true\n"
KEY = b"kelp" * 8
OWNER, HISTORIAN, METER = ("owner", "kelp"), ("historian", "kelp"), ("meter", "kelp")
FROM_FIRST = b"\x26" + mqtt.string("holdfast-from") + mqtt.string("first")
SUBSCRIPTION_ID, NOT_AUTHORIZED = 0x0B, 0x87
DEAD_URL = "http://127.0.0.1:1/hooks/public"


def node_in(directory):
    for folder in ("secrets", "integrations"):
        (directory / folder).mkdir(parents=True, exist_ok=True)
    (directory / "secrets/jwt").write_bytes(KEY)
    folders = f'access.secrets_dir = "{directory}/secrets"\nintegrations.dir = "{directory}/integrations"\n'
    return Broker(directory, config=CONFIG + folders)


def client_of_3x(node, login):
    client = mqtt.Raw(node, 4).send(mqtt.connect(f"{login[0]}-3x", 4, login=login))
    assert client.expect(mqtt.CONNACK)[1] == 0
    return client


def letters(node, path):
    return [(letter["topic"], letter["owed"]) for letter in all_items(node, f"{path}?limit=100")]


def fill_access(node, part):
    roles = {
        "owner": {"rules": EVERYTHING},
        "historian": {"rules": EVERYTHING, "replay": True},
        "meter": {"rules": [{"allow": "both", "topic": "meters/#"}], "refused_3x": "acknowledge"},
    }
    for name, role in roles.items():
        put(node, f"roles/{name}", role)
        put(node, f"users/{name}", {"roles": [name], "password": "kelp"})
    put(node, "providers/tokens", {"jwt": {"secret_file": "jwt", "claims": {"aud": "mqtt"}, "rules_claims": ["acl"]}})
    put(node, "providers/fleet", {"enabled": False, "identity": "client_id", "http": {"url": DEAD_URL}, "public": ["path"]})
    # The audit record of the second change names the field.
    put(node, f"roles/{part}-audited", {"rules": []})
    put(node, f"roles/{part}-audited", {"rules": [], "replay": True})


def check_access(node, part):
    for login, code in ((HISTORIAN, 0), (OWNER, NOT_AUTHORIZED)):
        client = enter(node, login[0], login).send(mqtt.subscribe("unused", version=5, props=FROM_FIRST))
        assert client.expect(mqtt.SUBACK)[-1] == code
    client_of_3x(node, METER).publish("forbidden").nothing()

    def jwt(**claims):
        return "any", token(KEY, sub="ruled", exp=4_000_000_000, aud="mqtt", **claims)

    assert granted(enter(node, "ruled", jwt(acl={"sub": ["plant/#"]})), "plant/#") == 0
    assert attempt(node, "ruled", jwt(pub=["plant/#"]))[1] != 0, "the provider does not name this claim"
    assert call(node, "GET", "access/providers/fleet")[1]["identity"] == "client_id"
    assert DEAD_URL in holdfast("export", "--http", node.http, "--data-dir", node.directory / "data")
    changes = [change for record in all_items(node, "audit?limit=100") for change in record["changes"]]
    assert ["replay"] in [change.get("fields") for change in changes if change["name"] == f"{part}-audited"]


def fill_dead_letters(node, part):
    """A rule and an integration have an owed letter each. A durable subscriber has taken another one of the integration."""
    put(node, f"topic_rules/{part}-kept", {"filter": f"{part}/kept", "require": "payload.c > 0"})
    put(node, f"topic_rules/{part}-dropped", {"filter": f"{part}/dropped", "require": "payload.c > 0", "dead_letter": "drop"})
    client_of_3x(node, OWNER).publish(f"{part}/kept", b'{"c":0}')
    failing = Integration(node, part).put(kind="http", topics=[f"{part}/in/#"], url=DEAD_URL + "/${payload.missing}")
    failing.wait_state("running")
    publisher = enter(node, "publisher", OWNER).publish(f"{part}/in/owed", b"{}")
    failing.wait_counts(dead_letter=1)
    put(node, "roles/archive", {"rules": [{"allow": "both", "topic": "$dead_letter/#"}]})
    put(node, "users/archive", {"roles": ["archive"], "password": "kelp"})
    archive = session(node, f"{part}-archive", False, login=("archive", "kelp")).subscribe(f"$dead_letter/{part}", 1)
    publisher.publish(f"{part}/in/taken", b"{}")
    leave(archive.acknowledge(mqtt.PUBACK, archive.message().packet_id))
    until(lambda: (f"{part}/in/taken", False) in letters(node, f"integrations/{part}/dead_letters"))


def check_dead_letters(node, part):
    assert sorted(letters(node, f"integrations/{part}/dead_letters")) == [(f"{part}/in/owed", True), (f"{part}/in/taken", False)]
    Integration(node, part).wait(lambda status: status["owed_dead_letters"] == 1)
    client_of_3x(node, OWNER).publish(f"{part}/dropped", b'{"c":0}')
    assert letters(node, f"access/topic_rules/{part}-dropped/dead_letters") == []
    assert letters(node, f"access/topic_rules/{part}-kept/dead_letters") == [(f"{part}/kept", True)]
    put(node, f"topic_rules/{part}-kept", {"filter": f"{part}/kept", "require": "payload.c == 0"})
    reader = enter(node, "reader", OWNER).subscribe(f"{part}/kept")
    assert call(node, "POST", f"access/topic_rules/{part}-kept/dead_letters/retry", {})[1]["retried"] == 1
    assert reader.message().payload == b'{"c":0}'


def fill_pause(node, part):
    """Holdfast pauses an integration whose file has gone while it has a backlog, and stores why."""
    file = node.directory / f"integrations/{part}-filed.toml"
    file.write_text(f'kind = "http"\ntopics = ["{part}/filed"]\nurl = "{DEAD_URL}"\n')
    node.process.send_signal(signal.SIGHUP)
    filed = Integration(node, f"{part}-filed")
    until(lambda: call(node, "GET", filed.path)[0] == 200)
    filed.wait_state("running")
    enter(node, "publisher", OWNER).publish(f"{part}/filed", b"waits")
    filed.wait_state("retrying")
    file.unlink()
    node.process.send_signal(signal.SIGHUP)
    filed.wait_state("paused")


def check_pause(node, part):
    status = Integration(node, f"{part}-filed").wait(lambda status: status["lag"]["messages"] == 1)
    assert status["state"] == "paused" and "file in integrations.dir is missing" in status["reason"], status


def fill_copies(node, part):
    """Two copies of one message are in flight, one for each Subscription Identifier."""
    flows = session(node, f"{part}-flows", False, login=OWNER)
    for number, topic in enumerate((f"{part}/copies/#", f"{part}/copies/+"), 1):
        flows.subscribe(topic, 2, props=bytes([SUBSCRIPTION_ID, number]))
    enter(node, "publisher", OWNER).publish(f"{part}/copies/a", b"twice", 2)
    assert [flows.message().payload for _ in range(2)] == [b"twice"] * 2
    return flows


def check_copies(node, part):
    flows = session(node, f"{part}-flows", True, login=OWNER)
    copies = [flows.message() for _ in range(2)]
    assert sorted((copy.dup, copy.properties) for copy in copies) == [(True, [(SUBSCRIPTION_ID, number)]) for number in (1, 2)]


def fill_wills(node, part):
    """Two devices have a retained will. One has returned with another connection, so the will of its old one is late."""

    def connect(name, connection):
        will = mqtt.Will(f"{part}/status/{name}", b"offline", 1, True)
        return enter(node, f"{part}-{name}-{connection}", OWNER, will=will)

    held = [connect(name, "old").publish(f"{part}/status/{name}", b"first", retain=True) for name in ("returned", "gone")]
    # Stamps count milliseconds, and the value must be the later one.
    time.sleep(0.05)
    leave(connect("returned", "new").publish(f"{part}/status/returned", b"online", retain=True))
    return held


def check_wills(node, part):
    def retained(name):
        return enter(node, "reader", OWNER).subscribe(f"{part}/status/{name}").message().payload

    until(lambda: retained("gone") == b"offline")
    assert retained("returned") == b"online"


def fill(node, part):
    """Returns the clients that have to stay connected."""
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] == 18)
    fill_access(node, part)
    fill_dead_letters(node, part)
    fill_pause(node, part)
    held = [fill_copies(node, part), *fill_wills(node, part)]
    # Cursors are committed a little later.
    time.sleep(3)
    return held


def check(node, part):
    for check_one in (check_wills, check_access, check_dead_letters, check_pause, check_copies):
        check_one(node, part)
