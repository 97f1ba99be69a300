"""Retained messages come whole and first, and what a client sent before its end counts. On one, three and five nodes."""

import signal
import subprocess

import pytest
import raw as mqtt
from access_api import enter
from broker import Broker, call, started

from cluster import Cluster

pytestmark = pytest.mark.timeout(240)
GOODBYE = b"\xe0\0"


@pytest.fixture(scope="module", params=[1, 3, 5])
def nodes(request, tmp_path_factory):
    """The node of the subscribers, and that of the publishers."""
    folder = tmp_path_factory.mktemp("retained")
    if request.param == 1:
        whole = Broker(folder)
        all_nodes = [whole]
    else:
        whole = Cluster(folder, request.param)
        all_nodes = whole.nodes
        if all_nodes[0].is_mosquitto:
            pytest.skip("mosquitto has no cluster")
    for one in all_nodes:
        one.config = "partitions = 8\nsession_groups = 2\n"
    try:
        whole.start()
        if request.param > 1:
            whole.wait_for_preferred_leaders()
        yield all_nodes[0], all_nodes[-1]
    finally:
        whole.stop()


def retain(node, topics, payload, qos=1):
    """Publishes all at once, and waits until they are stored."""
    client = mqtt.Raw(node).send(mqtt.connect(""))
    client.socket.settimeout(60)
    client.expect(mqtt.CONNACK)
    client.send(b"".join(mqtt.publish(one, payload, qos, number, retain=True) for number, one in enumerate(topics, 1)))
    for number, _ in enumerate(topics, 1):
        client.expect(mqtt.PUBACK if qos == 1 else mqtt.PUBREC, number)
    if qos == 2:
        for number, _ in enumerate(topics, 1):
            client.acknowledge(mqtt.PUBREL, number).expect(mqtt.PUBCOMP)
    client.close()


def take(client):
    """The next message. It answers what needs an answer."""
    while True:
        kind, flags, body = client.receive()
        if kind == mqtt.PUBREL:
            client.acknowledge(mqtt.PUBCOMP, int.from_bytes(body[:2], "big"))
        elif kind == mqtt.PUBLISH:
            found = mqtt.message(flags, body, client.version)
            if found.qos:
                client.acknowledge(mqtt.PUBACK if found.qos == 1 else mqtt.PUBREC, found.packet_id)
            return found


def snapshot(client, topic_filter, mark, qos=0, mark_qos=0):
    """Subscribes, publishes a mark in the same write, and returns what comes before that."""
    both = mqtt.subscribe(topic_filter, qos, 1, 5) + mqtt.subscribe(mark, 1, 2, 5)
    client.send(both + mqtt.publish(mark, b"", mark_qos, 3, version=5))
    found = []
    while (one := take(client)).topic != mark:
        found.append(one)
    return found


@pytest.mark.parametrize("end", [GOODBYE, b"", b"\0\0"], ids=["disconnect", "close", "violation"])
def test_plain_qos_0_behind_a_retained_one_outlives_its_connection(nodes, name, end):
    watcher = enter(nodes[0], name)
    snapshot(watcher, f"{name}/+", name)
    for number in range(100 if end == GOODBYE else 10):
        payloads = [b"%d %d" % (number, part) for part in range(4)]
        burst = [mqtt.publish(f"{name}/s", one, retain=part % 2 == 0, version=5) for part, one in enumerate(payloads)]
        enter(nodes[1], f"{name}-sensor").send(b"".join(burst) + end).close()
        assert sorted(watcher.message().payload for _ in payloads) == payloads


@pytest.mark.usefixtures("holdfast_only")
def test_publishes_behind_qos_2_and_a_subscribe_count_although_the_client_reads_nothing(nodes, name):
    watcher = enter(nodes[0], name).subscribe(name, 1)
    for number in range(10):
        burst = mqtt.connect(f"{name}-{number}", clean=False, will=mqtt.Will(name, b"will", 1))
        for qos, payload in [(1, b"a"), (2, b"b")]:
            burst += mqtt.subscribe(f"other/{name}", 1, 9) + mqtt.publish(name, payload, qos, qos)
        mqtt.Raw(nodes[1]).send(burst + mqtt.publish(name, b"c", 1, 3)).close()
        assert [take(watcher).payload for _ in range(4)] == [b"a", b"b", b"c", b"will"]


@pytest.mark.parametrize(("qos", "mark_qos", "durable"), [(0, 0, False), (1, 0, False), (0, 1, True), (2, 0, True)])
def test_a_mark_comes_behind_all_retained_messages(nodes, name, qos, mark_qos, durable):
    topics = sorted(f"{name}/{number}" for number in range(12))
    retain(nodes[1], topics[:6], b"cached", 2)
    retain(nodes[1], topics[6:], b"on disk" * 1000, 2)
    for number in range(13):
        client = enter(nodes[0], f"{name}-{number}", durable=durable)
        # The second time the subscriptions exist.
        for _ in range(2):
            found = snapshot(client, f"{name}/+", f"mark/{name}/{number}", qos, mark_qos)
            assert sorted((one.topic, one.retain) for one in found) == [(topic, True) for topic in topics]
        client.close()


def test_retained_only_prints_all_beside_a_live_topic(nodes, name):
    retain(nodes[1], [f"{name}/{number}" for number in range(900)], b"kept")
    live = ["mosquitto_pub", "-p", str(nodes[1].port), "-t", f"{name}/live", "-m", "live"]
    with subprocess.Popen([*live, "--repeat", "1000000", "--repeat-delay", "0.001"]) as publisher:
        try:
            for _ in range(5):
                command = ["mosquitto_sub", "-p", str(nodes[0].port), "-t", f"{name}/#", "--retained-only"]
                assert subprocess.check_output(command, timeout=60) == b"kept\n" * 900
        finally:
            publisher.kill()


@pytest.mark.usefixtures("holdfast_only")
def test_live_messages_go_on_while_a_partition_does_not_answer(tmp_path):
    cluster = Cluster(tmp_path)
    for one in cluster.nodes:
        one.config = "partitions = 6\nsession_groups = 1\nreplicas = 1\n"
    with started(cluster):
        cluster.wait_for_preferred_leaders()
        views = {one: call(one, "GET", "cluster")[1] for one in cluster.nodes}
        node = next(one for one, view in views.items() if view["node_id"] == view["session_groups"][0]["leader"])
        silent = next(one for one in cluster.nodes if one is not node)
        topics = {f"a/{number}" for number in range(300)}
        retain(node, topics, bytes(20_000))
        client = mqtt.Raw(node, 5).send(mqtt.connect("patient", 5, props=b"\x21\0\1"))
        client.socket.settimeout(60)
        client.expect(mqtt.CONNACK)
        client.subscribe("a/#", 1)
        silent.process.send_signal(signal.SIGSTOP)
        try:
            client.send(b"".join(mqtt.publish(f"a/live/{number}", b"", version=5) for number in range(60)))
            while (one := take(client)).retain:
                topics.remove(one.topic)
            assert topics
        finally:
            silent.process.send_signal(signal.SIGCONT)
        while topics:
            if (one := take(client)).retain:
                topics.remove(one.topic)
