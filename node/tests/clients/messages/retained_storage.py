"""Retained payloads lie on disk, and a full index refuses only new topics."""

import base64
import os
import random

import pytest
import raw as mqtt
from access_api import enter, metric, refusal, store
from broker import call, until
from integration_api import running, running_cluster
from retained_order import snapshot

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


def test_a_full_index_on_one_node_refuses_new_topics_on_all_and_nothing_else(tmp_path):
    def config(node):
        return 'storage.retained_index_bytes = "2KiB"' if node.directory.name == "node-0" else ""

    with running_cluster(tmp_path, config) as nodes:
        small, other, _ = nodes.values()
        client = enter(other, "many")
        for number in range(17):
            assert store(client, f"t/{number}", retain=True) == 0
        numbers = iter(range(17, 10_000))
        until(lambda: store(client, f"t/{next(numbers)}", retain=True) == 0x97)
        refusal(other, "storage.retained_index_bytes")
        cases = [("new", True, 0x97), ("t/0", True, 0), ("new", False, 0)] * 20
        client.send(b"".join(mqtt.publish(topic, b"y", 1, 1, version=5, retain=flag) for topic, flag, _ in cases))
        assert [(client.expect(mqtt.PUBACK) + b"\0")[2] for _ in cases] == [code for _, _, code in cases]
        for topic, is_stored in [("new", False), ("t/1", True)]:
            status, answer = call(other, "POST", "publish", {"topic": topic, "payload": "y", "retain": True})
            assert status == (204 if is_stored else 507), answer
        small.restart()
        found = snapshot(enter(small, "reader"), "#", "mark")
        assert {one.topic for one in found if one.payload == b"y"} == {"t/0", "t/1"}
        client = enter(other, "tidy")
        for one in found:
            assert store(client, one.topic, b"", retain=True) == 0
        until(lambda: store(client, "new", retain=True) == 0)


def test_a_will_on_a_new_topic_is_published_but_not_retained_while_the_index_is_full(tmp_path, monkeypatch):
    monkeypatch.delenv("HOLDFAST_IGNORE_LOCAL_REPLICAS", raising=False)
    with running(tmp_path, "storage.retained_index_bytes = 1") as node:
        watcher = enter(node, "watcher").publish("w/old", b"online", retain=True).subscribe("w/+", 0x20)
        for topic in ("w/old", "w/new"):
            enter(node, "mortal", will=mqtt.Will(topic, b"gone", 1, True)).close()
            assert watcher.message().topic == topic
        assert [(one.topic, one.payload) for one in snapshot(watcher, "w/+", "mark")] == [("w/old", b"gone")]
