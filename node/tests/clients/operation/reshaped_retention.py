"""Retention after a reshape: the sealed partitions have the oldest messages."""

import contextlib

import pytest
from access_api import enter
from broker import Broker, call, until
from reshaping import SETTINGS, SMALL, reshape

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
