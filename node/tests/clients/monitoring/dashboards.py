"""A real Prometheus reads three nodes under load: every query of every panel and rule of `grafana/` finds series."""

import json
import pathlib
import re
import shutil
import subprocess
import threading
import time
import urllib.parse
import urllib.request

import pytest

from broker import holdfast, until
from client import Client
from cluster import Cluster
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire

GRAFANA = pathlib.Path(__file__).parents[4] / "grafana"
PATIENCE = 90
# A comparison hides what is well; with `bool` it shows it as 0.
COMPARISON = re.compile(r" (==|!=|<=|>=|<|>) (?!bool)")


class Prometheus:
    """A process that scrapes each second, with the configuration and the rules of the source tree."""

    def __init__(self, directory, targets, token):
        (directory / "prometheus.token").write_text(token)
        config = (GRAFANA / "prometheus.yml").read_text()
        config, targets_found = re.subn(r"targets: \[.*\]", "targets: " + json.dumps(targets), config)
        config, intervals = re.subn(r"scrape_interval: \w+", "scrape_interval: 1s\n  evaluation_interval: 1s", config)
        assert targets_found == 1 and intervals == 1
        (directory / "prometheus.yml").write_text(config)
        shutil.copy(GRAFANA / "alerts.yml", directory)
        self.address = None
        self.lines = []
        self.listening = threading.Event()
        self.process = subprocess.Popen(
            ["prometheus", f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/series",
             "--web.listen-address=127.0.0.1:0"],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        threading.Thread(target=self._read, daemon=True).start()
        assert self.listening.wait(60) and self.address, "".join(self.lines)

    def _read(self):
        for line in self.process.stderr:
            self.lines.append(line)
            found = re.search(r'msg="Listening on" address=(\S+)', line)
            if found:
                self.address = found[1]
                self.listening.set()
        self.listening.set()

    def get(self, path, **query):
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        with urllib.request.urlopen(url, timeout=60) as answer:
            return json.load(answer)["data"]

    def finds(self, expression):
        return bool(self.get("query", query=expression)["result"])

    def stop(self):
        self.process.terminate()
        self.process.wait(60)


class Load:
    """Clients on every node, of every kind that a panel shows, for as long as it runs."""

    def __init__(self, nodes, name):
        self.name = name
        self.clients = []
        for number, node in enumerate(nodes):
            listener = self._client(node, f"{name}-listens-{number}")
            for qos in range(3):
                assert listener.subscribe(f"{name}/{qos}/#", qos) == qos
            self._client(node, f"{name}-speaks-{number}")
        self.speakers = self.clients[1::2]
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self._run)
        self.thread.start()

    def _client(self, node, client_id):
        self.clients.append(Client(node, client_id).connect())
        return self.clients[-1]

    def _run(self):
        count = 0
        while not self.ended.wait(0.05):
            for speaker in self.speakers:
                for qos in range(3):
                    count += 1
                    topic = f"{self.name}/{qos}/{count % 64}"
                    speaker.paho.publish(topic, b"x" * 64, qos=qos, retain=count % 10 == 0)

    def stop(self):
        self.ended.set()
        self.thread.join()
        for client in self.clients:
            client.close()


def create_token(node):
    """Creates the first administrator, and a token for Prometheus."""
    def send(method, path, body, key=""):
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {key}"}
        url = f"http://{node.http}/api/v1/{path}"
        request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.read()

    while node.get("/api/v1/cluster")[2]["feature_level"] < 2:
        time.sleep(0.1)
    send("PUT", "admins/ann", {"role": "admin", "password": "kelp-and-weed"})
    key = (node.directory / "data" / "operator.key").read_text().strip()
    return json.loads(send("POST", "tokens", {"name": "prometheus", "role": "metrics"}, key))["token"]


def queries():
    """(where, expression) of every panel and rule."""
    for file in sorted(GRAFANA.glob("*.json")):
        for panel in json.loads(file.read_text())["panels"]:
            for target in panel.get("targets", []):
                yield f"{file.name}: {panel['title']}", target["expr"]
    rules = (GRAFANA / "alerts.yml").read_text()
    for name, expression in re.findall(r"- alert: (\w+)\n +expr: (.*)\n", rules):
        yield f"alerts.yml: {name}", expression


def shown(expression):
    for variable, value in (("$instance", ".*"), ("$__rate_interval", "15s"), ("$job", "holdfast"), ("$namespace", ""),
                            ("$service", ""), ("$cluster", "")):
        expression = expression.replace(variable, value)
    # With `bool` a mute that is 0 would hide its alert too.
    return COMPARISON.sub(r" \1 bool ", expression.replace(" unless on ", " and on "))


def test_every_series_of_the_dashboard_is_of_the_chosen_cluster():
    for where, expression in queries():
        for selector in re.findall(r"holdfast_\w+(\{.*?\})?", expression) if ".json" in where else []:
            assert all(f'{label}="${label}"' in selector for label in ("job", "namespace", "service", "cluster")), where


@pytest.fixture
def cluster(tmp_path, holdfast_only):
    cluster = Cluster(tmp_path)
    certs = tmp_path / "certs"
    holdfast("cert", "new", "--nodes", 3, "--out", certs)
    for number, node in enumerate(cluster.nodes, 1):
        node.config = LISTENER + f'[cluster.tls]\nca = "{certs}/ca.pem"\ncert = "{certs}/node-{number}.pem"\nkey = "{certs}/node-{number}.key"\n'
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


@pytest.mark.timeout(300)
def test_every_query_of_every_panel_and_rule_finds_series(cluster, tmp_path, name):
    wanted = [(where, shown(expression)) for where, expression in queries()]
    assert len(wanted) > 50
    # The nodes refuse this address. Failed attempts make the same series as successful ones.
    (tmp_path / "hook.toml").write_text(f'kind = "http"\ntopics = ["{name}/1/#"]\nurl = "http://127.0.0.1:1"\n')
    holdfast("integration", "set", "hook", tmp_path / "hook.toml", "--http", cluster.nodes[0].http)
    put_view(cluster.nodes[0], "view")
    holdfast("backup", "--out", tmp_path / "backup", "--http", cluster.nodes[0].http)
    wires = [Wire(node) for node in cluster.nodes]
    until(lambda: any(wire.commit("group", "view", {0: 0}) == {0} for wire in wires))
    load = Load(cluster.nodes, name)
    prometheus = Prometheus(tmp_path, [node.http for node in cluster.nodes], create_token(cluster.nodes[0]))
    try:
        deadline = time.monotonic() + PATIENCE
        missing = wanted
        while missing and time.monotonic() < deadline:
            time.sleep(2)
            missing = [(where, expression) for where, expression in missing if not prometheus.finds(expression)]
        assert not missing
        assert prometheus.finds('holdfast_certificate_end_timestamp_seconds{file=~".*/ca.pem"} > time()')
        rules = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
        assert len(rules) == (GRAFANA / "alerts.yml").read_text().count("- alert:")
        assert {rule["health"] for rule in rules} == {"ok"}
        # A healthy cluster triggers no alert.
        critical = [rule["name"] for rule in rules
                    if rule["labels"]["severity"] == "critical" and rule["state"] == "firing"]
        assert not critical
    finally:
        prometheus.stop()
        load.stop()
