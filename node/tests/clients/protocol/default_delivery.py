"""What subscribers get with default settings, where MQTT leaves a choice. On one node and on three."""

import contextlib
import itertools
import time

import pytest
import raw as mqtt
from broker import call, until
from integration_api import running
from retained_order import GOODBYE, take

from cluster import Cluster, wait_for_preferred_leaders

pytestmark = [pytest.mark.timeout(240), pytest.mark.usefixtures("holdfast_only")]
IDENTIFIER, AS_PUBLISHED = 0x0B, 8


@pytest.fixture(scope="module", params=[1, 3])
def nodes(request, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        folder = tmp_path_factory.mktemp("defaults")
        if request.param == 1:
            yield [stack.enter_context(running(folder, ""))]
            return
        cluster = Cluster(folder)
        for node in cluster.nodes:
            node.config = "partitions = 4\nsession_groups = 2\n"
        stack.callback(cluster.stop)
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes


def test_a_client_that_announces_topic_aliases_gets_whole_topics(nodes, speak, name):
    topic = f"{name}/{'long' * 20}"
    device = speak(broker=nodes[0], props=b"\x22\0\x05").subscribe(topic, 1)
    writer = speak(broker=nodes[-1])
    for qos in (1, 1, 0):
        writer.publish(topic, b"x", qos)
        message = take(device)
        assert (message.topic, message.properties) == (topic, [])


def test_a_message_with_an_expiry_of_0_is_kept(nodes, speak, name):
    never = b"\x02\0\0\0\0"
    speak(5, name, nodes[0], clean=False).subscribe(f"{name}/+", 1).send(GOODBYE).end()
    witness = speak(broker=nodes[0]).subscribe(f"{name}/+", 1)
    speak(broker=nodes[-1]).publish(f"{name}/command", b"on", retain=True, props=never)
    speak(broker=nodes[-1], will=mqtt.Will(f"{name}/will", b"off", 1, True, never)).close()
    message = {"topic": f"{name}/api", "payload": "on", "retain": True, "expiry_seconds": 0}
    assert call(nodes[-1], "POST", "publish", message)[0] == 204

    def expect_all(reader):
        found = sorted((one.topic, one.properties) for one in [take(reader) for _ in range(3)])
        assert found == [(f"{name}/{level}", []) for level in ("api", "command", "will")]

    expect_all(witness)
    time.sleep(1.1)  # the shortest interval is a second of real time
    expect_all(speak(5, name, nodes[-1], clean=False))
    expect_all(speak(broker=nodes[0]).subscribe(f"{name}/+", 1))


def leave(node, client, client_id):
    client.send(GOODBYE).end()
    until(lambda: call(node, "GET", f"clients/{client_id}")[1]["state"] == "disconnected")


def waiting(node, client_id):
    return call(node, "GET", f"clients/{client_id}/rates")[1]["waiting"]


def trace(node, client_id, topic):
    return call(node, "GET", f"clients/{client_id}/trace?topic={topic}")[1]["sentence"]


def test_a_relay_that_subscribes_at_qos_0_does_not_act_out_what_it_has_missed(nodes, speak, name):
    leave(nodes[0], speak(4, name, nodes[0], clean=False).subscribe(name, 0), name)
    switch = speak(broker=nodes[-1])
    for state in (b"on", b"off", b"on", b"off"):
        switch.publish(name, state, retain=True)
    assert call(nodes[0], "GET", f"clients/{name}")[1]["backlog"] == waiting(nodes[0], name) == 0
    assert "was not kept while the client was offline" in trace(nodes[0], name, name)

    relay = speak(4, name, nodes[-1], clean=False).subscribe(name, 0)
    state = take(relay)
    assert (state.payload, state.retain) == (b"off", True)
    assert "gets the topic with QoS 0" in trace(nodes[0], name, name)
    switch.publish(name, b"live")
    assert take(relay).payload == b"live"


@pytest.mark.parametrize("retain", [False, True])
def test_an_absent_subscriber_gets_neither_a_will_nor_a_birth_of_qos_0(nodes, speak, name, retain):
    status = f"{name}/status"
    leave(nodes[0], speak(5, name, nodes[0], clean=False).subscribe(status, 2), name)
    witness = speak(broker=nodes[-1]).subscribe(status, 2)
    speak(broker=nodes[-1], will=mqtt.Will(status, b"offline", 0, retain)).close()
    assert take(witness).payload == b"offline"
    assert "was not kept while the client was offline" in trace(nodes[0], name, status)
    assistant = speak(broker=nodes[-1]).publish(status, b"online", 0, retain=retain)
    assert take(witness).payload == b"online"
    assistant.publish(status, b"owed", 1)
    until(lambda: call(nodes[0], "GET", f"clients/{name}")[1]["backlog"] >= 2 + retain)
    assert until(lambda: waiting(nodes[0], name)) == 1
    assert "waits for" in trace(nodes[0], name, status)
    assert take(speak(5, name, nodes[-1], clean=False)).payload == b"owed"


def window(count):
    return mqtt.HOUR + b"\x21" + count.to_bytes(2, "big")


def subscribe_each(client, *subscriptions):
    """Each one is a filter, its options and its identifier, or 0."""
    for topic, options, number in subscriptions:
        client.subscribe(topic, options, props=bytes([IDENTIFIER, number]) if number else b"")
    return client


def identifiers(message):
    return [value for kind, value in message.properties if kind == IDENTIFIER]


@pytest.mark.parametrize("size", [1, 40_000])
@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("room", [1, 100])
def test_mqtt_3_3_4_5_each_identifier_gets_its_own_copy_with_its_own_options(nodes, speak, name, room, clean, size):
    topic = f"{name}/7/speed"
    reader = speak(5, name, nodes[0], props=window(room)[len(mqtt.HOUR) if clean else 0:])
    subscribe_each(reader, (topic, 2, 1), (f"{name}/#", 1 | AS_PUBLISHED, 2), (f"{name}/7/#", 0, 3), (f"{name}/+/speed", 0, 2),
                   (f"{name}/+/+", 0, 0), (f"{name}/7/+", 2, 0))
    writer = speak(broker=nodes[-1])
    published = [(2, False), (1, True), (2, False), (0, True), (0, False)]
    for number, (qos, retain) in enumerate(published):
        writer.publish(topic, bytes([number]) * size, qos, retain=retain)
    for number, (qos, retain) in enumerate(published):
        copies = [take(reader) for _ in range(4)]
        assert {(one.payload, one.dup) for one in copies} == {(bytes([number]) * size, False)}
        assert sorted((identifiers(one), one.qos, one.retain) for one in copies) == [
            ([], qos, False), ([1], qos, False), ([2], min(qos, 1), retain), ([3], 0, False)]
    writer.publish(name, b"end")
    assert take(reader).payload == b"end"


def test_a_backlog_has_a_copy_for_each_identifier_above_qos_0(nodes, speak, name):
    reader = speak(5, name, nodes[0], clean=False)
    leave(nodes[0], subscribe_each(reader, (f"{name}/a", 2, 1), (f"{name}/#", 1, 2), (f"{name}/+", 0, 3)), name)
    writer = speak(broker=nodes[-1])
    for number in range(10):
        writer.publish(f"{name}/a", bytes([number]), 2)
    writer.publish(name, b"end")
    reader = speak(5, name, nodes[-1], clean=False, props=window(3))
    found = [take(reader) for _ in range(20)]
    assert [(one.payload[0], identifiers(one), one.qos) for one in found] == [
        (number, [identifier], qos) for number in range(10) for identifier, qos in ((2, 1), (1, 2))]
    assert take(reader).payload == b"end"


@pytest.mark.parametrize("qos", [1, 2])
def test_copies_keep_to_the_receive_maximum_and_are_sent_again_as_they_were(nodes, speak, name, qos):
    reader = speak(5, name, nodes[0], clean=False, props=window(2))
    subscribe_each(reader, (f"{name}/a", qos | AS_PUBLISHED, 1), (f"{name}/#", qos, 0), (f"{name}/+", qos | AS_PUBLISHED, 2))
    speak(broker=nodes[-1]).publish(f"{name}/a", b"x", 2, retain=True)
    sent = [reader.message() for _ in range(2)]
    assert [(identifiers(one), one.retain) for one in sent] == [([], False), ([1], True)]
    leave(nodes[0], reader.nothing(), name)

    reader = speak(5, name, nodes[-1], clean=False, props=window(2))
    assert [take(reader) for _ in range(2)] == [one._replace(dup=True) for one in sent]
    last = take(reader)
    assert (identifiers(last), last.retain, last.dup) == ([2], True, False)


def test_mqtt_3_3_4_4_very_many_identifiers_share_one_copy(nodes, speak, name):
    filters = [f"{name}/" + "/".join(levels) for levels in itertools.product("a+", repeat=6)][:33]
    reader = subscribe_each(speak(broker=nodes[0]), *((text, 1, number) for number, text in enumerate(filters[:-1], 1)))
    writer = speak(broker=nodes[-1]).publish(filters[0], b"x")
    assert [identifiers(take(reader)) for _ in range(32)] == [[number] for number in range(1, 33)]
    subscribe_each(reader, (filters[-1], 1, 33))
    writer.publish(filters[0], b"x")
    assert sorted(identifiers(take(reader))) == list(range(1, 34))


def test_a_session_that_is_resumed_with_mqtt_3_gets_one_copy(nodes, speak, name):
    leave(nodes[0], subscribe_each(speak(5, name, nodes[0], clean=False), (name, 1, 1), (f"{name}/#", 1, 2)), name)
    speak(broker=nodes[-1]).publish(name, b"first").publish(name, b"second")
    reader = speak(4, name, nodes[-1], clean=False)
    assert [take(reader).payload for _ in range(2)] == [b"first", b"second"]


def receive_exactly_once(client, unreleased, received, count):
    """Receives at QoS 2 until there are `count` messages. The last one gets no PUBREC. MQTT 5.0, 4.3.3."""
    while True:
        kind, flags, body = client.receive()
        if kind == mqtt.PUBREL:
            unreleased.discard(packet_id := int.from_bytes(body[:2], "big"))
            client.acknowledge(mqtt.PUBCOMP, packet_id)
            continue
        message = mqtt.message(flags, body, 5)
        if message.packet_id not in unreleased:
            unreleased.add(message.packet_id)
            received.append((message.payload[0], *identifiers(message)))
        if len(received) == count:
            return
        client.acknowledge(mqtt.PUBREC, message.packet_id)


def test_each_copy_at_qos_2_arrives_once_although_its_node_is_killed(nodes, speak, name):
    """It is the last test, because leaders move."""
    reader = speak(5, name, nodes[0], clean=False, props=window(2))
    subscribe_each(reader, (f"{name}/a", 2, 1), (f"{name}/#", 2, 2), (f"{name}/+", 2, 3))
    writer = speak(broker=nodes[-1])
    for number in range(5):
        writer.publish(f"{name}/a", bytes([number]), 2)
    writer.publish(name, b"\xff", 2)
    unreleased, received = set(), []
    # The node fails between the copies of the second message.
    receive_exactly_once(reader, unreleased, received, 4)
    nodes[0].restart()
    wait_for_preferred_leaders(nodes)
    receive_exactly_once(speak(5, name, nodes[-1], clean=False, props=window(2)), unreleased, received, 16)
    assert received == [*itertools.product(range(5), (1, 2, 3)), (255, 2)]
