"""Starts the broker under test: holdfast, or mosquitto (BROKER=mosquitto) to try the tests themselves."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import threading
import time

READY_SECONDS = 30
WAIT_SECONDS = 600 if os.environ.get("INTEGRATIONS_FULL_SIZE") else 90
MOSQUITTO = os.environ.get("MOSQUITTO_BIN") or shutil.which("mosquitto") or "/usr/sbin/mosquitto"
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", pathlib.Path(__file__).parents[4] / "target")).absolute()
ANSI = re.compile(r"\x1b\[[0-9;]*m")


def binary():
    """Path of the program under test."""
    return os.environ.get("HOLDFAST_BIN", f"{TARGET}/debug/holdfast")


def holdfast(*arguments):
    """Runs the program under test to its end; returns what it prints."""
    return subprocess.run([binary(), *map(str, arguments)], check=True, capture_output=True, text=True).stdout


def run(node, *arguments):
    """Exit code and all output of a command for this node."""
    done = subprocess.run([binary(), *map(str, arguments), "--http", node.http], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def until(ask, is_good=bool, seconds=WAIT_SECONDS):
    """Asks until the answer is good, and returns it."""
    began = time.monotonic()
    while not is_good(answer := ask()):
        waited = time.monotonic() - began
        assert waited < seconds, answer
        # Each question costs the node milliseconds, so a long wait asks less often.
        time.sleep(min(0.05 + waited / 10, 0.25))
    return answer


def call(node, method, path, body=None, headers=None):
    """Status and body of a request; None for an empty body. A path without a slash at its start is below /api/v1.

    It repeats the request after 429, because a node takes only some changes in a second.
    """
    path = path if path.startswith("/") else f"/api/v1/{path}"
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json", **(headers or {})}
    status, _, answer = until(lambda: node.get(path, method, data, headers), lambda found: found[0] != 429)
    return status, None if answer == "" else answer


def view(node):
    return call(node, "GET", "cluster")[1]


def all_items(node, path):
    """The items of all pages of a list, whose path has a query. On a busy machine a page of the log may end anywhere."""
    items, cursor = [], ""
    while cursor is not None:
        status, page = until(lambda cursor=cursor: call(node, "GET", path + cursor), lambda answer: answer[0] != 503)
        assert status == 200, page
        items += page["items"]
        cursor = page["next_cursor"] and f"&cursor={page['next_cursor']}"
    return items


def reserve_port(port=0):
    """A socket that keeps other tests from getting a port. It does not listen, so a broker can bind the port too."""
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", port))
    return reservation


@contextlib.contextmanager
def started(broker):
    broker.start()
    try:
        yield broker
    finally:
        broker.stop()


class Broker:
    """A process and its data directory. Ports are chosen at the first start and kept afterwards."""

    DATA = "data"

    def __init__(self, directory, *arguments, config=None):
        """`arguments` go to `holdfast start`, and `config` is the text of its file of settings."""
        self.arguments, self.config = arguments, config
        self.addresses, self.environment = {}, {}
        self.directory = pathlib.Path(directory)
        self.is_mosquitto = os.environ.get("BROKER") == "mosquitto"
        self.process = None
        self.host, self.port = "127.0.0.1", 0
        self.http = self.cluster = "127.0.0.1:0"
        self.listeners = {}
        self.lines = []
        # The SSLContext of a client, if the HTTP port has TLS.
        self.tls = None
        # Whether `get` does without the operator's key.
        self.is_stranger = False
        self._reservations = []

    def start(self):
        self.spawn()
        if not self._ready.wait(READY_SECONDS) or self._has_ended:
            self.process.kill()
            raise RuntimeError("the broker did not get ready:\n" + "".join(self.lines[-40:]))

    def spawn(self):
        """Starts the process, and does not wait until it serves."""
        self._ready = threading.Event()
        self._has_ended = False
        self.port = self.port or self._reserve_port()
        if self.http == "127.0.0.1:0":
            self.http = f"127.0.0.1:{self._reserve_port()}"
        command = self._mosquitto() if self.is_mosquitto else self._holdfast()
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                        stderr=subprocess.PIPE, text=True, env=self._variables())
        self._reader = threading.Thread(target=self._read, args=(self.process.stderr,), daemon=True)
        self._reader.start()

    def readiness(self):
        """The response of /readyz; None while the port is closed."""
        with contextlib.suppress(ConnectionError):
            return self.get("/readyz")[2]

    def _variables(self):
        # The nodes of a cluster generate their link key there.
        inherited = os.environ | {"XDG_DATA_HOME": str(TARGET / "tmp")}
        # The number that scripts/test/test-env.sh sets would override the one of the file.
        if re.search(r"^\s*workers\b", self.config or "", re.MULTILINE):
            inherited.pop("HOLDFAST_WORKERS", None)
        return inherited | self.environment

    def _reserve_port(self):
        self._reservations.append(reserve_port())
        return self._reservations[-1].getsockname()[1]

    def stop(self):
        """Asks it to stop, as an operator does; returns its exit code."""
        return self._end(self.process.terminate)

    def kill(self):
        """kill -9. Mosquitto would lose what it has not saved, and is stopped instead."""
        self._end(self.process.terminate if self.is_mosquitto else self.process.kill)

    def restart(self):
        self.kill()
        self.start()

    def _end(self, how):
        if self.process.poll() is None:
            how()
            try:
                self.process.wait(WAIT_SECONDS)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
                raise
        self._reader.join()
        return self.process.returncode

    def _holdfast(self):
        command = [binary(), "start", "--data-dir", str(self.directory / self.DATA),
                   "--mqtt", f"{self.host}:{self.port}", "--http", self.http, "--cluster", self.cluster]
        if self.config is not None:
            path = self.directory / "holdfast.toml"
            path.write_text(self.config)
            command += ["--config", str(path)]
        return command + list(self.arguments)

    def _mosquitto(self):
        config = self.directory / "mosquitto.conf"
        config.write_text(f"listener {self.port} {self.host}\nallow_anonymous true\nuser root\n"
                          f"persistence true\npersistence_location {self.directory}/\nlog_dest stderr\n")
        return [MOSQUITTO, "-c", str(config)]

    def _read(self, stream):
        for line in stream:
            line = ANSI.sub("", line)
            self.lines.append(line)
            if self.is_mosquitto and " running" in line:
                self._ready.set()
            elif not self.is_mosquitto and "ready" in line and "mqtt=" in line:
                self._addresses(line)
                self._ready.set()
        stream.close()
        self._has_ended = True
        self._ready.set()

    def _addresses(self, line):
        self.listeners = found = dict(re.findall(r'\b(mqtts?|wss?|http|cluster)="?([0-9.]+:\d+)', line))
        self.port = int(found["mqtt"].rsplit(":", 1)[1])
        listed = re.findall(r'\b(mqtts?|wss?|kafkas?)="?([^" ]+)', line)
        self.addresses = {kind: [int(address.rsplit(":", 1)[1]) for address in text.split(",")] for kind, text in listed}
        self.http = found.get("http", self.http)
        self.cluster = found.get("cluster", self.cluster)
        # The link is UDP, so a target could get its number as a TCP port, and the node would refuse to call it.
        with contextlib.suppress(OSError):
            self._reservations.append(reserve_port(int(self.cluster.rsplit(":", 1)[1])))

    def operator(self):
        """The header with the key of the node's operator."""
        return {"Authorization": "Bearer " + (self.directory / self.DATA / "operator.key").read_text().strip()}

    def get(self, path, method="GET", data=None, headers=None):
        """Status, content type and body (parsed where it is JSON) of one HTTP request.

        A node with access control and no administrator gets the operator's key, unless the request has a credential of its own.
        """
        headers = headers or {}
        status, _, body = answer = self._request(path, method, data, headers)
        needs_key = status == 401 and body["code"] == "no_administrator"
        if needs_key and not self.is_stranger and not {"Authorization", "Cookie"} & set(headers):
            return self._request(path, method, data, headers | self.operator())
        return answer

    def _request(self, path, method, data, headers):
        connection = (http.client.HTTPSConnection(self.http, timeout=WAIT_SECONDS, context=self.tls) if self.tls
                      else http.client.HTTPConnection(self.http, timeout=WAIT_SECONDS))
        with contextlib.closing(connection):
            connection.request(method, path, data, headers)
            answer = connection.getresponse()
            kind, body = answer.headers.get("content-type", ""), answer.read()
            return answer.status, kind, json.loads(body) if "json" in kind else body.decode()
