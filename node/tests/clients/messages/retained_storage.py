"""Retained payloads lie on disk."""

import base64
import os
import random

import pytest
from access_api import enter, metric, store
from broker import call, until
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(600)]
# Messages of 1 MB, and the memory of the node.
COUNT, MEMORY = (2000, "512MiB") if os.environ.get("RETAINED_FULL_SIZE") else (400, "384MiB")


def test_a_node_retains_more_than_fits_its_memory_and_serves_it_after_a_kill(tmp_path):
    noise = random.Random(1).randbytes(1_000_000)
    with running(tmp_path, f'memory_max = "{MEMORY}"') as node:
        client = enter(node, "camera")
        client.socket.settimeout(60)
        for number in range(COUNT):
            assert store(client, f"p/{number}", noise[number:], retain=True) == 0, number
        node.restart()
        client, seen = enter(node, "viewer").subscribe("p/#"), set()
        for _ in range(COUNT):
            found = client.message()
            assert found.retain and found.payload == noise[int(found.topic[2:]) :]
            seen.add(found.topic)
        assert len(seen) == COUNT
        assert base64.b64encode(noise[7:37]).decode() in str(call(node, "GET", "retained?filter=p/7")[1])
        assert 0 < until(lambda: metric(node, "holdfast_retained_index_bytes")) < 250 * COUNT
