"""A QoS 0 message that cannot be retained is delivered, and the older value of its topic is deleted."""

import random

import pytest
import raw as mqtt
from access_api import enter, metric, store
from broker import call, until
from integration_api import running

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
GROUPS = "partitions = 2\nsession_groups = 1\n"
FULL = 'storage.reserve_bytes = "1000TiB"\n'


def retained(node):
    return [item["topic"] for item in call(node, "GET", "retained")[1]["items"]]


def fill(node):
    for topic in ("t/kept", "t/lamp", "t/script", "t/deleted"):
        enter(node, "").publish(topic, b"old", retain=True)


def check_delivery(nodes):
    for node in nodes:
        until(lambda node=node: store(enter(node, ""), "t/kept", retain=True) == 0x97)
    # Without the retained messages, and with Retain As Published.
    readers = [enter(node, "").subscribe("t/#", 0x29) for node in nodes]
    for node in nodes:
        sent = [(b"%d" % number, number % 3 != 2) for number in range(30)]
        publisher = enter(node, "")
        publisher.send(b"".join(mqtt.publish("t/lamp", payload, version=5, retain=flag) for payload, flag in sent))
        for reader in readers:
            assert [(got.payload, got.retain) for got in (reader.message() for _ in sent)] == sent
        for topic, payload in [("t/script", b"new"), ("t/new", b"new"), ("t/deleted", b"")]:
            script = mqtt.Raw(node).send(mqtt.connect("") + mqtt.publish(topic, payload, retain=True) + b"\xe0\0")
            script.expect(mqtt.CONNACK)
            assert {(got.topic, got.payload) for got in map(mqtt.Raw.message, readers)} == {(topic, payload)}
        assert retained(node) == ["t/kept"]


def test_a_full_node_delivers_it_and_writes_one_deletion_for_a_topic(tmp_path):
    def ends():
        return [partition["next_offset"] for partition in call(node, "GET", "cluster")[1]["partitions"]]

    with running(tmp_path, GROUPS) as node:
        fill(node)
        node.config = FULL
        node.restart()
        check_delivery([node])
        before = ends()
        check_delivery([node])
        assert ends() == before
        until(lambda: metric(node, 'holdfast_limited_total{limit="retained_disk"}') == 46)
        node.config = ""
        node.restart()
        assert retained(node) == ["t/kept"]


@pytest.mark.parametrize("full_nodes", [2, 3])
def test_a_full_cluster_delivers_it_on_every_node(tmp_path, full_nodes):
    cluster = Cluster(tmp_path)
    try:
        for node in cluster.nodes:
            node.config = GROUPS
        cluster.start()
        fill(cluster.nodes[0])
        cluster.stop()
        for node in cluster.nodes[:full_nodes]:
            node.config += FULL
        cluster.start()
        check_delivery(cluster.nodes)
    finally:
        cluster.stop()


def test_messages_for_partitions_with_room_do_not_overtake_it(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        for node in cluster.nodes:
            node.config = "partitions = 6\nsession_groups = 1\nreplicas = 1\n"
        cluster.start()
        cluster.wait_for_preferred_leaders()
        views = {one: call(one, "GET", "cluster")[1] for one in cluster.nodes}
        node = next(one for one, view in views.items() if view["node_id"] == view["session_groups"][0]["leader"])
        full = next(one for one in cluster.nodes if one is not node)
        full.config += FULL
        full.restart()
        topics = [f"t/{number}" for number in range(30)]
        publisher = enter(node, "")
        until(lambda: {store(publisher, topic) for topic in topics} == {0, 0x97}, seconds=30)
        reader = enter(node, "").subscribe("t/#")
        publisher.send(b"".join(mqtt.publish(topic, b"x", version=5, retain=True) for topic in topics))
        assert [reader.message().topic for _ in topics] == topics
    finally:
        cluster.stop()


def test_a_node_with_a_full_index_delivers_it(tmp_path):
    with running(tmp_path, "storage.retained_index_bytes = 1\n") as node:
        publisher, reader = enter(node, ""), enter(node, "").subscribe("new")
        assert any(store(publisher, f"t/{number}", retain=True) == 0x97 for number in range(1000))
        publisher.publish("new", b"live", 0, retain=True)
        assert reader.message().payload == b"live" and "new" not in retained(node)


def test_none_is_lost_and_no_old_value_stays_when_the_disk_fills_under_load(tmp_path):
    with running(tmp_path, GROUPS + 'storage = {bytes_max = "4MiB", reserve_bytes = 0}\n') as node:
        publisher, reader = enter(node, ""), enter(node, "").subscribe("t")
        payloads = [bytes([number]) + random.Random(number).randbytes(9_999) for number in range(100)]

        def send_burst():
            publisher.send(b"".join(mqtt.publish("t", payload, version=5, retain=True) for payload in payloads))
            assert [reader.message().payload[0] for _ in payloads] == list(range(100))
            return retained(node)

        until(send_burst, lambda topics: not topics)
