"""The listeners of three nodes, and MQTT on the HTTP port."""

import socket
import ssl
import types

import pytest

from broker import Broker, call, holdfast, until
from client import Client
from cluster import Cluster

pytestmark = pytest.mark.timeout(300)

HANDSHAKE = {"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13",
             "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol": "mqtt"}
SMALL = "workers = 2\npartitions = 4\nsession_groups = 2\n"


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
    cluster.nodes[2].config += 'listeners.ws = "127.0.0.1:0"\n'
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes
    finally:
        cluster.stop()


def of_all_nodes(node, path):
    return until(lambda: call(node, "GET", path)[1], lambda found: not found["missing_nodes"])


def test_any_node_shows_the_listeners_of_all(nodes):
    found = {node["http_url"]: {one["kind"]: [one["port"]] for one in node["listeners"]}
             for node in of_all_nodes(nodes[0], "listeners")["nodes"]}
    assert found == {f"http://{node.http}/": node.addresses for node in nodes}
    assert call(nodes[0], "GET", "listeners/ca.pem")[0] == 404
    [link] = [item for item in of_all_nodes(nodes[1], "settings")["items"] if item["key"] == "listeners.cluster"]
    assert sorted((one["value"], one["source"], one["origin"]) for one in link["values"]) == [
        (node.cluster, "flag", "--cluster") for node in nodes]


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
