"""A real mosquitto in a folder, and the node that its import gives. Both have the same ports, one after the other."""

import collections
import contextlib
import re
import subprocess
import types

import raw as mqtt
from access_api import attempt, store, subscribed
from broker import MOSQUITTO, Broker, binary, started
from database_servers import free_port


def run(*arguments):
    """Exit code and all output of a command."""
    done = subprocess.run([binary(), *map(str, arguments)], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def succeeds(*arguments):
    code, text = run(*arguments)
    assert code == 0, text
    return text


class SiteBroker(Broker):
    DATA = "node/data"

    def _mosquitto(self):
        return [MOSQUITTO, "-c", self.directory / "mosquitto.conf"]

    def _holdfast(self):
        settings = self.directory / "node/holdfast.toml"
        return [binary(), "start", "--config", settings, "--http", self.http, "--cluster", self.cluster, *self.arguments]


class Site:
    def __init__(self, folder):
        self.folder, self.ports = folder, collections.defaultdict(free_port)

    def write(self, name, text):
        """`~` is the folder, `<a>` the port and host of a listener, and `;` ends a line."""
        text = re.sub(r"<(\w+)>", lambda found: f"{self.ports[found[1]]} 127.0.0.1", text).replace("~", str(self.folder))
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("".join(line.strip() + "\n" for line in re.split("[;\n]", text)))
        return path

    def configure(self, text):
        return self.write("mosquitto.conf", f"user root; log_dest stderr; {text}")

    def users(self, name, *users):
        """A password file of mosquitto_passwd. Each password is kelp."""
        path = self.write(name, ";".join(f"{user}:kelp" for user in users))
        subprocess.run(["mosquitto_passwd", "-U", path], check=True)
        return path

    def at(self, name):
        return types.SimpleNamespace(host="127.0.0.1", port=self.ports[name])

    def command(self, *more):
        return "import", "mosquitto", self.folder / "mosquitto.conf", "--out", self.folder / "node", *more

    def mosquitto(self):
        broker = SiteBroker(self.folder)
        broker.is_mosquitto = True
        return started(broker)

    def node(self):
        return started(SiteBroker(self.folder))

    def compare(self, script, *more):
        """Imports, and returns the answers that the script gets from both brokers."""
        self.report = succeeds(*self.command(*more))
        with self.mosquitto():
            expected = script()
        with self.node():
            assert script() == expected
        return expected


def login(user):
    return user and (user, "kelp")


def rights(place, user, topics=(), filters=(), client_id="c"):
    """The topics and filters that a client may use, or the code of its refusal."""
    client, code = attempt(place, client_id, login(user))
    with contextlib.closing(client):
        return code or [one for one in topics if store(client, one) < 0x80] + [one for one in filters if subscribed(client, one)]


def retained(client, topic_filter):
    """The retained messages of a filter. The one of `end`, which every client may read, comes behind them."""
    client.send(b"".join(mqtt.subscribe(one, 0, number, 5) for number, one in enumerate([topic_filter, "end"], 1)))
    found, answers = {}, 0
    while True:
        kind, flags, body = client.receive()
        answers += kind == mqtt.SUBACK
        if kind == mqtt.PUBLISH and (message := mqtt.message(flags, body, 5)).topic != "end":
            found[message.topic] = message.payload, message.properties
        elif kind == mqtt.PUBLISH and answers == 2:
            return found
