"""MQTT over TLS and WebSocket, and behind load balancers, with clients that we did not write and with raw bytes."""

import pathlib
import queue
import re
import shutil
import socket
import ssl
import struct
import subprocess
import threading
import time

import paho.mqtt.client as paho
import pytest

import raw
from broker import Broker, holdfast
from paho_loop import stop_loop
from tools import has_ipv6

WAIT_SECONDS = 20
HEAD = ("GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n")


def config(folder):
    """One listener of each kind, and several of some."""
    return f"""
workers = 1

[listeners]
mqtts = ["127.0.0.1:0", "{"[::1]" if has_ipv6() else "127.0.0.1"}:0"]
ws = "127.0.0.1:0"
wss = "127.0.0.1:0"

[tls]
cert = ["{folder}/one/server.pem", "{folder}/two/server.pem"]
key = ["{folder}/one/server.key", "{folder}/two/server.key"]

[listener.devices]
kind = "mqtts"
address = "127.0.0.1:0"
client_certificate = "required"
client_ca = "{folder}/one/ca.pem"

[listener.balanced]
kind = "mqtt"
address = "127.0.0.1:0"
proxy_from = ["127.0.0.0/8"]

[listener.elsewhere]
kind = "mqtt"
address = "127.0.0.1:0"
proxy_from = ["192.0.2.0/24"]

[listener.forwarded]
kind = "ws"
address = "127.0.0.1:0"
forwarded_from = ["127.0.0.1"]
origins = []
"""


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """A broker with certificates for `localhost` and `kelp.example`."""
    folder = tmp_path_factory.mktemp("transports")
    holdfast("cert", "server", "--out", folder / "one")
    holdfast("cert", "client", "--out", folder / "one", "--name", "diver")
    holdfast("cert", "server", "--out", folder / "two", "--hosts", "kelp.example")
    broker = Broker(folder, config=config(folder))
    if broker.is_mosquitto:
        pytest.skip("the settings are holdfast's")
    broker.start()
    yield broker
    broker.stop()


def exchange(broker, kind, port, version, ca=None, tls=None, certificate=None):
    """paho subscribes, publishes to itself at QoS 1, and hears it."""
    heard, connected = queue.Queue(), threading.Event()
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, protocol=version, reconnect_on_failure=False,
                         transport="websockets" if kind.startswith("ws") else "tcp")
    if ca:
        context = ssl.create_default_context(cafile=ca)
        if tls:
            context.minimum_version = context.maximum_version = tls
        if certificate:
            context.load_cert_chain(f"{certificate}.pem", f"{certificate}.key")
        client.tls_set_context(context)
    if kind.startswith("ws"):
        client.ws_set_options(path="/mqtt")
    client.on_connect = lambda *_: connected.set()
    client.on_subscribe = lambda *_: client.publish("kelp/forest", b"x" * 100_000, 1)
    client.on_message = lambda _, __, message: heard.put(message.payload)
    client.connect("localhost", port)
    client.loop_start()
    try:
        assert connected.wait(WAIT_SECONDS)
        client.subscribe("kelp/forest", 1)
        assert heard.get(timeout=WAIT_SECONDS) == b"x" * 100_000
    finally:
        client.disconnect()
        stop_loop(client)


@pytest.mark.parametrize("version", [paho.MQTTv31, paho.MQTTv311, paho.MQTTv5])
@pytest.mark.parametrize("kind", ["mqtt", "mqtts", "ws", "wss"])
def test_paho_over_every_transport(secure, kind, version):
    ca = secure.directory / "one/ca.pem" if kind in ("mqtts", "wss") else None
    for tls in [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3] if ca else [None]:
        exchange(secure, kind, secure.addresses[kind][0], version, ca, tls)


@pytest.mark.parametrize("listener, host", [(0, "127.0.0.1"), (1, "::1")])
def test_mosquitto_over_tls(secure, listener, host):
    """`mosquitto_pub --cafile`, as docs/guides/tls.md says, over IPv4 and IPv6."""
    if host == "::1" and not has_ipv6():
        pytest.skip("this machine has no IPv6")
    port = secure.addresses["mqtts"][listener]
    for version in ["tlsv1.2", "tlsv1.3"]:
        common = ["--cafile", str(secure.directory / "one/ca.pem"), "--tls-version", version, "-h", host,
                  "-p", str(port), "-t", "mosquitto/tls", "-q", "1"]
        subprocess.run(["mosquitto_pub", *common, "-r", "-m", version], check=True, timeout=WAIT_SECONDS)
        heard = subprocess.run(["mosquitto_sub", *common, "-C", "1"], check=True, timeout=WAIT_SECONDS,
                               capture_output=True, text=True)
        assert heard.stdout.strip() == version


def test_each_name_has_its_certificate(secure):
    """SNI selects it, and without a known name it is the first one."""
    port = secure.addresses["mqtts"][0]
    for folder, name in [("one", "localhost"), ("two", "kelp.example")]:
        context = ssl.create_default_context(cafile=secure.directory / folder / "ca.pem")
        with socket.create_connection(("127.0.0.1", port)) as plain, context.wrap_socket(plain, server_hostname=name):
            pass


def test_a_listener_may_require_certificates(secure):
    one = secure.directory / "one"
    port = secure.addresses["mqtts"][2]
    exchange(secure, "mqtts", port, paho.MQTTv5, one / "ca.pem", certificate=one / "diver")
    context = ssl.create_default_context(cafile=one / "ca.pem")
    with socket.create_connection(("127.0.0.1", port)) as plain, pytest.raises((ssl.SSLError, ConnectionError)):
        with context.wrap_socket(plain, server_hostname="localhost") as secured:
            secured.sendall(raw.connect("nobody"))
            assert secured.recv(1) == b"", "it is not answered"
            raise ConnectionError


def peer_of(broker, client_id):
    status, _, client = broker.get(f"/api/v1/clients/{client_id}")
    assert status == 200
    return client["address"]


class Port:
    """What `Raw` needs of a broker."""

    def __init__(self, port):
        self.host, self.port = "127.0.0.1", port


def test_the_api_shows_the_address_that_a_load_balancer_names(secure):
    _, balanced, elsewhere = secure.addresses["mqtt"]
    v4 = bytes([203, 0, 113, 7, 10, 0, 0, 1]) + (5000).to_bytes(2, "big") + (1883).to_bytes(2, "big")
    signature = b"\r\n\r\n\0\r\nQUIT\n"
    for header, expected in [(b"PROXY TCP4 203.0.113.7 10.0.0.1 5000 1883\r\n", "203.0.113.7:5000"),
                             (b"PROXY TCP6 2001:db8::7 ::1 5000 1883\r\n", "[2001:db8::7]:5000"),
                             (signature + b"\x21\x11\0\x0c" + v4, "203.0.113.7:5000"),
                             (signature + b"\x20\0\0\0", None)]:
        client = raw.Raw(Port(balanced))
        client.send(header + raw.connect("behind-a-balancer"))
        client.expect(raw.CONNACK)
        own = "{}:{}".format(*client.socket.getsockname())
        assert peer_of(secure, "behind-a-balancer") == (expected or own)
        client.send(raw.PING).expect(raw.PINGRESP)
        client.close()
    # Without a header, and from an address that is not listed.
    for port, first in [(balanced, b""), (elsewhere, b"PROXY TCP4 203.0.113.7 10.0.0.1 5000 1883\r\n")]:
        client = raw.Raw(Port(port))
        try:
            client.send(first + raw.connect("forged"))
            assert client.receive() is None
        except ConnectionError:
            pass
        client.close()
    assert secure.get("/api/v1/clients/forged")[0] == 404


def frame(payload, first=0x82):
    assert len(payload) < 126
    return bytes([first, 0x80 | len(payload), 0, 0, 0, 0]) + payload


def open_websocket(port, headers="", client_id="browser", keep_alive=60):
    """The status line; with 101, an MQTT client is connected."""
    client = socket.create_connection(("127.0.0.1", port), WAIT_SECONDS)
    client.sendall(f"{HEAD}{headers}\r\n".encode())
    answer = b""
    while b"\r\n\r\n" not in answer:
        answer += client.recv(4096)
    status = int(answer.split()[1])
    if status == 101:
        connect = raw.connect(client_id, keep_alive=keep_alive)
        # A packet may be spread over frames, with a ping between [MQTT-6.0.0-2].
        client.sendall(frame(connect[:5], 0x02) + frame(b"", 0x89) + frame(connect[5:], 0x80))
        heard = b""
        while len(heard) < 8:
            heard += client.recv(4096)
        assert heard == b"\x8a\0" + b"\x82\x04\x20\x02\0\0"
    return client, status


def test_a_websocket_behind_a_proxy(secure):
    plain, forwarded = secure.addresses["ws"]
    for port, is_believed in [(plain, False), (forwarded, True)]:
        client, status = open_websocket(port, "X-Forwarded-For: 198.51.100.1, 203.0.113.7\r\n", "proxied")
        assert status == 101
        assert peer_of(secure, "proxied").startswith("203.0.113.7:" if is_believed else "127.0.0.1:")
        # DISCONNECT is followed by a close frame.
        client.sendall(frame(b"\xe0\0"))
        assert client.recv(4096) == b"\x88\x02\x03\xe8"
        assert client.recv(1) == b""
        client.close()


def test_a_client_that_does_not_read_may_go_on_publishing(secure):
    """It gets what it publishes itself, and reads nothing until it has sent all."""
    client, _ = open_websocket(secure.addresses["ws"][0], client_id="deaf")
    # The messages of a new subscription wait for its retained ones, also after the SUBACK. PINGRESP does not.
    first, heard = raw.publish("to-myself", b"first"), b""
    client.sendall(frame(raw.subscribe("to-myself") + first))
    while not heard.endswith(first):
        heard += client.recv(4096) or pytest.fail("the broker has closed the connection")
    payload = raw.publish("to-myself", b"x" * 60_000)
    large = b"\x82\xfe" + len(payload).to_bytes(2, "big") + bytes(4) + payload
    for _ in range(500):
        client.sendall(large)
    client.sendall(frame(raw.PING))
    heard, frames = b"", client.makefile("rb")
    # PINGRESP comes behind a message, anywhere in a frame. Queued messages may follow it.
    while b"x\xd0\0" not in heard:
        length = frames.read(2)[1]
        if length > 125:
            length = int.from_bytes(frames.read(2 if length == 126 else 8), "big")
        heard = heard[-2:] + frames.read(length)
    frames.close()
    client.close()


def test_a_connected_client_outlives_the_time_for_connect_and_ends_by_its_keep_alive(tmp_path):
    """Over TLS and WebSocket as over TCP."""
    holdfast("cert", "server", "--out", tmp_path / "one")
    holdfast("cert", "server", "--out", tmp_path / "two")
    broker = Broker(tmp_path, config=config(tmp_path) + '\n[mqtt]\nconnect_timeout = "1s"\n')
    if broker.is_mosquitto:
        pytest.skip("the settings are holdfast's")
    broker.start()
    try:
        context = ssl.create_default_context(cafile=tmp_path / "one/ca.pem")
        plain = socket.create_connection(("127.0.0.1", broker.addresses["mqtts"][0]), WAIT_SECONDS)
        secured = context.wrap_socket(plain, server_hostname="localhost")
        secured.sendall(raw.connect("secured", keep_alive=2))
        assert secured.recv(4) == b"\x20\x02\0\0"
        browser, _ = open_websocket(broker.addresses["ws"][0], keep_alive=2)
        time.sleep(1.5)
        for client, ping, answer in [(secured, raw.PING, b"\xd0\0"), (browser, frame(raw.PING), b"\x82\x02\xd0\0")]:
            client.sendall(ping)
            assert client.recv(100) == answer
        # Nothing more is sent: three seconds later both are closed.
        assert browser.recv(100)[:1] in (b"\x88", b"")
        assert secured.recv(100) == b""
    finally:
        broker.stop()


def resident_bytes(broker):
    status = pathlib.Path(f"/proc/{broker.process.pid}/status").read_text()
    return 1024 * int(re.search(r"VmRSS:\s+(\d+)", status)[1])


def test_clients_that_vanish_with_messages_on_their_way_leave_no_memory(secure):
    """They never read, and end with a reset."""
    context = ssl.create_default_context(cafile=secure.directory / "one/ca.pem")
    publisher = raw.Raw(secure).send(raw.connect("flood"))
    publisher.expect(raw.CONNACK)
    sizes = []
    for turn in range(8):
        deaf = []
        for number in range(20):
            plain = socket.create_connection(("127.0.0.1", secure.addresses["wss"][0]), WAIT_SECONDS)
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client = context.wrap_socket(plain, server_hostname="localhost")
            client.sendall(f"{HEAD}\r\n".encode() + frame(raw.connect(f"deaf-{turn}-{number}")) + frame(raw.subscribe("flood")))
            heard = b""
            while not heard.endswith(b"\x90\x03\0\1\0"):
                heard += client.recv(4096)
            deaf.append(client)
        for _ in range(100):
            publisher.send(raw.publish("flood", b"x" * 50_000))
        publisher.nothing()
        for client in deaf:
            client.close()
        for number in range(20):
            wait_until_gone(secure, f"deaf-{turn}-{number}")
        sizes.append(resident_bytes(secure))
    publisher.close()
    # Each turn leaves some 20 MB unsent.
    assert sizes[-1] < sizes[1] + 20_000_000, sizes


def wait_until_gone(broker, client_id):
    until = time.monotonic() + WAIT_SECONDS
    while broker.get(f"/api/v1/clients/{client_id}")[0] != 404:
        assert time.monotonic() < until
        time.sleep(0.05)


def test_pages_of_other_sites_may_not_connect(secure):
    port = secure.addresses["ws"][1]
    for origin, expected in [("http://localhost:8000", 101), ("https://evil.example", 403), ("null", 403)]:
        client, status = open_websocket(port, f"Origin: {origin}\r\n")
        assert status == expected, origin
        client.close()


def test_metrics_count_the_connections_of_each_listener(secure):
    def counted(listener):
        line = f'holdfast_listener_connections{{listener="{listener}"}} '
        return next(int(found[len(line):]) for found in secure.get("/metrics")[2].splitlines() if found.startswith(line))

    before = counted("forwarded")
    client, _ = open_websocket(secure.addresses["ws"][1], client_id="counted")
    assert counted("forwarded") == before + 1
    client.close()
    wait_until_gone(secure, "counted")
    assert counted("forwarded") == before


def test_a_new_certificate_is_used_within_ten_seconds_and_old_connections_stay(secure):
    """Also when the certificate comes before its key."""
    one, new = secure.directory / "one", secure.directory / "new"
    port = secure.addresses["mqtts"][0]

    def connected(folder):
        context = ssl.create_default_context(cafile=folder / "ca.pem")
        plain = socket.create_connection(("127.0.0.1", port), WAIT_SECONDS)
        client = context.wrap_socket(plain, server_hostname="localhost")
        client.sendall(raw.connect(folder.name))
        assert client.recv(4) == b"\x20\x02\0\0"
        return client

    old = connected(one)
    holdfast("cert", "server", "--out", new)
    saved = {end: (one / f"server.{end}").read_bytes() for end in ("pem", "key")}
    for end in ("pem", "key"):
        shutil.copyfile(new / f"server.{end}", one / f"server.{end}")
    started = time.monotonic()
    while True:
        try:
            connected(new).close()
            break
        except ssl.SSLError:
            assert time.monotonic() < started + 10, "the old certificate is still in use"
            time.sleep(0.1)
    old.sendall(raw.PING)
    assert old.recv(2) == b"\xd0\0"
    old.close()
    for end, text in saved.items():
        pathlib.Path(one / f"server.{end}").write_bytes(text)
