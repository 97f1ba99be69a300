"""What a PUBLISH carries and when it is sent, whichever way it takes to its session. On one node and on three."""

import contextlib
import time

import pytest
import raw as mqtt
from broker import call, until
from integration_api import running
from retained_order import GOODBYE, retain, take

from cluster import Cluster

pytestmark = [pytest.mark.timeout(240), pytest.mark.usefixtures("holdfast_only")]
SETTINGS = "mqtt.queue_qos0_subscriptions = true\nmqtt.shared_inflight_max = 600\nmqtt.topic_alias_out_max = 32\n"
ALIAS, IDENTIFIER = 0x23, 0x0B
NO_LOCAL, AS_PUBLISHED = 4, 8


@pytest.fixture(scope="module", params=[1, 3])
def nodes(request, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        folder = tmp_path_factory.mktemp("sending")
        if request.param == 1:
            yield [stack.enter_context(running(folder, SETTINGS))]
            return
        cluster = Cluster(folder)
        for node in cluster.nodes:
            node.config = "partitions = 4\nsession_groups = 2\n" + SETTINGS
        stack.callback(cluster.stop)
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes


def values(message, kind):
    return [value for found, value in message.properties if found == kind]


def identifier(number):
    return bytes([IDENTIFIER, number])


def receive_maximum(count):
    return b"\x21" + count.to_bytes(2, "big")


def window(node, client_id):
    return call(node, "GET", f"clients/{client_id}")[1]["connection"]["inflight_window"]


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_an_alias_counts_once_it_is_written_and_is_left_out_where_it_does_not_fit(nodes, speak, name, qos):
    reader = speak(broker=nodes[0], clean=False, props=mqtt.HOUR + b"\x22\0\x0a\x27\0\0\1\0").subscribe(name, qos)
    exact = 256 - (len(mqtt.publish(name, bytes(200), qos, 1, version=5)) - 200)
    writer = speak(broker=nodes[0])
    for size in (300, exact, 5, exact + 1):
        writer.publish(name, bytes(size), qos)
    found = [take(reader) for _ in range(3)]
    assert [(one.topic, values(one, ALIAS), len(one.payload)) for one in found] == [
        (name, [], exact), (name, [1], 5), ("", [1], exact + 1)]


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_3_3_4_3_each_share_keeps_its_identifier_and_options_also_in_a_resend(nodes, speak, name, qos):
    reader = speak(5, name, nodes[0], clean=False).subscribe(name, qos, props=identifier(3))
    reader.subscribe(f"$share/a/{name}", qos | AS_PUBLISHED, props=identifier(7))
    reader.subscribe(f"$share/b/{name}", qos)
    speak(broker=nodes[-1]).publish(name, b"job", qos, retain=True)
    for dup in (False, True):
        found = [reader.message() for _ in range(3)]
        assert sorted((values(one, IDENTIFIER), one.retain, one.dup) for one in found) == [
            ([], False, dup), ([3], False, dup), ([7], True, dup)]
        reader = speak(5, name, nodes[-1], clean=False)


def test_a_member_of_two_shares_finishes_each_qos_2_message_in_both(nodes, speak, name):
    reader = speak(5, name, nodes[0], clean=False, props=mqtt.HOUR + receive_maximum(2))
    for number in (1, 2):
        reader.subscribe(f"$share/{number}/{name}", 2, props=identifier(number))
    writer = speak(broker=nodes[-1])
    for job in range(10):
        writer.publish(name, bytes([job]), 2)
    found = [take(reader) for _ in range(20)]
    assert sorted((one.payload[0], *values(one, IDENTIFIER)) for one in found) == [
        (job, number) for job in range(10) for number in (1, 2)]


def test_a_message_has_no_identifier_of_a_subscription_that_it_is_not_for(speak, name):
    speak().publish(name, b"kept", 2, retain=True)
    reader = speak(5, name, clean=False).subscribe(f"{name}/#", 2 | 0x20, props=identifier(1))
    assert values(reader.subscribe(name, 2, props=identifier(2)).message(), IDENTIFIER) == [2]
    speak().publish(f"{name}/live", b"before the third subscription")
    assert values(reader.message(), IDENTIFIER) == [1]
    reader.subscribe(f"{name}/live", 1, props=identifier(3))
    reader = speak(5, name, clean=False)
    assert [values(reader.message(), IDENTIFIER) for _ in range(2)] == [[2], [1]]


@pytest.mark.parametrize("qos", [0, 1])
def test_no_local_lends_nothing_to_an_overlapping_subscription(speak, name, qos):
    client = speak().subscribe(f"{name}/#", 1 | NO_LOCAL | AS_PUBLISHED, props=identifier(1))
    client.subscribe(name, 0, props=identifier(2)).send(mqtt.publish(name, b"own", qos, 1, version=5, retain=bool(qos)))
    found = take(client)
    assert (found.qos, found.retain, values(found, IDENTIFIER)) == (0, False, [2])


def test_a_subscription_at_qos_0_gets_what_it_missed_only_if_the_setting_is_on(nodes, shared, speak, name):
    for first, second, missed in [(nodes[0], nodes[-1], ["a", "state", "b"]), (shared, shared, ["b"])]:
        speak(4, name, first, clean=False).subscribe(f"{name}/+", 0).subscribe(f"{name}/b", 1).send(GOODBYE).end()
        writer = speak(broker=first)
        for _ in range(2):
            writer.publish(f"{name}/a", b"a").publish(f"{name}/b", b"state", 0, retain=True).publish(f"{name}/b", b"b")
            reader = speak(4, name, second, clean=False)
            assert [take(reader).payload.decode() for _ in missed] == missed
            writer.publish(f"{name}/a", b"live")
            assert take(reader).payload == b"live"
            reader.send(GOODBYE).end()


@pytest.mark.parametrize(("prefix", "size"), [("", 1000), ("$share/g/", 600)])
def test_a_stated_receive_maximum_is_the_window(nodes, speak, name, prefix, size):
    reader = speak(5, name, nodes[0], clean=False, props=mqtt.HOUR + receive_maximum(1000)).subscribe(prefix + name, 1)
    retain(nodes[-1], [name] * 2100, b"x")
    for _ in range(2):
        batch = [reader.message() for _ in range(size)]
        reader.nothing().send(b"".join(mqtt.acknowledge(mqtt.PUBACK, one.packet_id) for one in batch))


def test_a_setting_stands_in_for_the_receive_maximum_and_inflight_max_binds(tmp_path, speak):
    with running(tmp_path, "mqtt.inflight_default = 300\nmqtt.inflight_max = 400") as node:
        readers = [(speak(4, broker=node), 300), (speak(5, broker=node), 300),
                   (speak(5, broker=node, props=receive_maximum(7)), 7),
                   (speak(5, broker=node, props=receive_maximum(65535)), 400)]
        for reader, _ in readers:
            reader.subscribe("t", 1)
        retain(node, ["t"] * 500, b"x")
        for reader, size in readers:
            assert len({reader.message().packet_id for _ in range(size)}) == size
            reader.nothing()


@pytest.mark.parametrize("qos", [1, 2])
def test_the_window_of_a_slow_reader_shrinks_also_for_its_next_connection_and_recovers(shared, speak, name, qos):
    reader = speak(4, name, keep_alive=8).subscribe(name, qos)
    retain(shared, [name] * 100, b"x", qos)
    while window(shared, name) > 20:
        time.sleep(0.2)  # The work of the device.
        take(reader)
    reader = speak(4, name, keep_alive=60).subscribe(name, qos)
    assert window(shared, name) <= 20
    retain(shared, [name] * 400, b"x", qos)
    for _ in range(400):
        take(reader)
    until(lambda: window(shared, name) >= 100, seconds=8)


@pytest.mark.parametrize("qos", [1, 2])
def test_qos_0_passes_slow_retained_messages_and_replaces_that_of_its_topic(nodes, speak, name, qos):
    topics = {f"{name}/{number}" for number in range(600 if qos == 1 else 30)}
    retain(nodes[-1], topics, b"old", qos)
    reader = speak(5, name, nodes[0], clean=False, props=mqtt.HOUR + receive_maximum(1) + b"\x27\0\0\1\0")
    reader.subscribe(f"{name}/+", qos)
    first = reader.message()
    topics.remove(first.topic)
    commanded = max(topics)
    writer = speak(broker=nodes[-1]).publish(min(topics), b"stored")
    writer.publish(min(topics), b"too large" * 30, 0).publish(commanded, b"command", 0)
    assert reader.message().payload == b"command"
    reader.acknowledge(mqtt.PUBACK if qos == 1 else mqtt.PUBREC, first.packet_id)
    while (one := take(reader)).retain:
        topics.remove(one.topic)
    assert (one.payload, topics) == (b"stored", {commanded})


def test_qos_0_right_behind_the_first_shared_subscribe_arrives(speak, name):
    for number in range(30):
        topic = f"{name}/{number}"
        client = speak(4, clean=number % 2 == 0).send(mqtt.subscribe(f"$share/g/{topic}") + mqtt.publish(topic, b"x"))
        assert take(client).topic == topic


def test_qos_0_right_behind_the_connack_of_a_returning_member_arrives(speak, name):
    speak(4, name, clean=False).subscribe(f"$share/g/{name}")
    for number in range(10):
        assert take(speak(4, name, clean=False).publish(name, bytes([number]), 0)).payload[0] == number


def test_a_resent_retained_message_of_the_client_itself_keeps_the_identifier_of_no_local(speak, name):
    client = speak(5, name, clean=False).publish(name, b"own", retain=True)
    assert values(client.subscribe(name, 1 | NO_LOCAL, props=identifier(1)).message(), IDENTIFIER) == [1]
    assert values(speak(5, name, clean=False).message(), IDENTIFIER) == [1]


def test_a_backlog_keeps_its_order_if_the_client_reconnects_before_its_retained_messages(nodes, speak, name):
    reader = speak(5, name, nodes[0], clean=False, props=mqtt.HOUR + receive_maximum(1)).subscribe(f"{name}/#", 1)
    topics = [f"{name}/{number}" for number in range(12)]
    retain(nodes[0], topics, b"x")
    reader.message()
    reader.subscribe(topics[-1], 1)
    reader = speak(5, name, nodes[-1], clean=False)
    assert [take(reader).topic for _ in range(13)] == topics + topics[-1:]
