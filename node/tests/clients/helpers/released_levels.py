"""State in the stored forms of the feature levels 6 to 12, for released_data.py. Each name begins with its `part`."""

import base64
import hashlib
import json
import time

import raw as mqtt
from access_api import EVERYTHING, attempt, enter, listener, put, store
from broker import Broker, call, until
from http_target import HttpTarget
from integration_api import LOOPBACK, Integration
from kafka_wire import Wire

FOR_EVER = b"\x11\xff\xff\xff\xff"
SESSIONS_STAY = 'mqtt.session_expiry_max = "4294967294s"\n'
# The longest `backlog_age`. A consumer group without members is removed after it.
GROUP_DAYS = 3650
ROLES = {
    "quota": {"rules": [*EVERYTHING, {"deny": "publish", "topic": "${%}u"}], "quotas": {"retained_messages": 1}},
    "mounted": {"rules": EVERYTHING, "mount_point": "tenants/${user}/"},
    "reader": {"rules": EVERYTHING, "kafka_groups": "read"},
}
FIRST_MATCH = {"first_match": [{"allow": ["publish"], "topic": "own/open"}, {"deny": ["publish"], "topic": "own/#"}]}
PROVIDERS = {
    "jwt": {"secret_file": "key", "user_claim": "name", "require": [{"claim": "aud", "any_of": ["a"]}]},
    "postgres": {"url": "postgres://holdfast@db.example/plant", "query": "SELECT password_hash FROM d WHERE name = ${user}"},
}
INTEGRATIONS = {
    "http": {"topics": ["$aws/#"], "format": "ndjson", "when": "qos == 1", "headers": {"x-key": "${raw_secret:key}"}},
    "influx": {"topics": ["points"], "database": "d", "measurement": "m", "fields": {"v": "${payload.v:=0}", "at": "${time}"}},
}


def node_in(directory):
    (directory / "secrets").mkdir(parents=True)
    (directory / "secrets/key").write_text("kelp" * 8)
    return Broker(directory, config=LOOPBACK + SESSIONS_STAY + (
        f'partitions = 4\nsession_groups = 2\nallow_anonymous = true\naccess.secrets_dir = "{directory}/secrets"\n'
        'listeners.kafka = "127.0.0.1:0"\n'
        '[listener.site]\nkind = "mqtt"\naddress = "127.0.0.1:0"\nallow_anonymous = true\nmount_point = "site/"\n'))


def session(place, client_id, present, **options):
    client = mqtt.Raw(place, 5).send(mqtt.connect(client_id, 5, False, 0, FOR_EVER, **options))
    assert client.expect(mqtt.CONNACK)[:2] == bytes([present, 0]), client_id
    return client


def mounted_sessions(node, part, present):
    """One below the mount point of a role, and one below that of a listener."""
    return [session(node, f"{part}-tenant", present, login=(f"{part}-mounted", "kelp")),
            session(listener(node, "mqtt", 1), f"{part}-site", present)]


def fill_access(node, part):
    for name, role in ROLES.items():
        put(node, f"roles/{part}-{name}", role)
        put(node, f"users/{part}-{name}", {"roles": [f"{part}-{name}"], "password": "kelp"})
    salt, digest = (base64.b64encode(data).decode() for data in (b"salt", hashlib.sha256(b"saltkelp").digest()))
    for line in ({"user": f"{part}-imported", "password_hash": f"$sha256$prefix${salt}${digest}"},
                 {"client_id": f"{part}-open", "no_password": True}):
        assert call(node, "POST", "access/import", line | {"rules": FIRST_MATCH})[1]["written"] == 1
    for kind, settings in PROVIDERS.items():
        put(node, f"providers/{part}-{kind}", {"enabled": False, kind: settings})


def fill(node, part):
    """Returns the clients that have to stay connected. A sweep finds them after the next start."""
    fill_access(node, part)
    with HttpTarget() as target:
        for kind, settings in INTEGRATIONS.items():
            Integration(node, f"{part}-{kind}").put(kind=kind, url=target.url, proxy=target.url, **settings).post("pause")
    view = {"topics": [f"{part}/ordered/#"], "readers": [f"role:{part}-reader"], "backlog_age": f"{GROUP_DAYS}d"}
    assert call(node, "PUT", f"kafka/views/{part}", view)[0] == 204
    consumer = Wire(node)
    assert consumer.log_in(f"{part}-reader", "kelp") == 0
    until(lambda: consumer.commit(part, part, dict.fromkeys(range(4), 0)) == {0})
    assert store(enter(node, "owner", (f"{part}-quota", "kelp")), f"{part}/owned", retain=True) == 0
    held = [client.subscribe(part, 1) for client in mounted_sessions(node, part, False)]
    session(node, f"{part}-ordered", False).subscribe(f"{part}/ordered/#", 1).send(b"\xe0\0").expect_closed()
    publisher = enter(node, "publisher", will=mqtt.Will(f"{part}/ordered/will", b"20", 1))
    publisher.publish(f"tenants/{part}-mounted/{part}", b"mounted").publish(f"site/{part}", b"mounted")
    publisher.publish(f"spBv1.0/{part}/NBIRTH/edge", b"birth")
    publisher.publish(f"{part}/written", json.dumps(time.time()).encode(), retain=True)
    # Messages that are under way together depend on each other.
    publisher.send(b"".join(mqtt.publish(f"{part}/ordered/{n}", b"%d" % n, 1, n + 1, version=5) for n in range(20)))
    for _ in range(20):
        publisher.expect(mqtt.PUBACK)
    # Cursors are committed a little later.
    time.sleep(3)
    return [*held, publisher]


def check_access(node, part):
    owner = enter(node, "owner", (f"{part}-quota", "kelp"))
    assert store(owner, "%u") == 0x87
    assert [store(owner, f"{part}/{topic}", retain=True) for topic in ("second", "owned")] == [0x97, 0]
    for client in (enter(node, "imported", (f"{part}-imported", "kelp")), enter(node, f"{part}-open")):
        assert [store(client, topic) for topic in ("own/open", "own/closed")] == [0, 0x87]
    assert call(node, "GET", f"access/roles/{part}-reader")[1]["kafka_groups"] == "read"
    for kind, settings in PROVIDERS.items():
        # A provider with an audience keeps the claims that it has always taken.
        implied = {"roles_claim": True, "rules_claims": ["acl", "pub", "sub"]} if kind == "jwt" else {}
        assert call(node, "GET", f"access/providers/{part}-{kind}")[1][kind] == settings | implied
    # A provider that the node cannot read would count as enabled, and answer 0x88.
    assert attempt(node, "imported", (f"{part}-imported", "wrong"))[1] == 0x87


def check(node, part):
    def retained(topic):
        return enter(node, "retained").subscribe(topic).message().payload

    check_access(node, part)
    for kind, settings in INTEGRATIONS.items():
        integration = Integration(node, f"{part}-{kind}")
        integration.wait_state("paused")
        assert settings.items() <= integration.call("GET").items()
    assert attempt(node, f"{part}-site")[1] == 0x87
    for client in mounted_sessions(node, part, True):
        message = client.message()
        assert (message.topic, message.payload) == (part, b"mounted")
    assert retained(f"$sparkplug/certificates/spBv1.0/{part}/NBIRTH/edge") == b"birth"
    assert call(node, "GET", f"kafka/views/{part}")[1]["readers"] == [f"role:{part}-reader"]
    if time.time() < json.loads(retained(f"{part}/written")) + (GROUP_DAYS - 1) * 86400:
        group = until(lambda: call(node, "GET", f"kafka/groups/{part}"), lambda found: found[0] == 200)[1]
        assert [position["committed"] for position in group["views"][0]["partitions"]] == [0] * 4
    ordered = session(node, f"{part}-ordered", True)
    assert [int(ordered.message().payload) for _ in range(21)] == list(range(21))
