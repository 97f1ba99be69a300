"""Retained messages come whole and first, and what a client sent before its end counts. On one, three and five nodes."""

import signal
import subprocess

import pytest
import raw as mqtt
from access_api import enter, metric
from broker import Broker, call, until
from integration_api import running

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


def test_hundreds_of_filters_get_their_messages_in_the_order_of_the_filters(nodes, name):
    # Nothing, one small message, one large message, and more than a prefetched page has.
    retain(nodes[1], [f"{name}/{number}/a" for number in range(0, 300, 3)], b"small")
    retain(nodes[1], [f"{name}/{number}/a" for number in range(1, 300, 30)], bytes(9000))
    retain(nodes[1], [f"{name}/200/{number}" for number in range(100)], b"many")
    filters = b"".join(mqtt.string(f"{name}/{number}/{'a' if number % 2 else '#'}") + b"\0" for number in range(300))
    client = enter(nodes[0], name).send(mqtt.packet(0x82, b"\0\7\0" + filters))
    found = snapshot(client, f"nothing/{name}", f"mark/{name}")
    expected = sorted([*range(0, 300, 3), *range(1, 300, 30), *[200] * 100])
    assert [int(one.topic.split("/")[-2]) for one in found] == expected
    assert len({one.topic for one in found}) == len(expected)


@pytest.mark.usefixtures("holdfast_only")
def test_a_rate_limit_slows_a_replay_and_keeps_it_first(tmp_path):
    with running(tmp_path, 'limits.client.messages_out = "20/s"') as node:
        retain(node, [f"a/{number}" for number in range(60)], b"kept")
        assert len(snapshot(enter(node, "limited"), "a/#", "mark", mark_qos=1)) == 60


@pytest.mark.usefixtures("holdfast_only")
def test_stored_messages_that_waited_for_a_replay_are_not_dropped_at_qos_0(tmp_path):
    with running(tmp_path, 'mqtt.outgoing_bytes_max = "64KiB"') as node:
        retain(node, ["a/1", "a/2", "a/3"], b"kept")
        client = mqtt.Raw(node, 5).send(mqtt.connect("slow", 5, props=b"\x21\0\1"))
        client.expect(mqtt.CONNACK)
        client.subscribe("live", 0).subscribe("a/#", 1)
        retain(node, ["live"] * 200, bytes(10_000))
        assert [take(client).retain for _ in range(203)] == [True] * 3 + [False] * 200


@pytest.mark.parametrize("qos", [0, 1])
def test_a_subscribe_sees_what_its_client_has_just_retained_or_deleted(nodes, name, qos):
    for payload in [b"1", b"2", b""] * 5:
        client = enter(nodes[0], name).send(mqtt.publish(name, payload, qos, 9, retain=True, version=5))
        found = snapshot(client, name, f"mark/{name}")
        assert [(one.retain, one.payload) for one in found] == ([(True, payload)] if payload else [])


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
@pytest.mark.parametrize(("count", "size"), [(3000, 1), (200, 5000)])
def test_topics_that_are_overwritten_during_a_subscribe_come_once_as_retained_and_then_live(nodes, name, count, size):
    topics = sorted(f"{name}/{number}" for number in range(count))
    retain(nodes[1], topics, b"0" * size)
    # With a Receive Maximum of 10 the replay stands still until the client reads.
    client = mqtt.Raw(nodes[0], 5).send(mqtt.connect(name, 5, props=b"\x21\0\x0a"))
    client.expect(mqtt.CONNACK)
    client.subscribe(f"{name}/#", 1)
    for value in (b"1", b"2"):
        retain(nodes[1], topics[::10], value * size)
    first = [take(client) for _ in topics]
    assert sorted((one.topic, one.retain, one.payload) for one in first) == [(one, True, b"0" * size) for one in topics]
    live = sorted((take(client) for _ in topics[::10] * 2), key=lambda one: one.topic)
    assert [(one.retain, one.payload[:1]) for one in live] == [(False, b"1"), (False, b"2")] * (count // 10)


@pytest.mark.usefixtures("holdfast_only")
def test_a_backlog_comes_before_the_retained_value_that_is_newer(nodes, name):
    enter(nodes[0], name, durable=True).subscribe(name, 0x21).send(GOODBYE).end()
    publisher = enter(nodes[1], "")
    for number in range(50):
        publisher.publish(name, b"%d" % number, retain=True)
    client = mqtt.Raw(nodes[0], 5).send(mqtt.connect(name, 5, False, props=b"\x21\0\1"))
    found = snapshot(client, name, f"mark/{name}", 1)
    assert [(int(one.payload), one.retain) for one in found] == [(one, False) for one in range(50)] + [(49, True)]


@pytest.mark.usefixtures("holdfast_only")
def test_qos_0_waits_for_a_slow_replay_up_to_the_limit_of_the_output(tmp_path):
    node = Broker(tmp_path, config='mqtt.outgoing_bytes_max = "64KiB"')
    node.start()
    try:
        retain(node, ["a/1", "a/2", "a/3"], b"kept")
        client = mqtt.Raw(node, 5).send(mqtt.connect("slow", 5, props=b"\x21\0\1"))
        client.expect(mqtt.CONNACK)
        client.subscribe("a/#", 1).send(mqtt.publish("a/live", bytes(10_000), version=5) * 10)
        until(lambda: metric(node, 'holdfast_messages_dropped_total{reason="outgoing_full"}') == 3)
        assert [take(client).retain for _ in range(10)] == [True] * 3 + [False] * 7
    finally:
        node.stop()


@pytest.mark.usefixtures("holdfast_only")
def test_live_messages_go_on_while_a_partition_does_not_answer(tmp_path):
    cluster = Cluster(tmp_path)
    for one in cluster.nodes:
        one.config = "partitions = 6\nsession_groups = 1\nreplicas = 1\n"
    cluster.start()
    try:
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
    finally:
        cluster.stop()
