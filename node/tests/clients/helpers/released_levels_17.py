"""State in the stored forms of feature level 17, for released_data.py. Each name begins with its `part`."""

import time

import raw as mqtt
from access_api import EVERYTHING, enter, granted, metric, put
from broker import Broker, call, holdfast, until
from integration_api import LOOPBACK, Integration
from owed_messages import leave, receive
from provider_examples import token
from released_levels import SESSIONS_STAY, session

CONFIG = SESSIONS_STAY + LOOPBACK + "partitions = 2\nsession_groups = 1\nallow_anonymous = true\n"
KEY = b"kelp" * 8
OWNER = ("owner", "kelp")
# More than a session keeps in its core, and than a partition keeps in one row.
OPEN_IDS = range(1, 101)
BACKLOG = [b"%d" % number for number in range(5)]
SECRET_PATH = "/hooks/Xk3v"


def node_in(directory):
    (directory / "secrets").mkdir(parents=True, exist_ok=True)
    (directory / "secrets/jwt").write_bytes(KEY)
    return Broker(directory, config=CONFIG + f'access.secrets_dir = "{directory}/secrets"\n')


def publish_without_pubrel(node, part, is_repeat):
    sender = session(node, f"{part}-sender", is_repeat, login=OWNER)
    for number in OPEN_IDS:
        sender.send(mqtt.publish(f"{part}/once", b"%d" % number, 2, number, is_repeat, version=5)).expect(mqtt.PUBREC)
    return sender


def jwt(user, **claims):
    return "any", token(KEY, sub=user, exp=4_000_000_000, aud="mqtt", **claims)


def fill_access(node, part):
    put(node, "roles/owner", {"rules": EVERYTHING})
    put(node, "users/owner", {"roles": ["owner"], "password": "kelp"})
    put(node, "roles/provisioning", {"rules": [{"allow": "both", "topic": "factory/#"}], "replaceable_sessions": ["owner"]})
    put(node, "providers/tokens", {"roles": ["provisioning"], "jwt": {"secret_file": "jwt", "claims": {"aud": "mqtt"}}})
    leave(session(node, f"{part}-device", False, login=jwt("factory")))


def fill_integrations(node, part):
    """One has given up a backlog, and keeps a later one. Another has a secret URL."""
    copy = Integration(node, part)
    for topic in ("old", "in"):
        copy.put(kind="republish", topics=[f"{part}/{topic}"], publish={"topic": f"{part}/out"})
        if topic == "old":
            copy.wait_state("running")
            copy.post("pause")
        copy.wait_state("paused")
        for payload in BACKLOG:
            enter(node, "publisher", OWNER).publish(f"{part}/{topic}", payload)
        copy.wait(lambda status: status["lag"]["messages"])
    leave(session(node, f"{part}-out", False, login=OWNER).subscribe(f"{part}/out", 1))
    Integration(node, f"{part}-hook").put(kind="http", topics=["unused"], url=f"http://127.0.0.1:1{SECRET_PATH}", secret_url=True)


def fill(node, part):
    """Returns the clients that have to stay connected."""
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] == 17)
    fill_access(node, part)
    fill_integrations(node, part)
    leave(session(node, f"{part}-receiver", False, login=OWNER).subscribe(f"{part}/once", 1))
    leave(publish_without_pubrel(node, part, False))
    # Its row names the boot through which it came.
    enter(node, "publisher", OWNER).publish(f"{part}/status", b"online", retain=True)
    assert call(node, "POST", "backup/result", {"destination": f"{part}.backup", "bytes": 0, "error": "no room"})[0] == 204
    # Cursors are committed a little later.
    time.sleep(3)
    return []


def check_intents(node, part):
    sender = publish_without_pubrel(node, part, True)
    for number in OPEN_IDS:
        sender.acknowledge(mqtt.PUBREL, number).expect(mqtt.PUBCOMP)
    sender.publish(f"{part}/once", b"new", 2)
    expected = [b"%d" % number for number in OPEN_IDS] + [b"new"]
    assert receive(session(node, f"{part}-receiver", True, login=OWNER), len(expected)) == expected


def check_access(node, part):
    # The stored roles of the session let another user replace it.
    leave(session(node, f"{part}-device", False, login=OWNER))
    # This provider checks an audience, so the roles of a token still apply.
    assert granted(enter(node, "backend", jwt("backend", roles=["owner"])), "plant/#") == 0
    assert granted(enter(node, "factory", jwt("factory")), "plant/#") == 0x87
    # Neither its old text nor what is shown of it is a change.
    shown = call(node, "GET", "access/providers/tokens")[1]
    for settings in (shown["jwt"], {"secret_file": "jwt", "claims": {"aud": "mqtt"}}):
        put(node, "providers/tokens", {"roles": ["provisioning"], "jwt": settings})
        assert call(node, "GET", "access/providers/tokens")[1] == shown
    assert granted(enter(node, "ruled", jwt("ruled", acl={"sub": ["plant/#"]})), "plant/#") == 0


def check_integrations(node, part):
    events = call(node, "GET", "cluster/events")[1]["items"]
    assert f"$integration/{part}" in [event["client_id"] for event in events if event["kind"] == "backlog_given_up"]
    Integration(node, part).post("resume")
    assert sorted(receive(session(node, f"{part}-out", True, login=OWNER), len(BACKLOG))) == BACKLOG
    assert Integration(node, f"{part}-hook").call("GET")["url"].endswith(SECRET_PATH)
    export = holdfast("export", "--http", node.http, "--data-dir", node.directory / "data")
    assert f"{part}-hook" in export and SECRET_PATH not in export


def check(node, part):
    check_intents(node, part)
    check_access(node, part)
    check_integrations(node, part)
    message = enter(node, "reader", OWNER).subscribe(f"{part}/status").message()
    assert (message.payload, message.retain) == (b"online", True)
    until(lambda: "\nholdfast_backup_failures " in call(node, "GET", "/metrics")[1])
    assert metric(node, "holdfast_backup_failures ") == 2
