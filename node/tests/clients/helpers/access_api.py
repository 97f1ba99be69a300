"""Users and their clients, for the tests of access."""

import types

import raw as mqtt
from broker import call, until

EVERYTHING = [{"allow": "both", "topic": "#"}]


def put(node, path, body):
    """Stores a row of access. A new cluster raises its feature level first."""
    status, answer = until(lambda: call(node, "PUT", f"access/{path}", body), lambda found: found[0] != 409)
    assert status in (200, 204), answer
    return answer


def add_user(node, user, **role):
    """Stores a user with a role of the same name, and returns its login."""
    put(node, f"roles/{user}", {"rules": EVERYTHING} | role)
    return user, put(node, f"users/{user}", {"roles": [user]})["password"]


def allow_anonymous(node):
    """Lets anonymous clients keep their topics beside users."""
    levels = ("$SYS", "$events", "$sparkplug", "$dead_letter", "$dead_letter_shared")
    own = [{"allow": "both", "topic": f"{level}/#"} for level in levels]
    put(node, "roles/anonymous", {"rules": EVERYTHING + own})


def attempt(node, client_id, login=None, durable=False, **options):
    """A client of 5.0, and the reason code of its CONNACK."""
    client = mqtt.Raw(node, 5)
    props = mqtt.HOUR if durable else b""
    client.send(mqtt.connect(client_id, 5, not durable, 0, props, login=login, **options))
    return client, client.expect(mqtt.CONNACK)[1]


def enter(*arguments, **options):
    client, reason = attempt(*arguments, **options)
    assert reason == 0, hex(reason)
    return client


def durable(node, client_id):
    return enter(node, client_id, durable=True)


def leave(client):
    client.send(b"\xe0\0").end()


def store(client, topic, payload=b"x", **options):
    """The reason code of a publish at QoS 1."""
    return (client.send(mqtt.publish(topic, payload, 1, 1, version=5, **options)).expect(mqtt.PUBACK) + b"\0")[2]


def granted(client, topic):
    return client.send(mqtt.subscribe(topic, version=5)).expect(mqtt.SUBACK)[-1]


def findings(node):
    return {one["code"]: one for one in call(node, "GET", "health")[1]["findings"]}


def metric(node, series, headers=None):
    status, text = call(node, "GET", "/metrics", headers=headers)
    assert status == 200, text
    return next(float(line.split()[-1]) for line in text.splitlines() if line.startswith(series))


def administer(node):
    """Creates the administrator ann, and returns the headers of an operator."""
    until(lambda: call(node, "PUT", "admins/ann", {"role": "admin", "password": "kelp and seaweed"})[0] < 300)
    return node.operator()


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def listener(node, kind, number=0):
    """What a client needs of one listener. Those with a name follow the others, in the order of their names."""
    return types.SimpleNamespace(host=node.host, port=node.addresses[kind][number])


def refusal(node, text):
    """Waits until a refusal with this text is in the log and in the list, and returns its row."""
    until(lambda: node.lines, lambda lines: any(text in line and "peer=127.0.0." in line for line in lines), 20)
    rows = until(lambda: call(node, "GET", "access/refusals")[1]["items"], lambda rows: text in str(rows), 20)
    return next(row for row in rows if text in str(row))


def subscribed(client, topic, qos=0):
    """Whether a subscription is granted. It ends at once, so that it brings no message."""
    code = client.send(mqtt.subscribe(topic, qos | 0x20, version=5)).expect(mqtt.SUBACK)[-1]
    client.send(mqtt.unsubscribe(topic, version=5)).expect(mqtt.UNSUBACK)
    return code == qos
