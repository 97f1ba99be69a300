"""A rule denies what it means, a stream ends with its right, and a change that closes many connections is announced."""

import http.client
import json

import pytest
from access_api import EVERYTHING, add_user, administer, bearer, enter, findings, put, store
from broker import call
from changes import on_a_terminal
from integration_api import running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


def test_a_deny_in_the_spelling_of_another_broker_denies(own):
    denied = [{"deny": "both", "topic": topic} for topic in ("valves/${username}/cmd", "pumps/%c", "text/${%}u")]
    client = enter(own, "c7", add_user(own, "ann", rules=EVERYTHING + denied))
    topics = {"valves/ann/cmd": 0x87, "pumps/c7": 0x87, "text/%u": 0x87, "valves/bob/cmd": 0, "text/ann": 0}
    assert {topic: store(client, topic) for topic in topics} == topics
    assert "role_ambiguous" not in findings(own)
    status, problem = call(own, "PUT", "access/roles/ann", {"rules": [{"deny": "both", "topic": "a/${zone}"}]})
    assert status == 400 and "${zone} is not a known placeholder" in problem["detail"]


def answer(node, method, path, headers, body=None):
    connection = http.client.HTTPConnection(node.http, timeout=60)
    connection.request(method, path, body and json.dumps(body), headers | {"Content-Type": "application/json"})
    return connection.getresponse()


def test_streams_on_all_nodes_end_with_their_token_or_login(tmp_path):
    with running_cluster(tmp_path) as nodes:
        operator, publisher = administer(nodes[1]), enter(nodes[3], "publisher")
        token = call(nodes[1], "POST", "tokens", {"name": "reader", "role": "admin"}, operator)[1]
        login = answer(nodes[1], "POST", "/api/v1/login", {}, {"name": "ann", "password": "kelp and seaweed"})
        cookie = {"Cookie": login.headers["Set-Cookie"].split(";")[0]}
        upgrade = {"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13",
                   "Sec-WebSocket-Key": "a2VscCBhbmQgc2Vhd2VlZA==", "Sec-WebSocket-Protocol": "mqtt"}
        for headers, end in ((bearer(token["token"]), ("DELETE", f"tokens/{token['id']}")), (cookie, ("POST", "logout"))):
            live, rates = (answer(nodes[2], "GET", f"/api/v1/{path}", headers) for path in ("messages/live", "stream"))
            tunnel = http.client.HTTPConnection(nodes[2].http, timeout=60)
            tunnel.request("GET", "/mqtt", headers=headers | upgrade)
            assert b" 101 " in tunnel.sock.recv(1000)
            publisher.publish("before")
            assert any(b"before" in line for line in live) and rates.status == 200
            assert call(nodes[1], *end, headers=headers)[0] == 204
            publisher.publish("secret")
            # A ping of WebSocket, which the broker would answer.
            tunnel.sock.sendall(b"\x89\x80\0\0\0\0")
            assert b"secret" not in live.read() and not tunnel.sock.recv(1000).startswith(b"\x8a")
            assert b"health" in rates.read()


def test_a_command_on_a_terminal_asks_before_it_closes_many_connections(tmp_path):
    with running_cluster(tmp_path) as nodes:
        def closed(path, body=None):
            return call(nodes[1], "POST", "access/preview", {"path": path, "body": body})[1]["connections"]

        anonymous = enter(nodes[2], "anonymous")
        assert closed("users/ann", {}) == 1
        login = add_user(nodes[1], "ann")
        assert anonymous.end() == 0x87
        clients = [enter(nodes[1 + at % 3], f"c{at}", login) for at in range(12)]
        assert closed("providers/scram", {"scram": {}}) == closed("users/ann", {"note": "x"}) == 0
        assert closed("blocks/pattern/c1.*", {}) == 3
        assert closed("users/ann") == closed("users/ann", {"password": login[1]}) == 12
        put(nodes[1], "providers/scram", {"scram": {}})
        assert closed("providers/basic-implied") == closed("roles/ann", {"rules": [{"allow": "both", "topic": "%C"}]}) == 12
        code, shown = on_a_terminal(nodes[1], b"\n", "user", "remove", "ann")
        assert code == 1 and "disconnects 12 clients" in shown
        assert {store(client, "t") for client in clients} == {0}
        assert on_a_terminal(nodes[1], b"y\n", "user", "remove", "ann")[0] == 0
        assert {client.end() for client in clients} == {0x87}
