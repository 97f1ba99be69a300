"""The matrix of clients: who they are, what is tried with each, and one try.

A client is a program beside this file, driven over its standard input (see program.py). A new client is a line in CLIENTS, a
new transport one in TRANSPORTS, and a new feature a function in FEATURES.
"""

import collections
import contextlib
import itertools
import json
import os
import pathlib
import queue
import shutil
import signal
import subprocess
import sys
import threading

from broker import holdfast
from tools import FOLDER as TOOLS

HERE = pathlib.Path(__file__).parent
WAIT_SECONDS = 30

Client = collections.namedtuple("Client", "name versions transports command")
Transport = collections.namedtuple("Transport", "name scheme")


def python(program):
    return [sys.executable, str(HERE / program)]


def node():
    return shutil.which("node") or "node"


def rust(name):
    target = os.environ.get("CARGO_TARGET_DIR", str(HERE.parents[2] / "target"))
    return [f"{target}/interop/debug/{name}"]


# The scheme is also the flag that opens a listener, and its name in the line `ready` of a node.
TRANSPORTS = [Transport("TCP", "mqtt"), Transport("TLS", "mqtts"), Transport("WebSocket", "ws"),
              Transport("secure WebSocket", "wss")]
WITHOUT_WEBSOCKET = TRANSPORTS[:2]
# 3, 4 and 5 are MQTT 3.1, 3.1.1 and 5.0.
CLIENTS = [
    Client("mosquitto_sub, mosquitto_pub", (3, 4, 5), WITHOUT_WEBSOCKET, python("mosquitto_client.py")),
    Client("paho-mqtt", (3, 4, 5), TRANSPORTS, python("paho_client.py")),
    Client("aiomqtt", (3, 4, 5), TRANSPORTS, python("aiomqtt_client.py")),
    Client("gmqtt", (4, 5), WITHOUT_WEBSOCKET, python("gmqtt_client.py")),
    Client("MQTT.js", (3, 4, 5), TRANSPORTS, [node(), str(HERE / "mqttjs_client.js")]),
    Client("rumqttc", (4, 5), TRANSPORTS, rust("holdfast-interop-rumqttc")),
    Client("Adafruit MiniMQTT", (4,), WITHOUT_WEBSOCKET, python("minimqtt_client.py")),
]
VERSIONS = {3: "3.1", 4: "3.1.1", 5: "5.0"}


class Unsupported(Exception):
    """The library has no such thing."""


class Program:
    """One client of a library, in a process of its own."""

    def __init__(self, command):
        env = {**os.environ, "PYTHONPATH": str(TOOLS / "interop"), "NODE_PATH": str(TOOLS / "js/node_modules")}
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env,
                                        start_new_session=True)
        self.answers, self.messages = queue.Queue(), queue.Queue()
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            event = json.loads(line)
            if "message" in event:
                self.messages.put(event["message"])
            else:
                self.answers.put(event)
        self.answers.put({"failed": "the program has ended"})

    def do(self, name, **arguments):
        self.process.stdin.write(json.dumps({"do": name, **arguments}) + "\n")
        self.process.stdin.flush()
        answer = self.answers.get(timeout=WAIT_SECONDS)
        if "unsupported" in answer:
            raise Unsupported
        assert "done" in answer, answer["failed"]

    def payloads(self, count):
        return [self.messages.get(timeout=WAIT_SECONDS)["payload"] for _ in range(count)]

    def cut(self):
        """Ends it without a DISCONNECT, with the programs that it has started."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.reader.join()
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.close()
        self.process.stdout.close()


def open_listeners(nodes, folder):
    """Makes a certificate, and lets nodes that have not started listen on each transport. Returns the authority's file."""
    certs = pathlib.Path(folder, "certs")
    holdfast("cert", "server", "--out", certs)
    arguments = ["--tls-cert", str(certs / "server.pem"), "--tls-key", str(certs / "server.key")]
    for transport in TRANSPORTS[1:]:
        arguments += [f"--{transport.scheme}", "127.0.0.1:0"]
    for one in nodes:
        one.arguments = [*one.arguments, *arguments]
    return str(certs / "ca.pem")


def place(node, transport, ca):
    """Where clients find a node, and the certificate of its authority."""
    host, port = node.listeners[transport.scheme].rsplit(":", 1)
    return {"scheme": transport.scheme, "host": host, "port": int(port), "path": "/mqtt", "ca": ca}


class Try:
    """Makes connected clients of one library, in one version, over one transport, on each node in turn."""

    numbers = itertools.count(1)

    def __init__(self, client, version, places):
        self.client, self.version, self.places = client, version, itertools.cycle(places)
        self.name = f"i{os.getpid()}x{next(self.numbers)}"
        self.programs = []

    def connect(self, id=None, program=None, **options):
        if program is None:
            program = Program(self.client.command)
            self.programs.append(program)
        id = id or f"{self.name}-{len(self.programs)}"
        program.do("connect", where=next(self.places), version=self.version, id=id, **options)
        return program

    def end(self):
        for program in self.programs:
            program.cut()


def qos(level):
    def exchange(tried):
        subscriber, publisher = tried.connect(), tried.connect()
        subscriber.do("subscribe", filter=f"{tried.name}/+", qos=level)
        for payload in ("one", "two", "three"):
            publisher.do("publish", topic=f"{tried.name}/a", payload=payload, qos=level)
        assert subscriber.payloads(3) == ["one", "two", "three"]
    return exchange


def retained(tried):
    client = tried.connect()
    client.do("publish", topic=f"{tried.name}/a", payload="kept", qos=1, retain=True)
    client.do("subscribe", filter=f"{tried.name}/#", qos=1)
    assert client.payloads(1) == ["kept"]


def will(tried):
    witness = tried.connect()
    witness.do("subscribe", filter=f"{tried.name}/will", qos=1)
    dies = tried.connect(will={"topic": f"{tried.name}/will", "payload": "gone", "qos": 1})
    dies.cut()
    assert witness.payloads(1) == ["gone"]


def session(tried):
    sleeper, publisher = tried.connect(f"{tried.name}s", clean=False), tried.connect()
    sleeper.do("subscribe", filter=f"{tried.name}/a", qos=1)
    sleeper.do("disconnect")
    for payload in ("one", "two"):
        publisher.do("publish", topic=f"{tried.name}/a", payload=payload, qos=1)
    tried.connect(f"{tried.name}s", sleeper, clean=False)
    assert sleeper.payloads(2) == ["one", "two"]


def shared(tried):
    members = [tried.connect(), tried.connect()]
    for member in members:
        member.do("subscribe", filter=f"$share/{tried.name}/{tried.name}/a", qos=1)
    publisher = tried.connect()
    found = queue.Queue()
    for member in members:
        member.messages = found
    for number in range(20):
        publisher.do("publish", topic=f"{tried.name}/a", payload=str(number), qos=1)
    got = [found.get(timeout=WAIT_SECONDS)["payload"] for _ in range(20)]
    assert sorted(got, key=int) == [str(number) for number in range(20)], got


def large(tried):
    subscriber, publisher = tried.connect(), tried.connect()
    subscriber.do("subscribe", filter=f"{tried.name}/a", qos=1)
    payload = "0123456789abcdef" * 32 * 1024
    publisher.do("publish", topic=f"{tried.name}/a", payload=payload, qos=1)
    assert subscriber.payloads(1) == [payload]


def properties(tried):
    if tried.version < 5:
        raise Unsupported
    subscriber, publisher = tried.connect(), tried.connect()
    subscriber.do("subscribe", filter=f"{tried.name}/a", qos=1)
    sent = {"response": f"{tried.name}/answer", "correlation": "7", "user": [["key", "value"]]}
    publisher.do("publish", topic=f"{tried.name}/a", payload="?", qos=1, properties=sent)
    found = subscriber.messages.get(timeout=WAIT_SECONDS)["properties"]
    assert {**found, "user": [list(pair) for pair in found["user"]]} == sent


def idle(tried):
    client = tried.connect(keep_alive=5)
    client.do("subscribe", filter=f"{tried.name}/a", qos=0)
    threading.Event().wait(9)  # longer than a client may be silent: its library must ping
    client.do("publish", topic=f"{tried.name}/a", payload="here", qos=0)
    assert client.payloads(1) == ["here"]


FEATURES = {"QoS 0": qos(0), "QoS 1": qos(1), "QoS 2": qos(2), "retained": retained, "will": will, "session": session,
            "shared": shared, "512 KiB": large, "properties": properties, "pings": idle}


def attempt(client, version, places, feature):
    """`yes`; `-`: the client has no such thing; else what went wrong."""
    tried = Try(client, version, places)
    try:
        FEATURES[feature](tried)
        return "yes"
    except Unsupported:
        return "-"
    except queue.Empty:
        return "**no**: nothing came"
    except Exception as error:
        return f"**no**: {str(error) or type(error).__name__}"
    finally:
        tried.end()
