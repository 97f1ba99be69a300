"""Subscribers, shared subscriptions and integrations get one connection's messages in order, across topics and QoS."""

import collections
import random
import select
import socket

import pytest
import raw as mqtt
from access_api import enter, metric
from http_target import HttpTarget
from integration_api import Integration
from ordered_traffic import (
    FULL_SIZE,
    TOPICS,
    WAIT_SECONDS,
    Device,
    assert_in_order,
    burst_together,
    devices_on,
    ordered_load,
    prompt,
    running_nodes,
    timeouts,
    total,
    view,
)
from retained_order import GOODBYE, take

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(600 if FULL_SIZE else 120)]
REPEATS, BURSTS = (100, 20) if FULL_SIZE else (10, 1)
CLUSTERS = ["1", "3", "3-without-replicas", *(["5", "5-without-replicas"] if FULL_SIZE else [])]
RECEIVE_MAXIMUM_1 = b"\x21\0\1"


@pytest.fixture(scope="module", params=CLUSTERS)
def nodes(request, tmp_path_factory, shared):
    if shared.is_mosquitto:
        pytest.skip("mosquitto has other settings")
    with running_nodes(tmp_path_factory.mktemp("order"), int(request.param[0]), "without" in request.param) as started:
        yield started


@pytest.fixture
def subscriber(nodes, name):
    """A subscriber of all topics of the test. No wait for an earlier message may time out at its node."""
    before = timeouts(nodes[0])
    client = prompt(enter(nodes[0], name)).subscribe(f"{name}/#", 2)
    yield client
    client.close()
    assert timeouts(nodes[0]) == before


def one_write(topics, levels, retain=False):
    pairs = enumerate(zip(topics, levels, strict=True), 1)
    return b"".join(mqtt.publish(topic, b"x", qos, number, version=5, retain=retain) for number, (topic, qos) in pairs)


@pytest.mark.parametrize("levels", ["000000", "111000", "012101"])
def test_births_come_before_the_data_of_the_same_write(nodes, name, subscriber, levels):
    for edge in range(REPEATS):
        kinds = ["NBIRTH/{}", "DBIRTH/{}/pump", "DBIRTH/{}/fan", "DDATA/{}/pump", "NDATA/{}", "DDATA/{}/fan"]
        topics = [f"{name}/{kind.format(edge)}" for kind in kinds]
        client = enter(nodes[edge % len(nodes)], "").send(one_write(topics, map(int, levels)))
        assert [take(subscriber).topic for _ in topics] == topics
        client.close()


def test_a_mark_follows_the_messages_behind_a_subscribe_of_the_same_write(nodes, name):
    for turn in range(REPEATS):
        topics = [f"{name}/{turn}/{last}" for last in (*range(5), "mark")]
        client = prompt(enter(nodes[turn % len(nodes)], ""))
        client.send(mqtt.subscribe(f"{name}/{turn}/#", 1, 99, 5) + one_write(topics, [1, 1, 1, 1, 1, turn % 2]))
        assert [take(client).topic for _ in topics] == topics
        client.close()


@pytest.mark.parametrize("qos", [1, 2])
def test_qos_0_follows_retained_qos_0_of_its_topic_for_a_new_and_slow_subscriber(nodes, name, qos):
    publisher = prompt(enter(nodes[-1], ""))
    publisher.publish(f"{name}/kept/a", b"x", retain=True).publish(f"{name}/kept/b", b"x", retain=True)
    client = prompt(mqtt.Raw(nodes[0], 5)).send(mqtt.connect(name, 5, props=RECEIVE_MAXIMUM_1))
    client.expect(mqtt.CONNACK)
    client.subscribe(f"{name}/#", qos)
    # The subscriber acknowledges nothing yet, so its retained messages and then the stored ones wait.
    payloads = [b"%d" % number for number in range(9)]
    for number, payload in enumerate(payloads):
        publisher.publish(f"{name}/t", payload, 1 if number % 4 == 0 else 0, retain=number % 2 == 1)
    assert [take(client).payload for _ in range(11)] == [b"x", b"x", *payloads]
    client.close()


def mixed_write(topics, forms, count):
    """Numbered messages that take the topics and the forms in turn: a QoS, or "r" for QoS 0 with RETAIN."""
    packets = []
    for number in range(count):
        topic, form = topics[number % len(topics)], forms[number % len(forms)]
        qos = 0 if form == "r" else int(form)
        packets.append(mqtt.publish(topic, b"%d" % number, qos, number + 1, version=5, retain=form == "r"))
    return b"".join(packets)


@pytest.mark.parametrize(("forms", "topic_count"), [("r0", 1), ("r0", 7), ("r010", 7), ("2r0", 7)])
def test_a_mix_of_retained_and_plain_qos_0_shares_its_syncs(nodes, name, subscriber, forms, topic_count):
    publisher, count = enter(nodes[-1], f"{name}-mixer", durable=True), 1200
    before = metric(nodes[-1], "holdfast_fsync_seconds_count")
    publisher.send(mixed_write([f"{name}/{number}" for number in range(topic_count)], forms, count))
    assert [int(take(subscriber).payload) for _ in range(count)] == list(range(count))
    # With a commit for each change they would be 300 or more.
    assert metric(nodes[-1], "holdfast_fsync_seconds_count") - before < 100
    publisher.close()


@pytest.mark.parametrize("share", ["topics", "clients", "any"])
def test_a_share_gets_the_retained_and_plain_qos_0_of_a_topic_in_order(nodes, name, share):
    if share == "any" and len(nodes) > 1:
        pytest.skip("without a key, stored and routed messages take different lanes to the node of a member")
    member = prompt(enter(nodes[0], name)).subscribe(f"$share/{share}/{name}/#", 0)
    topics, count = [f"{name}/{number}" for number in range(5)], 121
    for node in nodes:
        publisher = enter(node, "").send(mixed_write(topics, "r00", count))
        messages = [take(member) for _ in range(count)]
        for first, topic in enumerate(topics):
            numbers = [int(message.payload) for message in messages if message.topic == topic]
            assert numbers == list(range(first, count, len(topics)))
        publisher.close()
    member.close()


def test_a_share_by_topic_keeps_the_order_of_small_retained_and_large_plain_messages(nodes, name):
    member = prompt(enter(nodes[0], name)).subscribe(f"$share/topics/{name}", 0)
    payloads = [b"%d" % number + b" " * 6000 * (number % 2) for number in range(200)]
    packets = [mqtt.publish(name, payload, 0, version=5, retain=len(payload) < 6000) for payload in payloads]
    for node in nodes:
        publisher = enter(node, "").send(b"".join(packets))
        assert [int(take(member).payload) for _ in payloads] == list(range(len(payloads)))
        publisher.close()
    member.close()


def test_the_state_follows_retained_config_when_disconnect_is_in_the_same_write(nodes, name, subscriber):
    for turn in range(REPEATS):
        config, state = [f"{name}/{turn}/config/{part}" for part in range(4)], [f"{name}/{turn}/state"]
        client = enter(nodes[turn % len(nodes)], "")
        client.send(one_write(config, [turn % 2] * 4, retain=True) + one_write(state, [0]) + GOODBYE)
        assert [take(subscriber).topic for _ in config + state] == config + state
        client.close()


@pytest.mark.parametrize("will_qos", [0, 1])
def test_the_will_follows_a_burst(nodes, name, subscriber, will_qos):
    for label in range(REPEATS):
        will = mqtt.Will(f"{name}/will/{label}", b"gone", will_qos)
        device = Device(nodes[label % len(nodes)], name, label, will=will).burst(24, [(0,), (1, 0, 2)][label % 2])
        device.client.socket.shutdown(socket.SHUT_WR)
        *burst, last = (take(subscriber).payload for _ in range(device.sent + 1))
        assert last == b"gone"
        assert_in_order(burst, [device])
        device.client.close()


def test_publishers_on_all_nodes_are_each_in_order(nodes, name, subscriber):
    devices, payloads = devices_on(nodes, name), []
    for levels in [(1,), (0,), (2,), (1, 0, 2, 0, 1)] * BURSTS:
        burst_together(devices, 40, levels)
        payloads += [take(subscriber).payload for _ in range(40 * len(devices))]
    assert_in_order(payloads, devices)


class SlowSubscriber:
    """A durable session with Receive Maximum 1. It keeps its side of QoS 2 over all connections."""

    def __init__(self, client_id):
        self.client_id, self.client = client_id, None
        self.unreleased, self.payloads = set(), []

    def connect(self, node):
        self.client = prompt(mqtt.Raw(node, 5))
        self.client.send(mqtt.connect(self.client_id, 5, False, 0, mqtt.HOUR + RECEIVE_MAXIMUM_1))
        assert self.client.expect(mqtt.CONNACK)[1] == 0
        return self.client

    def receive_until(self, count):
        """Receives until it has so many different messages, and leaves without acknowledging the last one."""
        while len(set(self.payloads)) < count:
            kind, flags, body = self.client.receive()
            if kind == mqtt.PUBREL:
                packet_id = int.from_bytes(body[:2], "big")
                self.unreleased.discard(packet_id)
                self.client.acknowledge(mqtt.PUBCOMP, packet_id)
                continue
            message = mqtt.message(flags, body, 5)
            if message.qos == 2 and message.packet_id not in self.unreleased:
                self.unreleased.add(message.packet_id)
                self.payloads.append(message.payload)
            elif message.qos == 1 and message.payload not in self.payloads:
                self.payloads.append(message.payload)
            if len(set(self.payloads)) < count:
                self.client.acknowledge(mqtt.PUBACK if message.qos == 1 else mqtt.PUBREC, message.packet_id)
        self.client.close()


def test_a_backlog_is_in_order_with_receive_maximum_1_and_reconnects_and_qos_2_comes_once(nodes, name):
    session, devices, chance = SlowSubscriber(name), devices_on(nodes, name), random.Random(1)
    session.connect(nodes[0]).subscribe(f"{name}/#", 2).send(GOODBYE).end()
    for _ in range(BURSTS):
        burst_together(devices, 24, (1, 2, 1))
    live_bursts = 3 * BURSTS
    while (count := len(set(session.payloads))) < total(devices):
        session.connect(chance.choice(nodes))
        if live_bursts:
            live_bursts -= 1
            burst_together(devices, 4, (1, 2, 1))
        session.receive_until(min(total(devices), count + chance.randint(1, 25)))
    assert_in_order(session.payloads, devices)


def test_a_backlog_of_many_pages_is_in_order_while_its_session_subscribes_to_more(nodes, name):
    """Its 58 MB exceed the tails of a worker, so the session reads the log."""
    session, devices, payloads = SlowSubscriber(name), devices_on(nodes[:3], f"{name}/old"), []
    session.connect(nodes[0]).subscribe(f"{name}/old/#", 1).send(GOODBYE).end()
    for _ in range(25):
        burst_together(devices, 24, size=32_000)
    client = session.connect(nodes[-1])
    for label in range(3, 6):
        payloads += [take(client).payload for _ in range(150)]
        # While this one is not acknowledged, the SUBACK is the next packet.
        held = client.message()
        client.subscribe(f"{name}/{label}/#", 1)
        devices.append(Device(nodes[0], f"{name}/{label}", label))
        burst_together(devices, 16)
        client.acknowledge(mqtt.PUBACK, held.packet_id)
        payloads.append(held.payload)
    payloads += [take(client).payload for _ in range(total(devices) - len(payloads))]
    assert_in_order(payloads, devices)
    client.close()


class Pool:
    """Members of a shared subscription that hold their messages. `key` maps label and number of a message to its key."""

    def __init__(self, topic_filter, key):
        self.filter, self.key = topic_filter, key
        self.held = {}
        self.first_deliveries, self.acknowledged = {}, set()

    def join(self, node):
        member = prompt(enter(node, "")).send(mqtt.subscribe(self.filter, 1, version=5))
        self.held[member] = []
        while self.receive(member) != mqtt.SUBACK:
            pass

    def kill_busiest(self):
        member = max(self.held, key=lambda member: len(self.held[member]))
        assert self.held.pop(member)
        member.close()

    def receive(self, member):
        kind, flags, body = member.receive()
        if kind == mqtt.PUBLISH:
            message = mqtt.message(flags, body, 5)
            numbers = tuple(map(int, message.payload.split()))
            elsewhere = {self.key(*one) for other, held in self.held.items() if other != member for one, _ in held}
            assert self.key(*numbers) not in elsewhere, "a key is unacknowledged at two members"
            self.held[member].append((numbers, message.packet_id))
            self.first_deliveries.setdefault(numbers, member)
        return kind

    def read(self, seconds=WAIT_SECONDS):
        """Waits for a message, and takes all that have arrived. Returns whether there were any."""
        members, found = {member.socket: member for member in self.held}, False
        while ready := select.select(members, [], [], 0 if found else seconds)[0]:
            found = True
            for one in ready:
                self.receive(members[one])
        return found

    def acknowledge_until(self, count):
        while True:
            for member, held in self.held.items():
                for numbers, packet_id in held:
                    member.acknowledge(mqtt.PUBACK, packet_id)
                    self.acknowledged.add(numbers)
                held.clear()
            if len(self.acknowledged) == count:
                return
            assert self.read(), f"{len(self.acknowledged)} of {count} messages"


@pytest.mark.parametrize("share", ["topics", "clients", "workers"])
def test_keys_stay_in_order_while_members_join_and_die(nodes, name, share):
    pool = Pool(f"$share/{share}/{name}/#", lambda label, number: number % TOPICS if share == "topics" else label)
    devices = devices_on(nodes, name, 6)
    pool.join(nodes[0])
    pool.join(nodes[-1])
    for turn in range(3 * BURSTS):
        burst_together(devices, 9)
        assert pool.read()
        pool.join(nodes[turn % len(nodes)])
        burst_together(devices, 9)
        pool.read(0)
        pool.kill_busiest()
        burst_together(devices, 9)
        pool.acknowledge_until(total(devices))
    sequences = collections.defaultdict(list)
    for label, number in pool.first_deliveries:
        sequences[label, pool.key(label, number)].append(number)
    assert sequences == {key: sorted(numbers) for key, numbers in sequences.items()}


@pytest.mark.parametrize("share", ["topics", "clients", "workers"])
def test_a_new_member_takes_keys_unless_the_strategy_is_sticky(nodes, name, share):
    pool = Pool(f"$share/{share}/{name}/#", lambda label, _: label)
    devices = [Device(nodes[0], f"{name}/{label}", label) for label in range(16)]
    for joining in (1, 3):
        for _ in range(joining):
            pool.join(nodes[-1])
        burst_together(devices, 1)
        pool.acknowledge_until(total(devices))
    # Three new members leave all 16 keys with the first one in one of 4 ** 16 cases.
    assert (len(set(pool.first_deliveries.values())) == 1) == (share == "workers")


@pytest.mark.parametrize("source", ["live", "backlog"])
def test_an_http_target_gets_each_client_in_order_across_partitions(nodes, name, source):
    with HttpTarget() as target:
        out = Integration(nodes[0], name).to_http(target, topics=[f"{name}/#"], order_by="client")
        devices = devices_on(nodes, name)
        burst_together(devices, 1)
        target.wait_messages(total(devices))
        if source == "backlog":
            out.post("pause")
            out.wait_state("paused")
        for _ in range(BURSTS):
            burst_together(devices, 40, (1, 1, 2))
        if source == "backlog":
            out.post("resume")

        def first_deliveries():
            return dict.fromkeys(message["payload"] for message in target.messages())

        target.wait(lambda: len(first_deliveries()) == total(devices))
        out.call("DELETE")
        assert_in_order(first_deliveries(), devices)


# Leaders move after this test, which may drop QoS 0, so it is the last one on its nodes.
def test_the_death_of_a_leader_on_a_third_node_inverts_nothing(nodes, name):
    if len(nodes) == 1:
        pytest.skip("it needs three nodes")
    cluster = view(nodes[1])
    assert cluster["node_id"] in [partition["leader"] for partition in cluster["partitions"]]
    with ordered_load(nodes[-1], nodes[0], name):
        nodes[1].kill()


def test_a_young_backlog_that_is_larger_than_the_memory_of_a_reader_keeps_its_order(tmp_path):
    with running_nodes(tmp_path, 1) as [node]:
        enter(node, "away", durable=True).subscribe("large/#", 1).send(GOODBYE).close()
        devices = devices_on([node], "large")
        for _ in range(50):
            burst_together(devices, 800)
        returned = prompt(enter(node, "away", durable=True))
        assert_in_order([take(returned).payload for _ in range(total(devices))], devices)
        assert timeouts(node) == 0
