"""Commands while nodes are down or about to stop."""

import contextlib

import pytest
from access_api import findings
from broker import call, until, view
from shell import Shell

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


class NodeShell(Shell):
    """Names the node in each command, because `ready` and `hand-over` ignore HOLDFAST_URL."""

    def start(self, line):
        return super().start(f"{line} --http {self.node.http}")


def voters(group):
    return {replica["node"] for replica in group["replicas"] if replica["state"] != "learner"}


@contextlib.contextmanager
def settled(directory, count=3, config="", replicas=3, session_groups=None):
    """Nodes by their numbers, when replicas and leaders are in their places."""
    def is_placed(seen):
        groups = seen["partitions"] + seen["session_groups"]
        return (all(len(voters(group)) == len(group["replicas"]) == min(count, replicas) for group in groups)
                and seen["moves"]["running"] + seen["moves"]["waiting"] == 0
                and (replicas < 3 or len(voters(seen["meta_group"])) >= count - 1 + count % 2))

    cluster = Cluster(directory, count)
    session_groups = session_groups or count
    for node in cluster.nodes:
        node.config = f"partitions = {count}\nsession_groups = {session_groups}\nworkers = 1\nreplicas = {replicas}\n{config}"
    try:
        cluster.start()
        until(lambda: all(is_placed(view(node)) for node in cluster.nodes))
        cluster.wait_for_preferred_leaders()
        yield {view(node)["node_id"]: node for node in cluster.nodes}
    finally:
        for node in cluster.nodes:
            node.kill()


def test_a_drain_with_one_replica_ends_and_names_the_vote_that_stays(tmp_path):
    with settled(tmp_path, replicas=1) as nodes:
        shell = NodeShell(nodes[1])
        said = shell.text("drain 3 --wait 40s")
        assert "its vote in the meta group stays" in said and "It may be stopped for a while" in said
        assert view(nodes[1])["drains"] == {"3": {"complete": True, "kept_replicas": 0, "keeps_meta_vote": True}}
        assert "Node 3 is drained, but keeps its vote in the meta group." in shell.text("status")
        assert "still votes in 1 group:" in shell.text("remove 3", 1)
        assert "node 3 is removed" in shell.text("remove 3 --force")
        # Of two voters neither may stop.
        assert "Do not stop it: without it the meta group would stop" in shell.text("drain 2 --wait 40s")


def test_a_node_is_not_removed_right_after_the_undo_of_its_drain_and_two_nodes_are_a_finding(tmp_path):
    with settled(tmp_path) as nodes:
        shell = NodeShell(nodes[1])
        shell.text("drain 2")
        until(lambda: call(nodes[2], "GET", "/readyz")[0] == 503)
        assert call(nodes[1], "DELETE", "cluster/nodes/2/drain")[0] == 202
        assert call(nodes[1], "DELETE", "cluster/nodes/2")[0] == 409
        assert "node 2 is alive" in shell.text("remove 2", 1)
        assert "two_nodes" not in findings(nodes[1])
        shell.text("remove 2 --force")
        until(lambda: shell.text("status").startswith("The cluster has shrunk to two nodes.\nNo other node may fail now."))
        assert "too few other nodes vote" in shell.text("hand-over", 1)


def test_a_killed_node_is_named_at_once_and_no_other_hands_over_without_force(tmp_path):
    with settled(tmp_path) as nodes:
        shell = NodeShell(nodes[1])
        until(lambda: "Any one node may fail" in shell.text("status"))
        nodes[3].kill()
        hand_over = shell.start("hand-over")
        health = until(lambda: call(nodes[1], "GET", "health")[1], lambda health: "Node 3 does not respond" in str(health), 2)
        assert health["detail"] == "No other node may fail now."
        refusal = hand_over.communicate()[1].decode()
        assert hand_over.returncode == 1
        assert "3 partitions, 3 session groups and the meta group would stop, because node 3 does not respond" in refusal
        assert shell.text("ready") == "ready\n"
        assert "would stop" in shell.text("hand-over --force")
        assert "stopping" in shell.text("ready", 1) and view(nodes[1])["nodes"][0]["leads"] == 0

        nodes[3].start()
        assert "because node 1 is about to stop" in NodeShell(nodes[2]).text("hand-over", 1)
        assert "node 1 may be stopped" in shell.text("hand-over")


@pytest.mark.parametrize(("count", "replicas"), [(1, 3), (3, 1), (3, 2)])
def test_a_cluster_that_survives_no_stop_hands_over_without_force(tmp_path, count, replicas):
    with settled(tmp_path, count, replicas=replicas) as nodes:
        assert "would stop" in NodeShell(nodes[1]).text("hand-over")
        assert call(nodes[1], "GET", "/readyz")[0] == 503
