"""When more clients connect than a node can take, its work goes to those who still wait."""

import contextlib
import json
import os
import select
import signal
import socket
import ssl
import threading
import time

import pytest
import raw as mqtt
from access_api import enter, findings, listener, metric, put, refusal
from broker import call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import running, running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
ABANDONED = 'holdfast_connects_total{result="abandoned"}'
ACCEPTED = 'holdfast_connects_total{result="accepted"}'
LIMITED = 'holdfast_limited_total{limit="connects_node"}'
# A node has so many requests to its services under way.
REQUESTS_MAX = 100
UPGRADE = (
    b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
)
PONG = b"\x8a\x80\0\0\0\0"


def tls_listeners(certs, *names):
    holdfast("cert", "server", "--out", certs)
    listeners = "".join(f'[listener.{name}]\nkind = "mqtts"\naddress = "127.0.0.1:0"\n' for name in names)
    return f'[tls]\ncert = ["{certs}/server.pem"]\nkey = ["{certs}/server.key"]\n{listeners}'


def client_hello():
    outgoing = ssl.MemoryBIO()
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()


def hung_up(address, data):
    """A client that has sent this and the end of its input. It can still see whether the node answers."""
    client = mqtt.Raw(address).send(data)
    client.socket.shutdown(socket.SHUT_WR)
    return client


def is_unanswered(client):
    with contextlib.suppress(ConnectionResetError):
        return client.socket.recv(1) == b""
    return True


def set_rate(node, rate):
    until(lambda: call(node, "PATCH", "access/limits", {"connects": {"node": [rate]}})[0] == 200)


def test_a_node_signs_nothing_for_clients_that_have_left(tmp_path):
    with running(tmp_path, tls_listeners(tmp_path / "certs", "devices")) as node:
        address, hello = listener(node, "mqtts"), client_hello()
        node.process.send_signal(signal.SIGSTOP)
        # Its threads run on until one of them has handled the signal.
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
        gone = [hung_up(address, hello) for _ in range(100)]
        waiting = mqtt.Raw(address).send(hello)
        node.process.send_signal(signal.SIGCONT)
        assert waiting.socket.recv(1) == b"\x16"
        assert all(map(is_unanswered, gone))
        until(lambda: metric(node, ABANDONED) == 100)
        refusal(node, "it gave up before this node had time to answer it")


def test_clients_that_have_left_use_up_nothing_of_the_rate_and_a_script_loses_no_message(tmp_path):
    with running(tmp_path, 'limits.connects.node = "1/h"\n') as node:
        reader = enter(node, "reader").subscribe("t")
        script = hung_up(node, mqtt.connect("script") + mqtt.publish("t", b"kept") + b"\xe0\0")
        gone = [hung_up(node, mqtt.connect(f"gone-{number}")) for number in range(200)]
        assert all(map(is_unanswered, gone))
        until(lambda: metric(node, ABANDONED) == 200)
        refusal(node, "it gave up while it waited for its turn (limits.connects.node)")
        assert not select.select([script.socket], [], [], 0)[0]

        set_rate(node, "10/s")
        assert reader.message().payload == b"kept"
        until(lambda: metric(node, ACCEPTED) == 2)


def test_the_newest_client_goes_first_when_the_queue_is_behind_and_the_wait_is_a_finding(tmp_path):
    with running(tmp_path, 'limits.connects.node = "1/h"\nmqtt.connect_timeout = "5s"\n') as node:
        enter(node, "first")
        old = mqtt.Raw(node).send(mqtt.connect("old"))
        finding = until(lambda: findings(node).get("clients_waiting"))
        assert "to connect" in finding["detail"], finding
        new = mqtt.Raw(node).send(mqtt.connect("new"))
        until(lambda: metric(node, LIMITED) == 2)

        # One connection more is free at once.
        set_rate(node, "1/2h")
        assert new.expect(mqtt.CONNACK) == b"\0\0"
        assert not select.select([old.socket], [], [], 0)[0]
        set_rate(node, "10/s")
        assert old.expect(mqtt.CONNACK) == b"\0\0"


def test_a_client_that_sends_frames_without_end_gets_no_more_time_for_its_connect(tmp_path):
    config = 'mqtt.connect_timeout = "1s"\nlistener.pages = {kind = "ws", address = "127.0.0.1:0"}\n'
    with running(tmp_path, config) as node, contextlib.closing(mqtt.Raw(listener(node, "ws"))) as client:
        client.socket.settimeout(60)
        client.send(UPGRADE)
        deadline = time.monotonic() + 30
        with contextlib.suppress(ConnectionError):
            while time.monotonic() < deadline:
                client.send(PONG * 20_000)
        assert time.monotonic() < deadline
        until(lambda: metric(node, 'holdfast_connects_total{result="timeout"}') == 1)


@contextlib.contextmanager
def login_service(node, before_answer):
    def answer(_):
        before_answer()
        return Answer(body=b'{"result": "success"}')

    with HttpTarget(answer) as service:
        put(node, "providers/one", {"http": {"url": service.url}})
        yield service


def login(node, name):
    client = mqtt.Raw(node).send(mqtt.connect(name, login=(name, "kelp")))
    client.socket.settimeout(60)
    return client


def test_the_wait_inside_the_node_is_not_charged_to_the_login_service(tmp_path):
    with running(tmp_path) as node, login_service(node, lambda: time.sleep(1.5)) as service:
        # The last ones wait six seconds for their request, and a service has five.
        clients = [login(node, f"device-{number}") for number in range(5 * REQUESTS_MAX)]
        assert {client.expect(mqtt.CONNACK) for client in clients} == {b"\0\0"}
        assert len(service.requests) == len(clients)


def test_the_login_service_is_not_asked_about_clients_that_have_left(tmp_path):
    may_answer = threading.Event()
    with running(tmp_path) as node, login_service(node, lambda: may_answer.wait(60)) as service:
        busy = [login(node, f"busy-{number}") for number in range(REQUESTS_MAX)]
        script = hung_up(node, mqtt.connect("script", login=("script", "kelp")) + mqtt.PING)
        service.wait(lambda: len(service.requests) >= REQUESTS_MAX)
        gone = [hung_up(node, mqtt.connect(f"gone-{number}", login=("gone", "kelp"))) for number in range(10)]
        assert all(map(is_unanswered, gone))
        may_answer.set()
        assert {client.expect(mqtt.CONNACK) for client in busy} == {b"\0\0"}
        # It has sent a packet behind its CONNECT, so it is still served.
        until(lambda: metric(node, ACCEPTED) == len(busy) + 1)
        script.close()
        until(lambda: metric(node, ABANDONED) == len(gone))
        refusal(node, "it gave up while it waited for its authentication")
        assert "gone" not in {json.loads(request.body)["user"] for request in service.requests}


def handshake(address, context, session=None):
    """Whether the session was resumed, and the one for the next connection."""
    client = mqtt.Raw(address)
    client.socket = context.wrap_socket(client.socket, server_hostname="localhost", session=session)
    with client.socket:
        assert client.send(mqtt.connect("")).expect(mqtt.CONNACK) == b"\0\0"
        return client.socket.session_reused, client.socket.session


def test_a_ticket_is_valid_at_every_node_but_only_at_its_listener_and_never_with_client_certificates(tmp_path):
    certs = tmp_path / "certs"
    config = tls_listeners(certs, "a", "b", "c") + f'client_certificate = "optional"\nclient_ca = "{certs}/ca.pem"\n'
    with running_cluster(tmp_path, lambda _: config) as nodes:
        contexts = [ssl.create_default_context(cafile=certs / "ca.pem") for _ in range(2)]
        contexts[0].maximum_version = ssl.TLSVersion.TLSv1_2
        sessions = [handshake(listener(nodes[1], "mqtts"), context)[1] for context in contexts]

        def resume(node, number):
            return [handshake(listener(node, "mqtts", number), *client)[0] for client in zip(contexts, sessions, strict=True)]

        for node in nodes.values():
            until(lambda node=node: resume(node, 0), all)
            assert resume(node, 1) == resume(node, 2) == [False, False]
        for context in contexts:
            address = listener(nodes[1], "mqtts", 2)
            assert not handshake(address, context, handshake(address, context)[1])[0]
        # The node that has made the key gets it back from the others.
        assert nodes[1].stop() == 0
        nodes[1].start()
        until(lambda: resume(nodes[1], 0), all)
