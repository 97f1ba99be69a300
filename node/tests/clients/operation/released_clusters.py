"""A stopped cluster of each release opens with this version, and so does its backup. This file has written their archives:

    HOLDFAST_BIN=$(scripts/env.sh scripts/test/build-commit.sh COMMIT) ./just clients program FILE COMMIT NODES

RocksDB stores the host name, so run that under `unshare --uts`, after `hostname localhost`.
"""

import pathlib
import subprocess
import sys
import tempfile

import pytest
from access_api import EVERYTHING, attempt, enter, put, store
from broker import Broker, call, holdfast, started, until, view
from http_target import HttpTarget
from integration_api import LOOPBACK, Integration
from released_data import ARCHIVES, CONFIG, check, disk_with_clock, fill, pack, session, set_clocks_after

from cluster import Cluster, Node

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
RELEASES = ["80d465c", "ca304a1e", "62c16269", "c3d6eb9a", "7d4bb589", "559e63f0"]
PART = "cluster"
ORDERS = [b"%d" % number for number in range(5)]
# The numbers of two nodes in a cluster of five.
DRAINED, DEAD = 4, 5


def states(node):
    return [member["state"] for member in view(node)["nodes"]]


def fill_resources(node):
    """Leaves a user with a role, and a paused integration with a backlog."""
    put(node, "roles/anonymous", {"rules": EVERYTHING})
    put(node, "roles/valves", {"rules": [{"allow": "both", "topic": "valves/#"}]})
    put(node, "users/ann", {"roles": ["valves"], "password": "kelp"})
    with HttpTarget() as target:
        orders = Integration(node, "orders").put(kind="http", url=target.url, topics=["orders"])
        orders.wait_state("running")
        orders.post("pause")
        orders.wait_state("paused")
    publisher = enter(node, "orders")
    for order in ORDERS:
        publisher.publish("orders", order)


def check_resources(node):
    assert attempt(node, "ann", ("ann", "wrong"))[1] in (0x86, 0x87)
    ann = enter(node, "ann", ("ann", "kelp"))
    assert [store(ann, topic) for topic in ("valves/a", "pumps/a")] == [0, 0x87]
    orders = Integration(node, "orders")
    orders.wait_state("paused")
    with HttpTarget() as target:
        orders.put(kind="http", url=target.url, topics=["orders"]).post("resume")
        until(lambda: {request.json()["payload"].encode() for request in target.requests}, lambda found: found == set(ORDERS))


def check_restored(node):
    """A restore ends the messages that were in flight, so this leaves them out."""
    absent = session(node, f"{PART}-absent", True)
    payloads = [absent.message().payload for _ in range(22)]
    assert sorted(payloads) == sorted([*(b"%d" % number for number in range(20)), b"once", b"will"])
    assert session(node, f"{PART}-member", True).message().payload == b"job"
    message = enter(node, "reader").subscribe(f"{PART}/value").message()
    assert (message.payload, message.retain) == (bytes(5000), True)
    check_resources(node)


@pytest.fixture
def unpacked(monkeypatch, tmp_path):
    """Returns the cluster of an archive, at new addresses and not started."""
    clusters = []

    def unpack(commit, count=3):
        subprocess.run(["tar", "-xzf", ARCHIVES / f"{commit}-{count}-nodes.tar.gz", "-C", tmp_path], check=True)
        set_clocks_after(monkeypatch, disk_with_clock(tmp_path), tmp_path / "node-0/data/IDENTITY")
        clusters.append(Cluster(tmp_path, count))
        for node in clusters[-1].nodes:
            node.config = LOOPBACK + CONFIG
        return clusters[-1]

    yield unpack
    for cluster in clusters:
        cluster.stop()


@pytest.mark.parametrize("commit", RELEASES)
def test_the_stopped_cluster_of_a_release_opens_whole(unpacked, commit):
    cluster = unpacked(commit)
    cluster.start()
    until(lambda: view(cluster.nodes[0])["feature_level"] > 18)
    check(cluster.nodes[0], PART)
    check_resources(cluster.nodes[2])


@pytest.mark.parametrize("commit", RELEASES)
def test_the_backup_of_a_cluster_of_a_release_is_restored(tmp_path, unpacked, commit):
    unpacked(commit)
    node = Broker(tmp_path / "restored", config=LOOPBACK + CONFIG)
    holdfast("restore", tmp_path / "backup", "--data-dir", node.directory / "data")
    with started(node):
        check_restored(node)


def test_a_majority_serves_without_a_drained_and_a_dead_member_and_both_can_return(unpacked):
    nodes = unpacked("c3d6eb9a", 5).nodes
    majority, drained, dead = nodes[:3], nodes[DRAINED - 1], nodes[DEAD - 1]
    for node in majority:
        node.spawn()
    for node in majority:
        until(node.readiness, lambda answer: answer and answer["ready"])
    assert view(nodes[0])["feature_level"] > 18
    check(nodes[0], PART)

    drained.spawn()
    dead.start()
    until(drained.readiness, lambda answer: "set to drain" in str(answer))
    holdfast("drain", DRAINED, "--undo", "--http", dead.http)
    until(lambda: states(nodes[0]), lambda found: found == ["alive"] * 5)
    until(drained.readiness, lambda answer: answer["ready"])
    check_resources(drained)


def test_one_node_of_an_old_cluster_does_not_serve_and_says_what_to_do(unpacked):
    first, second, _ = unpacked("7d4bb589").nodes
    first.spawn()
    advice = "stop all nodes"
    answer = until(first.readiness, lambda answer: advice in str(answer))
    assert not answer["ready"] and "feature level 17, and a rolling upgrade needs level 18" in str(answer), answer
    until(lambda: first.lines, lambda lines: any(advice in line for line in lines))
    second.start()
    until(first.readiness, lambda answer: answer["ready"])


def lose_two_members(nodes):
    until(lambda: call(nodes[0], "POST", f"cluster/nodes/{DRAINED}/drain")[0] < 300)
    until(lambda: view(nodes[0])["nodes"][DRAINED - 1]["votes"] == 0)
    nodes[DRAINED - 1].stop()
    nodes[DEAD - 1].kill()
    until(lambda: states(nodes[0]), lambda found: found == ["alive"] * 3 + ["draining", "dead"])


def write_archive(commit, count, directory):
    # The nodes of a test dial these addresses until they have found each other, so no other test may get them.
    links = [f"127.0.0.1:{port}" for port in range(27881, 27881 + count)]
    cluster = Cluster(directory, 0)
    cluster.nodes = [Node(directory / f"node-{number}", number, links) for number in range(count)]
    for node in cluster.nodes:
        node.config = LOOPBACK + CONFIG
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        fill_resources(cluster.nodes[0])
        if count == DEAD:
            lose_two_members(cluster.nodes)
        clients = fill(cluster.nodes[:3], PART)
        if count != DEAD:
            holdfast("backup", "--out", directory / "backup", "--http", cluster.nodes[0].http)
    finally:
        cluster.stop()
    # They were connected until the stop.
    clients.clear()
    pack(f"{commit}-{count}-nodes", directory)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        write_archive(sys.argv[1], int(sys.argv[2]), pathlib.Path(folder))
