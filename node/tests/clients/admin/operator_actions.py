"""What an operator does with clients over three nodes, what the nodes say about themselves, and MQTT on the HTTP port."""

import concurrent.futures
import json
import socket
import ssl
import types
import urllib.parse

import pytest

from broker import Broker, call, holdfast, until
from client import V311, Client
from cluster import Cluster

pytestmark = pytest.mark.timeout(300)

HANDSHAKE = {"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13",
             "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol": "mqtt"}
SMALL = "workers = 2\npartitions = 4\nsession_groups = 2\nmqtt.subscriptions_max = 3\n"


def subscribe(node, client_id, topic_filter, **options):
    """The code of the problem, or else the status."""
    body = {"filter": topic_filter, "qos": 1} | options
    status, answer = call(node, "POST", f"clients/{client_id}/subscriptions", body)
    return answer["code"] if status == 409 else status


def unsubscribe(node, client_id, topic_filter):
    return call(node, "DELETE", f"clients/{client_id}/subscriptions?filter={urllib.parse.quote(topic_filter)}")[0]


def audited(node, name):
    """The audited actions on objects with this word in their name, the oldest first."""
    records = reversed(call(node, "GET", "audit")[1]["items"])
    return [(one["kind"], one["name"]) for record in records for one in record["changes"] if name in one["name"]]


def leave(client, client_id):
    client.disconnect()
    until(lambda: call(client.broker, "GET", f"clients/{client_id}")[1]["state"] != "connected")


def over_http(node, client_id, login=None, headers=None, **options):
    """paho over the WebSocket of the HTTP port."""
    host, port = node.http.split(":")
    client = Client(types.SimpleNamespace(host=host, port=int(port)), client_id, **options)
    client.paho.transport = "websockets"
    client.paho.ws_set_options("/mqtt", headers)
    if node.tls:
        client.paho.tls_set_context(node.tls)
    if login:
        client.paho.username_pw_set(*login)
    return client.connect()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("operator")
    (folder / "acl").write_text("topic readwrite #\ntopic deny secret/#\n")
    cluster = Cluster(folder)
    for node in cluster.nodes:
        node.config = SMALL + f'allow_anonymous = true\naccess.acl_file = "{folder}/acl"\n'
    cluster.nodes[2].config += 'mqtt.receive_maximum = 7\nmqtt.packet_bytes_max = "8192KiB"\nlisteners.ws = "127.0.0.1:0"\n'
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes
    finally:
        cluster.stop()


@pytest.mark.parametrize("asked, options", [(0, {}), (1, {"version": V311}), (1, {"session": True})])
def test_a_connected_client_gets_and_loses_a_subscription(nodes, connect, name, asked, options):
    client, publisher = connect(name, nodes[0], **options), connect("", nodes[2])
    client.subscribe(f"{name}/+/fence", 1)
    publisher.publish(f"{name}/a", "retained", 1, retain=True)
    publisher.publish(f"{name}/a", "too early", 1)
    assert subscribe(nodes[asked], name, f"{name}/+") == 204
    assert client.payload() == "retained"
    for qos in (0, 1):
        publisher.publish(f"{name}/a", str(qos), qos)
        assert client.payload() == str(qos)
    assert unsubscribe(nodes[asked], name, f"{name}/+") == 204
    assert unsubscribe(nodes[asked], name, f"{name}/+") == 404
    publisher.publish(f"{name}/a", "too late", 1)
    client.nothing_before(f"{name}/a/fence", publisher.publish)
    assert client.answers.empty(), "the client gets no SUBACK or UNSUBACK"
    assert audited(nodes[asked], f"{name}/") == [("subscribe", f"{name}/+"), ("unsubscribe", f"{name}/+")]


def test_an_absent_client_gets_the_messages_from_the_change_on(nodes, connect, name):
    client, publisher = connect(name, nodes[0], session=True), connect("", nodes[2])
    client.subscribe(f"{name}/old", 1)
    leave(client, name)
    publisher.publish(f"{name}/new", "retained", 1, retain=True)
    publisher.publish(f"{name}/new", "too early", 1)
    assert subscribe(nodes[1], name, f"{name}/new", subscription_id=7) == 204
    assert unsubscribe(nodes[1], name, f"{name}/old") == 204
    assert subscribe(nodes[1], name, f"$share/divers/{name}/shared") == 204
    assert subscribe(nodes[1], name, f"secret/{name}") == 204
    for topic in (f"secret/{name}", f"{name}/old", f"{name}/new", f"{name}/shared"):
        assert call(nodes[2], "POST", "publish", {"topic": topic, "payload": topic})[0] == 204
    assert audited(nodes[2], f"{name}/")[-1] == ("publish", f"{name}/shared")
    client = connect(name, nodes[2], session=True)
    messages = {message.payload.decode(): message for message in (client.message() for _ in range(3))}
    assert set(messages) == {"retained", f"{name}/new", f"{name}/shared"}
    assert messages[f"{name}/new"].properties.SubscriptionIdentifier == [7]
    client.nothing_before(f"{name}/new", publisher.publish)
    leave(client, name)
    assert unsubscribe(nodes[0], name, f"$share/divers/{name}/shared") == 204
    until(lambda: name not in json.dumps(call(nodes[0], "GET", "shared_subscriptions")[1]))


def test_a_change_follows_a_client_that_moves_between_nodes(nodes, connect, name):
    client, publisher = connect(name, nodes[0], session=True), connect("", nodes[2])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for turn in range(1, 10):
            added = pool.submit(subscribe, nodes[turn // 3 % 3], name, f"{name}/{turn}")
            client = connect(name, nodes[turn % 3], session=True)
            assert added.result() == 204
            publisher.publish(f"{name}/{turn}", str(turn), 1)
            # The message before comes again if its PUBACK was on its way at the takeover.
            until(lambda: client.payload() == str(turn))
            assert unsubscribe(nodes[0], name, f"{name}/{turn}") == 204


def test_a_subscription_keeps_the_rules_and_limits_of_the_client(nodes, connect, name):
    assert subscribe(nodes[1], name, "kelp") == 404
    client = connect(name, nodes[0], session=True)
    assert subscribe(nodes[1], name, "secret/plans") == "not_authorized"
    for topic_filter, options in [("a/#/b", {}), ("", {}), ("a", {"qos": 3}), ("a", {"retain_handling": 3}),
                                  ("a", {"subscription_id": 0}), ("$share/g/a", {"no_local": True}), ("a", {"x": 1})]:
        assert subscribe(nodes[1], name, topic_filter, **options) == 400, (topic_filter, options)
    assert [subscribe(nodes[1], name, one) for one in "abcda"] == [204, 204, 204, "quota_exceeded", 204]
    leave(client, name)
    assert [subscribe(nodes[1], name, one) for one in "da"] == ["quota_exceeded", 204]


@pytest.mark.parametrize("forget", [False, True])
def test_several_clients_are_disconnected_at_once(nodes, connect, name, forget):
    ids = [f"{name}-{number}" for number in range(3)]
    clients = [connect(client_id, node, session=True) for client_id, node in zip(ids, nodes)]
    until(lambda: len(call(nodes[0], "GET", f"clients?prefix={name}-")[1]["items"]) == 3)
    answer = call(nodes[0], "POST", "disconnect", {"client_ids": ids + ["nobody"], "forget": forget})
    assert answer == (200, {"done": ids, "unknown": ["nobody"], "failed": []})
    for client in clients:
        client.wait_closed()
    assert [connect(one, nodes[1], session=True).session_present for one in ids] == [not forget] * 3
    assert audited(nodes[0], f"{name}-") == [("forget" if forget else "disconnect", one) for one in ids]
    assert call(nodes[0], "POST", "disconnect", {"client_ids": [str(one) for one in range(1001)]})[0] == 400


def of_all_nodes(node, path):
    return until(lambda: call(node, "GET", path)[1], lambda found: not found["missing_nodes"])


def test_any_node_shows_the_settings_of_all_with_their_sources(nodes):
    limits = {"client": {"subscribes": ["1000/s"]}, "sessions_max": 5000}
    assert call(nodes[1], "PATCH", "access/limits", limits)[0] in (200, 202)
    items = {item["key"]: item for item in of_all_nodes(nodes[1], "settings")["items"]}

    def values(key):
        return sorted((one["value"], one["source"], one["origin"]) for one in items[key]["values"])
    assert values("mqtt.receive_maximum") == [("1000", "default", None)] * 2 + [
        ("7", "file", f"{nodes[2].directory}/holdfast.toml:7")]
    assert values("listeners.cluster") == [(node.cluster, "flag", "--cluster") for node in nodes]
    assert values("limits.client.subscribes") == [("1000/s", "cluster", None)] * 3
    assert values("mqtt.sessions_max") == [("5000", "cluster", None)] * 3
    assert [key for key, item in items.items() if item["differs"] and not item["per_node"]] == ["mqtt.receive_maximum"]


def test_any_node_shows_the_listeners_of_all(nodes):
    found = {node["http_url"]: {one["kind"]: [one["port"]] for one in node["listeners"]}
             for node in of_all_nodes(nodes[0], "listeners")["nodes"]}
    assert found == {f"http://{node.http}/": node.addresses for node in nodes}
    assert call(nodes[0], "GET", "listeners/ca.pem")[0] == 404


def test_a_client_of_the_http_port_is_a_client_as_any_other(nodes, connect, name):
    other = connect("", nodes[1])
    other.subscribe(f"{name}/will", 1)
    client = over_http(nodes[0], name, headers=nodes[0].operator(), will={"topic": f"{name}/will", "payload": "gone", "qos": 1})
    assert [client.subscribe(topic, 2) for topic in (name, "secret/plans")] == [2, 0x87]
    for publisher in (client, other):
        publisher.publish(name, "kelp" * 50_000, 2)
        assert client.payload() == "kelp" * 50_000
    assert "%s:%d" % client.paho.socket()._socket.getsockname() in call(nodes[0], "GET", f"clients/{name}")[1].values()
    client.drop()
    assert other.payload() == "gone"


def test_the_http_port_refuses_other_sites_bad_handshakes_and_the_101st_client(own):
    def status(changed):
        return call(own, "GET", "/mqtt", headers=HANDSHAKE | changed)[0]
    assert status({"Origin": "http://evil.example"}) == status({"Origin": "http://127.0.0.1:1"}) == 403
    assert status({"Host": "evil.example", "Origin": "http://evil.example"}) == 403
    assert status({"Sec-WebSocket-Protocol": "chat"}) == 400
    assert call(own, "GET", "/mqtt")[0] == 426
    head = "GET /mqtt HTTP/1.1\r\nHost: localhost\r\n" + "".join(f"{key}: {text}\r\n" for key, text in HANDSHAKE.items())
    # One masked frame with a CONNECT, in the same segment as the head.
    frame = b"\x82\x8e\0\0\0\0" + b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0"
    sockets = []
    for _ in range(100):
        sockets.append(socket.create_connection(own.http.split(":")))
        sockets[-1].sendall(head.encode() + b"\r\n" + frame)
        with sockets[-1].makefile("rb") as answer:
            assert b" 101 " in list(iter(answer.readline, b"\r\n"))[0]
            assert answer.read(6) == b"\x82\x04\x20\x02\0\0"
    assert status({}) == 503
    for one in sockets:
        one.close()
    until(lambda: status({"Origin": f"http://{own.http}"}) == 101)


def test_a_viewer_cannot_connect_as_an_anonymous_client(own):
    api = ["--http", own.http, "--data-dir", own.directory / "data"]
    holdfast("admin", "add", "eve", *api)

    def status(*rights):
        token = holdfast("token", "new", "page", "--role", *rights, *api).strip()
        return call(own, "GET", "/mqtt", headers=HANDSHAKE | {"Authorization": f"Bearer {token}"})[0]
    assert [status("viewer", "--payloads"), status("operator"), status("operator", "--payloads")] == [403, 403, 101]
    holdfast("user", "add", "ann", *api)
    assert status("viewer") == 101


def test_over_https_a_login_opens_the_websocket_and_gives_no_rights_in_mqtt(tmp_path):
    holdfast("cert", "server", "--out", tmp_path)
    authority = (tmp_path / "ca.pem").read_text()
    (tmp_path / "both.pem").write_text((tmp_path / "ca.key").read_text() + authority)
    node = Broker(tmp_path, config=SMALL + f'http.tls = true\n[tls]\ncert = ["{tmp_path}/server.pem"]\n'
                                           f'key = ["{tmp_path}/server.key"]\nca = "{tmp_path}/both.pem"\n')
    node.tls = ssl.create_default_context(cadata=authority)
    node.start()
    try:
        assert call(node, "GET", "listeners/ca.pem") == (200, authority), "the key stays on the node"
        api = ["--http", f"https://{node.http}", "--ca", tmp_path / "ca.pem", "--data-dir", tmp_path / "data"]
        holdfast("role", "set", "app", "--allow", "kelp", *api)
        password = call(node, "PUT", "access/users/ann", {"roles": ["app"]})[1]["password"]
        admin = ("eve", holdfast("admin", "add", "eve", *api).strip())
        token = {"Authorization": "Bearer " + holdfast("token", "new", "page", "--role", "admin", *api).strip()}
        assert call(node, "GET", "/mqtt", headers=HANDSHAKE)[0] == 401
        for login in (None, admin):
            assert over_http(node, "stranger", login, token).reason.is_failure
        limits = {"action": "refuse", "listeners": {"http": {"subscribes": ["2/h"]}}}
        assert call(node, "PATCH", "access/limits", limits, token)[0] == 200
        client = over_http(node, "page", ("ann", password), token)
        assert [client.subscribe(topic, 1) for topic in ("kelp", "reef", "kelp")] == [1, 0x87, 0x97]
        client.publish("kelp", "deep", 1)
        assert client.payload() == "deep"
    finally:
        assert node.stop() == 0
    client.wait_closed()


def test_the_other_nodes_answer_for_one_that_is_lost(tmp_path, connect):
    cluster = Cluster(tmp_path)
    first, _, last = nodes = cluster.nodes
    for node in nodes:
        node.config = SMALL + "allow_anonymous = true\n"
    try:
        cluster.start()
        holdfast("role", "set", "anonymous", "--allow", "kelp", "--http", first.http)
        assert call(first, "PUT", "access/users/ann", {})[0] == 200
        stranger = Client(last, "stranger")
        stranger.paho.username_pw_set("ann", "wrong")
        assert stranger.connect().reason.is_failure
        refusal, = of_all_nodes(first, "access/refusals")["items"]
        assert refusal["client_id"] == "stranger"
        connect("diver", last, session=True)
        last.kill()
        for path in ("settings", "listeners", "access/refusals"):
            until(lambda: call(first, "GET", path)[1]["missing_nodes"] == [refusal["node"]])
        until(lambda: subscribe(first, "diver", "kelp") == 204)
        connect("", first).publish("kelp", "deep", 1)
        assert connect("diver", first, session=True).payload() == "deep"
    finally:
        cluster.stop()
