"""A trace on a node whose replica is behind."""

import pytest
from access_api import enter
from broker import call, until
from integration_api import publish_all
from slow_disk import Disk

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


@pytest.fixture
def leader_and_laggard(tmp_path):
    """The leader of the only partition, and a follower with a slow disk. The session `away` is owed the topic `t`."""
    cluster = Cluster(tmp_path)
    disks = {node: Disk(node.directory) for node in cluster.nodes}
    for node, disk in disks.items():
        node.config, node.environment = "partitions = 1\nsession_groups = 1\n", disk.environment
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        nodes = {call(node, "GET", "cluster")[1]["node_id"]: node for node in cluster.nodes}
        view = call(nodes[1], "GET", "cluster")[1]
        [partition], [sessions] = view["partitions"], view["session_groups"]
        leader, laggard = nodes[partition["leader"]], nodes[max(set(nodes) - {partition["leader"], sessions["leader"]})]
        enter(leader, "away", durable=True).subscribe("t", 1).close()
        disks[laggard].delay(1)
        yield leader, laggard
    finally:
        for disk in disks.values():
            disk.delay(0)
        cluster.stop()


def trace(node, query=""):
    """The first answer. A node may say that it has none, but not give a wrong one."""
    return until(lambda: call(node, "GET", f"clients/away/trace?topic=t{query}"), lambda answer: answer[0] != 503)[1]


def test_a_node_with_a_slow_disk_traces_the_message_that_another_node_has_just_acknowledged(leader_and_laggard):
    leader, laggard = leader_and_laggard
    for place in ("the next message", "behind 1 older message", "behind 2 older messages"):
        publish_all(leader, [("t", b"")])
        position = call(leader, "GET", "messages?filter=t&from=first")[1]["items"][-1]["position"]
        for query in ("", f"&at={position}"):
            found = trace(laggard, query)
            assert found["position"] == position and f"It is {place} in its partition" in found["sentence"], found
