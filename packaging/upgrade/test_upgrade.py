"""Three or five nodes of an earlier version become nodes of this one under load, and one goes back in between."""

import itertools
import os
import queue
import subprocess
import threading
import time

import broker
import pytest
from client import Client
from cluster import Cluster
from real_fleet import RealFleet

OLD, NEW = os.environ["HOLDFAST_OLD"], os.environ["HOLDFAST_NEW"]
PATIENCE = 60
# A cluster below this feature level upgrades with one stop.
PREVIOUS_LEVEL = 18


class Load(threading.Thread):
    """Publishes numbers at QoS 1, each until some node acknowledges it."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes = itertools.cycle(nodes)
        self.ended = threading.Event()
        self.stored, self.longest = 0, 0.0

    def run(self):
        client = None
        while not self.ended.is_set():
            began = time.monotonic()
            while not (client and self._publish(client)):
                client = self._connect()
            self.longest = max(self.longest, time.monotonic() - began)
            self.stored += 1

    def _connect(self):
        try:
            return Client(next(self.nodes), "publisher").connect()
        except (OSError, queue.Empty):
            # This node is away, or has stopped before its CONNACK.
            time.sleep(0.02)
            return None

    def _publish(self, client):
        if client.reason.value or client.closed.is_set():
            return False
        sent = client.paho.publish(f"kelp/{self.stored % 7}", str(self.stored), 1)
        # The node may have closed the connection since the check. `is_published` would then raise.
        if sent.rc:
            return False
        while not sent.is_published():
            if client.closed.wait(0.001):
                return False
        return True

    def wait_for_more(self):
        until, from_here = time.monotonic() + PATIENCE, self.stored
        while self.stored < from_here + 50:
            assert time.monotonic() < until, "publishers stand still"
            time.sleep(0.05)


def level(node):
    return node.get("/api/v1/cluster")[2]["feature_level"]


def check_upgrade(node):
    """Exit code and output of the new version's command."""
    command = [NEW, "check-upgrade", "--http", node.http, "--data-dir", node.directory / "data"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


def check_all_nodes(nodes):
    """Each node has the retained message, and delivers what any other node gets, whatever their versions are."""
    clients = [Client(node, f"reader-{number}").connect() for number, node in enumerate(nodes)]
    for client in clients:
        assert client.subscribe("reef", 2) == 2
        assert client.payload() == "sharp"
    for sender in clients:
        sender.publish("reef", "wave", 2)
        assert [client.payload() for client in clients] == ["wave"] * len(nodes)
    for client in clients:
        client.disconnect()
    assert broker.call(nodes[0], "POST", "clients/diver/subscriptions", {"filter": "sand"})[0] == 204
    for path in ("cluster", "health", "rates", "topics", "settings", "clients/diver", "messages", "audit"):
        assert nodes[0].get(f"/api/v1/{path}")[0] == 200, path


def cluster_of_both_versions(directory, count):
    """Nodes that trust each other whatever their version: by a link key, or by certificates if the old version knows no key."""
    cluster, files = Cluster(directory, count), directory / "link"
    if "--link-key-file" in broker.holdfast("start", "--help"):
        broker.holdfast("cert", "key", "--out", files)
        for node in cluster.nodes:
            node.arguments += ["--link-key-file", str(files)]
        return cluster
    broker.holdfast("cert", "new", "--out", files, "--nodes", count)
    for number, node in enumerate(cluster.nodes, 1):
        names = {"CA": "ca.pem", "CERT": f"node-{number}.pem", "KEY": f"node-{number}.key"}
        node.environment = {f"HOLDFAST_CLUSTER_TLS_{key}": str(files / name) for key, name in names.items()}
    return cluster


def start_old_cluster(cluster):
    """Returns its feature level."""
    cluster.start()
    return broker.until(lambda: level(cluster.nodes[0]), lambda found: found > 1)


def restart(node, program):
    node.stop()
    os.environ["HOLDFAST_BIN"] = program
    node.start()
    until = time.monotonic() + PATIENCE
    while node.get("/readyz")[0] != 200:
        assert time.monotonic() < until, node.get("/readyz")
        time.sleep(0.1)


def wait_for_shares(node):
    """Waits until each partition is on three nodes."""
    until = time.monotonic() + PATIENCE
    while any(len(partition["replicas"]) != 3 for partition in node.get("/api/v1/cluster")[2]["partitions"]):
        assert time.monotonic() < until, "the nodes keep more than their share"
        time.sleep(0.1)


@pytest.mark.parametrize("count", [3, 5])
def test_a_rolling_upgrade_and_a_way_back_lose_nothing(tmp_path, count):
    os.environ["HOLDFAST_BIN"] = OLD
    cluster = cluster_of_both_versions(tmp_path, count)
    try:
        if start_old_cluster(cluster) < PREVIOUS_LEVEL:
            pytest.skip("the old version upgrades with one stop")
        nodes = cluster.nodes
        code, text = check_upgrade(nodes[0])
        assert code == 0 and text.startswith("Nothing has to be done"), text
        diver = Client(nodes[0], "diver", session=True).connect()
        assert diver.subscribe("kelp/#", 1) == 1
        diver.publish("reef", "sharp", 1, retain=True)
        diver.disconnect()
        fleet = RealFleet([node.port for node in nodes])
        load = Load(nodes)
        load.start()
        try:
            for node, program in ((0, NEW), (1, NEW), (1, OLD), *((node, NEW) for node in range(1, count))):
                load.wait_for_more()
                fleet.wait_for_more()
                restart(nodes[node], program)
                check_all_nodes(nodes)
                if node < count - 1:
                    assert level(nodes[0]) == PREVIOUS_LEVEL, "a higher one would stop an old node"
            load.wait_for_more()
            broker.until(lambda: level(nodes[0]), lambda found: found > PREVIOUS_LEVEL)
            wait_for_shares(nodes[0])
            load.wait_for_more()
            check_all_nodes(nodes)
            fleet.wait_for_more()
            figures = fleet.finish()
        finally:
            fleet.kill()
            load.ended.set()
            load.join(PATIENCE)
        print(f"{load.stored} messages stored, the longest took {load.longest:.2f} s")
        print(f"the fleet got {figures['delivered']} messages through {figures['broken_connections']} broken connections, "
              f"and a device waited at most {figures['longest_ack_wait_ms']} ms for an acknowledgement")
        diver = Client(nodes[2], "diver", session=True).connect()
        assert diver.session_present
        missing = set(range(load.stored))
        while missing:
            missing.discard(int(diver.payload()))
        diver.disconnect()
    finally:
        cluster.stop()


def test_a_blank_new_node_joins_only_a_cluster_that_upgrades_node_by_node(tmp_path):
    os.environ["HOLDFAST_BIN"] = OLD
    cluster = cluster_of_both_versions(tmp_path, 4)
    *founders, blank = cluster.nodes
    for node in cluster.nodes:
        node.arguments[1] = ",".join(founder.cluster for founder in founders)
    try:
        for node in founders:
            node.spawn()
        for node in founders:
            broker.until(node.readiness, lambda answer: answer and answer["ready"])
        old_level = broker.until(lambda: level(founders[0]), lambda found: found > 1)
        os.environ["HOLDFAST_BIN"] = NEW
        blank.spawn()
        if old_level < PREVIOUS_LEVEL:
            # The first comes from 0.6.0 and earlier releases, the second from 0.7.0 beside them.
            advice = ("upgrade the one with the earlier release", "upgrade the cluster first")
            broker.until(blank.readiness, lambda answer: any(text in str(answer) for text in advice))
            assert len(founders[0].get("/api/v1/cluster")[2]["nodes"]) == len(founders)
            blank.stop()
            os.environ["HOLDFAST_BIN"] = OLD
            blank.spawn()
        broker.until(blank.readiness, lambda answer: answer and answer["ready"])
    finally:
        cluster.stop()


def test_beside_nodes_that_are_too_old_a_new_one_harms_nothing_and_a_majority_shuts_them_out(tmp_path):
    os.environ["HOLDFAST_BIN"] = OLD
    cluster = cluster_of_both_versions(tmp_path, 3)
    first, second, last = nodes = cluster.nodes

    def start_new(node):
        node.stop()
        os.environ["HOLDFAST_BIN"] = NEW
        node.spawn()

    try:
        old_level = start_old_cluster(cluster)
        if old_level >= PREVIOUS_LEVEL:
            pytest.skip("the old version upgrades node by node")
        code, text = check_upgrade(first)
        assert code == 1 and "stop all nodes" in text, text
        diver = Client(first, "diver", session=True).connect()
        assert diver.subscribe("kelp", 1) == 1
        diver.publish("reef", "sharp", 1, retain=True)
        diver.disconnect()

        start_new(first)
        broker.until(first.readiness, lambda answer: "stop all nodes" in str(answer))
        broker.until(lambda: "".join(first.lines), lambda log: "no protocol version in common" in log)
        Client(last, "publisher").connect().publish("kelp", "beside a new node", 1)
        restart(first, OLD)
        assert level(first) == old_level
        check_all_nodes(nodes)

        start_new(first)
        start_new(second)
        broker.until(first.readiness, lambda answer: answer and answer["ready"])
        broker.until(last.readiness, lambda answer: not answer["ready"])
        Client(first, "publisher").connect().publish("kelp", "beside an old node", 1)
        assert level(last) == old_level
        restart(last, NEW)
        check_all_nodes(nodes)
        diver = Client(last, "diver", session=True).connect()
        assert [diver.payload(), diver.payload()] == ["beside a new node", "beside an old node"]
    finally:
        cluster.stop()
