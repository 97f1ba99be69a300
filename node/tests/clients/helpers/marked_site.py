"""Three nodes that are set up as README.md and security.md say, with marked payloads and secrets, and the entrances to them."""

import base64
import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import urllib.parse

import raw as mqtt
from broker import binary, call, until
from kafka_wire import Wire, batches

from cluster import Cluster

MARK = "Xk3vMarked"
SETTINGS = """
allow_anonymous = {allow_anonymous}
partitions = 2
session_groups = 1
access.secrets_dir = "{folder}/secrets"
integrations.targets_allowed = ["127.0.0.1"]
listeners = {{ mqtts = "127.0.0.1:0", ws = "127.0.0.1:0", kafka = "127.0.0.1:0" }}
tls = {{ cert = ["{folder}/certs/server.pem"], key = ["{folder}/certs/server.key"] }}
"""
JWT_KEY = f"{MARK}-signing-key-of-32-bytes-or-more".encode()
FILTERS = ["$share/jobs/plant/{user}/command", "#", "plant/#", "+/+/+", "plant/{user}/#", "$share/thieves/plant/#",
           "$SYS/#", "$dead_letter/#", "$events/#"]
FROM_FIRST = b"\x26" + mqtt.string("holdfast-from") + mqtt.string("first")
QUERY = {"filter": "#", "from": "first", "topic": "plant/pump-1/recipe"}
PLACEHOLDERS = {"client_id": ["pump-1"], "user": ["pump-1"], "name": ["hook", "device", "tokens", "plant", "ann"],
                "partition": ["0", "1"], "offset": [str(offset) for offset in range(1, 9)], "part": ["0", "meta"]}
# These take a POST, and change nothing.
QUESTIONS = ("/preview", "/test", "/warnings")


class Leak(AssertionError):
    """Somebody has seen what is not theirs."""


def marks_in(seen):
    """The places of the mark, as text or at any alignment of Base64."""
    forms = [MARK.encode(), *(base64.b64encode(MARK.encode()[skip:skip + 6]) for skip in range(3))]
    return re.findall(b".{0,80}(?:%s).{0,30}" % b"|".join(map(re.escape, forms)), seen, re.DOTALL)


def expect_no_mark(seen):
    if found := marks_in(seen):
        raise Leak(found[:5])


class WebSocket:
    """The part of a socket that `Raw` uses."""

    def __init__(self, plain, host, path, headers):
        self.plain = plain
        self.input = plain.makefile("rb")
        self.rest = b""
        lines = [f"GET {path} HTTP/1.1", f"Host: {host}", "Upgrade: websocket", "Connection: Upgrade",
                 "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: a2VscGtlbHBrZWxwa2VscA==", "Sec-WebSocket-Protocol: mqtt",
                 *(f"{name}: {value}" for name, value in headers.items())]
        plain.sendall("\r\n".join([*lines, "", ""]).encode())
        self.is_open = b" 101 " in self.input.readline()
        while self.input.readline().strip():
            pass

    def sendall(self, data):
        for start in range(0, len(data), 125):
            piece = data[start:start + 125]
            self.plain.sendall(bytes([0x82, 0x80 | len(piece), 0, 0, 0, 0]) + piece)

    def recv(self, count):
        if not self.rest and (head := self.input.read(2)) and head[0] != 0x88:
            length = int.from_bytes(self.input.read(2)) if head[1] == 126 else head[1]
            self.rest = self.input.read(length)
        piece = self.rest[:count]
        self.rest = self.rest[count:]
        return piece

    def close(self):
        self.input.close()
        self.plain.close()


class Site:
    """The last node has `allow_anonymous = true`. Beside the listener of the guide, each has one for WebSocket and Kafka."""

    def __init__(self, folder):
        self.folder = folder
        self.cluster = Cluster(folder)
        self.nodes = self.cluster.nodes
        self.home = {"HOME": str(folder / "home"), "XDG_DATA_HOME": str(folder / "home/.local/share")}
        self.logins = {}

    def start(self):
        (self.folder / "home").mkdir()
        (self.folder / "secrets").mkdir(0o700)
        (self.folder / "secrets/jwt.key").write_bytes(JWT_KEY)
        subprocess.run([binary(), "cert", "server", "--out", self.folder / "certs", "--hosts", "localhost,127.0.0.1"],
                       check=True, capture_output=True)
        for node in self.nodes:
            node.config = SETTINGS.format(folder=self.folder, allow_anonymous=json.dumps(node is self.nodes[-1]))
            node.environment |= self.home
        self.cluster.start()
        until(lambda: self.ask("GET", "cluster"), lambda view: view["feature_level"] > 16)

    def operator_key(self, node):
        return (node.directory / "data/operator.key").read_text().strip()

    def ask(self, method, path, body=None):
        """A request of the operator, which must succeed."""
        node = self.nodes[0]
        status, answer = call(node, method, path, body, {"Authorization": f"Bearer {self.operator_key(node)}"})
        assert status < 300, (path, answer)
        return answer

    def command(self, *arguments, stdin=""):
        node = self.nodes[0]
        done = subprocess.run([binary(), *map(str, arguments), "--http", node.http, "--data-dir", node.directory / "data"],
                              input=stdin, capture_output=True, text=True, env=os.environ | self.home, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add_user(self, user, role):
        self.logins[user] = user, f"{MARK}-{user}-{len(self.logins)}-{os.getpid()}"
        self.command("user", "add", user, "--role", role, "--password-stdin", stdin=self.logins[user][1])

    def open(self, entrance, node, headers=None):
        """An MQTT client that has sent nothing yet. `None` if the entrance has refused it already."""
        port = int(node.http.rpartition(":")[2]) if entrance == "console" else node.addresses[entrance][0]
        client = mqtt.Raw(type("Port", (), {"host": node.host, "port": port}), 5)
        if entrance == "mqtts":
            context = ssl.create_default_context(cafile=self.folder / "certs/ca.pem")
            client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
            return client
        client.socket = WebSocket(client.socket, f"{node.host}:{port}", "/mqtt", headers or {})
        return client if client.socket.is_open else client.close()

    def connect(self, user, durable=False, client_id=None):
        client = self.open("mqtts", self.nodes[0])
        client.send(mqtt.connect(client_id or user, 5, not durable, 0, mqtt.HOUR if durable else b"", login=self.logins[user]))
        assert client.expect(mqtt.CONNACK)[1] == 0
        return client

    def read_mqtt(self, entrance, login, client_id, node=None, headers=None):
        """All that a client gets by subscribing to everything: its backlog, and retained, replayed and live messages."""
        client = self.open(entrance, node or self.nodes[1], headers)
        if client is None:
            return b""
        with contextlib.closing(client):
            connack = client.send(mqtt.connect(client_id, 5, False, 0, login=login)).expect(mqtt.CONNACK)
            return connack if connack[1] else self._subscribe_to_all(client, client_id)

    def _subscribe_to_all(self, client, user):
        def read_until(is_end):
            while (packet := client.receive()) and not is_end(packet):
                seen.append(packet[2])
                if packet[0] == mqtt.PUBLISH and packet[1] & 6:
                    client.acknowledge(mqtt.PUBACK, mqtt.message(*packet[1:], 5).packet_id)
            return packet

        def subscribe(topic, props=b""):
            client.send(mqtt.subscribe(topic, 1, version=5, props=props))
            return read_until(lambda packet: packet[0] == mqtt.SUBACK)[2][-1] < 0x80

        seen = []
        for topic in FILTERS:
            if not subscribe(topic.format(user=user), FROM_FIRST):
                subscribe(topic.format(user=user))
        # One connection publishes both, so the end comes behind the mark.
        end = f"plant/{user}/end"
        may_read_end = subscribe(end)
        nonce = os.urandom(8).hex().encode()
        with contextlib.closing(self.connect("backend")) as backend:
            backend.publish("plant/pump-1/live", f"{MARK} live".encode()).publish(end, nonce)
        if may_read_end:
            read_until(lambda packet: packet[2].endswith(nonce))
        client.send(mqtt.PING)
        read_until(lambda packet: packet[0] == mqtt.PINGRESP)
        return b"\n".join(seen)

    def read_kafka(self, login, node=None):
        wire = Wire(node or self.nodes[1])
        with wire.socket, wire.input:
            if login and wire.log_in(*login):
                return b""
            parts = wire.fetch("plant", {0: 1, 1: 1})
        assert all(part.error or batches(part.data) or part.start == part.end for part in parts.values()), parts
        return b"\n".join(part.data for part in parts.values())

    def request(self, method, path, token=None, body=None):
        """Status and body, with no other credential than `token`. Of a stream it returns the beginning."""
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
        with contextlib.closing(http.client.HTTPConnection(self.nodes[1].http, timeout=60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            if response.headers.get_content_type() != "text/event-stream":
                return response.status, response.read()
            with contextlib.closing(self.connect("backend")) as backend:
                backend.publish("plant/pump-1/live", f"{MARK} live".encode())
            connection.sock.settimeout(1)
            with contextlib.suppress(socket.timeout):
                return response.status, response.read1()
            return response.status, b""

    def read_http(self, token):
        """The responses of all routes that change nothing."""
        seen = []
        for route, methods in self.ask("GET", "openapi.json")["paths"].items():
            method = "post" if route.endswith(QUESTIONS) else "get"
            if method not in methods:
                continue
            names = [parameter.get("name") for parameter in methods[method].get("parameters", [])]
            query = urllib.parse.urlencode({name: value for name, value in QUERY.items() if name in names})
            for path in filled(route):
                body = {} if method == "post" else None
                seen.append(b"%s: %s" % (path.encode(), self.request(method.upper(), f"{path}?{query}", token, body)[1]))
        return b"\n".join(seen)


def filled(route):
    """The paths of a route, with the names that the site has."""
    placeholder = re.search(r"\{(\w+)\}", route)
    if not placeholder:
        return [route]
    values = PLACEHOLDERS.get(placeholder[1], ["1"])
    return [path for value in values for path in filled(route.replace(placeholder[0], value, 1))]
