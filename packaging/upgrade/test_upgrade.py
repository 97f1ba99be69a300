"""Three or five nodes of an earlier version become nodes of this one under load, and one goes back in between."""

import itertools
import json
import os
import threading
import time
import urllib.error
import urllib.request

import broker
import pytest
from client import Client
from cluster import Cluster
from real_fleet import RealFleet

OLD, NEW = os.environ["HOLDFAST_OLD"], os.environ["HOLDFAST_NEW"]
PATIENCE = 60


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
        except OSError:
            # This node is away.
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


def subscribe_by_api(node):
    """Status of a request that needs feature level 3."""
    request = urllib.request.Request(f"http://{node.http}/api/v1/clients/diver/subscriptions",
                                     json.dumps({"filter": "sand"}).encode(), {"Content-Type": "application/json"})
    try:
        return urllib.request.urlopen(request, timeout=PATIENCE).status
    except urllib.error.HTTPError as error:
        return error.code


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
    # The first node is new. It must not write an entry that stops an old one.
    assert subscribe_by_api(nodes[0]) in (204, 409)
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


def restart(node, program):
    node.stop()
    os.environ["HOLDFAST_BIN"] = program
    node.start()
    until = time.monotonic() + PATIENCE
    while node.get("/readyz")[0] != 200:
        assert time.monotonic() < until, node.get("/readyz")
        time.sleep(0.1)


def wait_for_shares(node):
    """Waits until each partition is on three nodes. Earlier versions keep it on all."""
    until = time.monotonic() + PATIENCE
    while any(len(partition["replicas"]) != 3 for partition in node.get("/api/v1/cluster")[2]["partitions"]):
        assert time.monotonic() < until, "the nodes keep more than their share"
        time.sleep(0.1)


@pytest.mark.parametrize("count", [3, 5])
def test_a_rolling_upgrade_and_a_way_back_lose_nothing(tmp_path, count):
    os.environ["HOLDFAST_BIN"] = OLD
    cluster = cluster_of_both_versions(tmp_path, count)
    try:
        cluster.start()
        nodes = cluster.nodes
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
            load.wait_for_more()
            assert subscribe_by_api(nodes[0]) == 204, "the feature level has risen"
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


def test_kafka_views_and_rights_wait_for_the_last_old_node(tmp_path):
    changes = {"kafka/views/kelp": {"topics": ["kelp/#"]}, "access/roles/lag": {"kafka_groups": "read"}}
    os.environ["HOLDFAST_BIN"] = OLD
    cluster = cluster_of_both_versions(tmp_path, 3)
    try:
        cluster.start()
        *others, last = cluster.nodes
        if max(node["feature_level"] for node in last.get("/api/v1/cluster")[2]["nodes"]) >= 12:
            pytest.skip("the old version has views")
        for node in others:
            restart(node, NEW)
            for path, body in changes.items():
                status, answer = broker.call(node, "PUT", path, body)
                assert status == 409 and answer["code"] == "feature_level", (path, answer)
        restart(last, NEW)
        for path, body in changes.items():
            broker.until(lambda: broker.call(last, "PUT", path, body), lambda found: found[0] == 204, PATIENCE)
    finally:
        cluster.stop()
