"""Retention after a reshape: the sealed partitions have the oldest messages."""

import contextlib

import pytest
from access_api import enter
from broker import Broker, call, until
from integration_api import publish_all
from owed_dead_letters import outlast_history
from reshaping import SETTINGS, SMALL, leave, reshape, run
from slow_disk import Disk

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


def test_node_bytes_deletes_the_oldest_messages_first_across_reshapes(tmp_path):
    node = Broker(tmp_path, config=SMALL + SETTINGS + 'retention.node_bytes = "3MiB"\n')

    def fill(name):
        """Stores 2 MB in small entries, which fit by themselves."""
        with contextlib.closing(enter(node, "")) as client:
            for number in range(100):
                client.publish(f"{name}/{number}", bytes(20_000))

    def stored():
        counts = [one["next_offset"] - one["first_offset"] for one in call(node, "GET", "cluster")[1]["partitions"]]
        return sum(counts[:2]), sum(counts[2:5]), sum(counts[5:])

    node.start()
    try:
        for name, partitions in (("old", "3"), ("middle", "4")):
            fill(name)
            reshape([node], "--partitions", partitions)
        fill("new")
        old, middle, new = until(stored, lambda counts: counts[0] == 0 and counts[1] < 100, seconds=30)
        assert (old, new) == (0, 100) and middle > 0
    finally:
        node.stop()


def test_an_owed_message_before_the_start_of_the_log_is_found_while_a_reshape_lasts(tmp_path):
    disk, node = Disk(tmp_path), Broker(tmp_path, config=SMALL + SETTINGS + 'retention.bytes = "1MiB"\n')
    node.environment = disk.environment

    def get(path):
        """None while the node starts anew. During a reshape it answers only its operator."""
        with contextlib.suppress(OSError):
            return call(node, "GET", path, headers=node.operator())[1]

    node.start()
    try:
        leave(enter(node, "away", durable=True).subscribe("t", 1))
        publish_all(node, [("t", b"owed")])
        [message] = get("messages?filter=t&from=first")["items"]
        outlast_history(node)
        until(lambda: run(node, "reshape", "--partitions", "3", "--dry-run")[0] == 0)
        # It leaves time to halt the reshape after the restart.
        disk.delay(0.1)
        assert call(node, "POST", "cluster/reshape", {"partitions": 3})[0] < 300
        until(lambda: get("cluster"), lambda view: view and view.get("sealed_partitions"))
        disk.delay(3600)
        assert get(f"messages/{message['partition']}/{message['offset']}")["topic"] == "t"
    finally:
        disk.delay(0)
        node.stop()
