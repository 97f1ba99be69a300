"""No user takes the memory of the nodes, also near their limit. The quotas of roles are tested on the testbed."""

import re

import pytest
import raw as mqtt
from access_api import attempt, enter, findings, granted, metric, store
from broker import call, until
from integration_api import running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
EXCEEDED = 0x97


def restart_with_memory_max(node, size):
    node.config = re.sub('memory_max = ".*"', f'memory_max = "{size}"', node.config)
    node.stop()
    node.start()


def test_near_the_memory_limit_of_one_node_all_refuse_new_state_and_go_on_serving(tmp_path):
    limits = 'memory_max = "160MiB"\nstorage.retained_index_bytes = "1GiB"'
    with running_cluster(tmp_path, lambda node: limits if node.directory.name == "node-0" else "") as nodes:
        small, large, _ = sorted(nodes.values(), key=lambda node: node.directory)
        enter(small, "known", durable=True).subscribe("t", 1).close()
        heavy = enter(large, "heavy", durable=True)
        assert {granted(heavy, f"{at}/" * 127 + "+") for at in range(10)} == {0}
        heavy.close()
        filler = enter(large, "filler")
        # Payloads lie on disk, so long topics fill the memory.
        bursts = (b"".join(mqtt.publish(f"r/{at}/{one:04000}", b"x", version=5, retain=True) for one in range(25))
                  for at in range(3_000))
        assert any(store(filler.send(burst), "r/0", retain=True) == EXCEEDED for burst in bursts)
        # Freed buffers may relieve the node at any time. It stays low only under a limit that the topics alone reach.
        restart_with_memory_max(small, "1GiB")
        until(lambda: store(filler, "r/0", retain=True) == 0)
        while metric(small, "holdfast_retained_index_bytes") < 0.8 * (64 << 20):
            assert store(filler.send(next(bursts)), "r/0", retain=True) == 0
        restart_with_memory_max(small, "64MiB")
        until(lambda: all("memory_low" in findings(node) for node in nodes.values()))
        until(lambda: store(filler, "r/0", retain=True) == EXCEEDED)
        assert findings(large)["memory_low"]["level"] == "bad" and metric(small, "holdfast_memory_low") == 1
        known, visitor = enter(large, "known", durable=True), enter(small, "visitor").subscribe("t", 1)
        assert [granted(client, topic) for client in (known, visitor) for topic in ("new", "a/" * 100)] == [0, EXCEEDED] * 2
        reader = enter(small, "").subscribe("r/0")
        assert reader.message().payload == b"x"
        filler.publish("r/0", b"live", 0, retain=True)
        assert reader.message().payload == b"live"
        assert call(large, "GET", "retained?filter=r/0")[1]["items"] == []
        assert [store(filler, "t"), store(filler, "r/0", b"", retain=True)] == [0, 0]
        assert known.message().topic == visitor.message().topic == "t"
        assert attempt(small, "new", durable=True)[1] == attempt(large, "new", will=mqtt.Will("w", bytes(65_000)))[1] == EXCEEDED
        assert call(large, "POST", "/api/v1/publish", {"topic": "r", "payload": "x", "retain": True})[0] == 507
        assert attempt(large, "heavy", durable=True)[1] == EXCEEDED and "near its memory limit" in "".join(small.lines)
        assert call(small, "GET", "/readyz")[0] == 200
