"""QoS 0, 1 and 2 packet by packet: identifiers, DUP, what is repeated after a reconnect, and in which order."""

import pytest
import raw as mqtt

BOTH = pytest.mark.parametrize("version", [4, 5])
EVERY = pytest.mark.parametrize("version", [3, 4, 5])


def ids(version, kind, numbers, reason=b""):
    """One acknowledgement after the other, in one piece."""
    return b"".join(mqtt.packet(kind << 4 | (2 if kind == mqtt.PUBREL else 0), bytes([0, number]) + reason)
                    for number in numbers)


@EVERY
def test_each_qos_has_its_own_answer(speak, name, version):
    client = speak(version)
    client.send(mqtt.publish(f"{name}/a", b"0", version=version)).nothing()
    client.publish(f"{name}/a", b"1", 1, 7).publish(f"{name}/a", b"2", 2, 8).nothing()


@EVERY
def test_every_packet_of_the_broker_has_its_flags_and_its_property_length(speak, name, version):
    """The flags are looked at with each packet that comes."""
    client = speak(version)

    def answer(data, kind, head):
        body = client.send(data).expect(kind)
        assert version < 5 or mqtt.take_properties(body[head:])[0] == [], "no properties, and a length that says so"

    assert version < 5 or mqtt.take_properties(client.connack[2:])[1] == b""
    answer(mqtt.subscribe(f"{name}/a", 2, version=version), mqtt.SUBACK, 2)
    client.send(mqtt.publish(f"{name}/a", b"x", 2, 7, version=version))
    received = [client.receive() for _ in range(2)]
    assert sorted(packet[0] for packet in received) == [mqtt.PUBLISH, mqtt.PUBREC]
    publish = next(packet for packet in received if packet[0] == mqtt.PUBLISH)
    assert mqtt.message(*publish[1:], version).payload == b"x"
    client.acknowledge(mqtt.PUBREC, 1).expect(mqtt.PUBREL)
    client.acknowledge(mqtt.PUBREL, 7).expect(mqtt.PUBCOMP)
    answer(mqtt.unsubscribe(f"{name}/a", version=version), mqtt.UNSUBACK, 2)
    client.nothing()


@EVERY
def test_dup_and_retain_of_the_publisher_are_not_passed_on(speak, name, version):
    subscriber = speak(version).subscribe(f"{name}/a", 2)
    publisher = speak(version)
    for qos in (1, 2):
        publisher.publish(f"{name}/a", b"x", qos, qos, dup=True, retain=True)
        found = subscriber.message()
        assert (found.dup, found.retain, found.qos) == (False, False, qos)


@EVERY
def test_packet_identifiers_in_use_are_not_given_again(speak, name, version):
    subscriber = speak(version).subscribe(f"{name}/a", 2)
    publisher = speak(version)
    for number in range(1, 21):
        publisher.send(mqtt.publish(f"{name}/a", b"x", 1 + number % 2, number, version=version))
    found = [subscriber.message().packet_id for _ in range(20)]
    assert len(set(found)) == 20


@BOTH
def test_mqtt_4_3_2_5_an_acknowledged_identifier_means_a_new_message_also_with_dup(speak, name, version):
    subscriber = speak(version).subscribe(f"{name}/a", 1)
    publisher = speak(version, clean=False)
    publisher.publish(f"{name}/a", b"one", 1, 7).publish(f"{name}/a", b"two", 1, 7, dup=True)
    assert [subscriber.message().payload for _ in range(2)] == [b"one", b"two"]


@BOTH
def test_mqtt_4_3_3_10_a_repeat_before_pubrel_is_no_second_message(speak, name, version):
    subscriber = speak(version).subscribe(f"{name}/a", 2)
    publisher = speak(version)
    for dup in (False, True, True):
        publisher.send(mqtt.publish(f"{name}/a", b"one", 2, 7, dup, version)).expect(mqtt.PUBREC, 7)
    publisher.acknowledge(mqtt.PUBREL, 7).expect(mqtt.PUBCOMP, 7)
    # After PUBCOMP the identifier is free again, whatever DUP says.
    publisher.publish(f"{name}/a", b"two", 2, 7, dup=True)
    assert [subscriber.message().payload for _ in range(2)] == [b"one", b"two"]


def test_mqtt_4_3_3_9_an_identifier_that_was_refused_means_a_new_message(speak, name):
    subscriber = speak().subscribe(f"{name}/a", 2)
    publisher = speak()
    assert publisher.send(mqtt.publish("$SYS/a", b"x", 2, 7, version=5)).expect(mqtt.PUBREC, 7)[2] == 0x87
    publisher.publish(f"{name}/a", b"new", 2, 7)
    assert subscriber.message().payload == b"new"


@EVERY
def test_mqtt_3_3_5_2_a_publish_that_is_not_allowed_is_answered_and_goes_nowhere(speak, name, version):
    """5.0 hears why. 3.x cannot be told, and is acknowledged."""
    witness = speak(version).subscribe("$SYS/not-allowed", 1)
    client = speak(version).send(mqtt.publish("$SYS/not-allowed", b"x", 1, 7, version=version))
    assert client.expect(mqtt.PUBACK, 7)[2:] == (b"\x87" if version == 5 else b"")
    witness.nothing()


@EVERY
def test_acknowledgements_come_in_the_order_of_the_messages(speak, name, version):
    client = speak(version)
    numbers = range(1, 51)
    client.send(b"".join(mqtt.publish(f"{name}/{number}", b"", 2, number, version=version) for number in numbers))
    for number in numbers:
        client.expect(mqtt.PUBREC, number)
    client.send(ids(version, mqtt.PUBREL, numbers))
    for number in numbers:
        client.expect(mqtt.PUBCOMP, number)
    client.send(b"".join(mqtt.publish(f"{name}/{number}", b"", 1, number, version=version) for number in numbers))
    for number in numbers:
        client.expect(mqtt.PUBACK, number)


@BOTH
@pytest.mark.parametrize("clean", [False, True])
def test_mqtt_4_6_0_4_pubrels_come_in_the_order_of_the_pubrecs(speak, name, version, clean):
    subscriber = speak(version, clean=clean).subscribe(f"{name}/#", 2)
    publisher = speak(version)
    for number in range(1, 11):
        publisher.send(mqtt.publish(f"{name}/{number}", b"", 2, number, version=version))
    found = [subscriber.message().packet_id for _ in range(10)]
    # Not the order of the messages.
    order = found[5:] + found[:5]
    subscriber.send(ids(version, mqtt.PUBREC, order))
    for packet_id in order:
        subscriber.expect(mqtt.PUBREL, packet_id)


@BOTH
def test_mqtt_4_4_0_1_what_is_unacknowledged_comes_again_in_order_and_only_after_a_reconnect(speak, name, version):
    subscriber = speak(version, name, clean=False).subscribe(f"{name}/#", 2)
    publisher = speak(version)
    # In one piece, so that none of them is on its way alone.
    publisher.send(b"".join(mqtt.publish(f"{name}/a", b"x", 1 + number % 2, number, version=version) for number in range(1, 9)))
    first = [subscriber.message() for _ in range(8)]
    assert not any(message.dup for message in first)
    # One at QoS 1 is acknowledged, and one at QoS 2 received.
    acknowledged, received = (next(message for message in first if message.qos == qos) for qos in (1, 2))
    subscriber.acknowledge(mqtt.PUBREC, received.packet_id).expect(mqtt.PUBREL, received.packet_id)
    subscriber.acknowledge(mqtt.PUBACK, acknowledged.packet_id).nothing()
    subscriber.close()
    subscriber = speak(version, name, clean=False)
    again, released = [], []
    for _ in range(7):
        kind, flags, body = subscriber.receive()
        if kind == mqtt.PUBREL:
            released.append(int.from_bytes(body[:2], "big"))
        else:
            again.append(mqtt.message(flags, body, version))
    assert released == [received.packet_id]
    assert again == [message._replace(dup=True) for message in first if message not in (acknowledged, received)]
    subscriber.nothing()


def test_mqtt_4_4_0_2_what_the_client_has_refused_is_not_sent_again(speak, name):
    subscriber = speak(client_id=name, clean=False).subscribe(f"{name}/a", 2)
    publisher = speak()
    for qos, kind in ((1, mqtt.PUBACK), (2, mqtt.PUBREC)):
        publisher.publish(f"{name}/a", b"x", qos, qos)
        packet_id = subscriber.message().packet_id
        subscriber.send(mqtt.packet(kind << 4, packet_id.to_bytes(2, "big") + b"\x83")).nothing()
    subscriber.close()
    speak(client_id=name, clean=False).nothing()


@EVERY
def test_a_full_window_holds_back_messages_alone(speak, name, version):
    """The window of a client before 5.0 is the broker's own."""
    one = b"\x21\0\1" if version == 5 else b""
    client = speak(version, props=one).subscribe(f"{name}/a", 1)
    publisher = speak(version)
    count = 2 if version == 5 else 150
    for number in range(1, count + 1):
        publisher.send(mqtt.publish(f"{name}/a", b"x", 1, number, version=version))
    held = [client.message() for _ in range(1 if version == 5 else 100)]
    client.publish(f"{name}/b", b"x", 1, 5).publish(f"{name}/b", b"x", 2, 6)
    client.subscribe(f"{name}/c", 0, packet_id=8).nothing()
    client.acknowledge(mqtt.PUBACK, held[0].packet_id)
    assert client.message().packet_id


@EVERY
def test_an_empty_retained_message_is_delivered_and_removes_what_was_retained(speak, name, version):
    witness, publisher = speak(version).subscribe(f"{name}/a", 1), speak(version)
    for payload in (b"x", b""):
        publisher.publish(f"{name}/a", payload, retain=True)
        message = witness.message()
        assert (message.payload, message.retain) == (payload, False)
    speak(version).subscribe(f"{name}/a").nothing()


def test_topic_aliases_end_with_their_connection(speak, name):
    alias = b"\x23\0\1"
    client = speak(client_id=name, clean=False).publish(f"{name}/a", b"x", props=alias).publish("", b"x", props=alias)
    client.close()
    client = speak(client_id=name, clean=False)
    assert client.send(mqtt.publish("", b"x", 1, 1, version=5, props=alias)).end() in (0x82, 0x94)


def test_the_properties_of_a_publish_arrive_as_they_were_sent(speak, name):
    pairs = b"".join(b"\x26" + mqtt.string(key) + mqtt.string(value) for key, value in ("b1", "a2", "b3", "a2"))
    props = b"\1\1\3" + mqtt.string("text/plain") + b"\x08" + mqtt.string("answer") + b"\x09" + mqtt.string(b"\0\xff")
    subscriber = speak().subscribe(f"{name}/a", 1)
    speak().publish(f"{name}/a", b"x", props=props + pairs)
    found = subscriber.message().properties
    assert sorted(found[:4]) == [(1, 1), (3, b"text/plain"), (8, b"answer"), (9, b"\0\xff")]
    assert found[4:] == [(0x26, (key, value)) for key, value in ((b"b", b"1"), (b"a", b"2"), (b"b", b"3"), (b"a", b"2"))]


@EVERY
def test_a_byte_order_mark_in_a_topic_is_a_character(speak, name, version):
    client = speak(version).subscribe(f"{name}/+", 1)
    plain = speak(version).subscribe(f"{name}/a", 1)
    speak(version).publish(f"{name}/\ufeffa", b"x")
    assert client.message().topic == f"{name}/\ufeffa"
    plain.nothing()


@EVERY
def test_topics_that_look_alike_are_not_the_same(speak, name, version):
    """Matching neither normalises characters nor ignores their case."""
    composed, decomposed = "\u00e9", "e\u0301"
    client = speak(version).subscribe(f"{name}/{composed}", 1)
    other = speak(version)
    other.publish(f"{name}/{decomposed}", b"no").publish(f"{name}/{composed.upper()}", b"no")
    other.publish(f"{name}/{composed}", b"yes")
    assert client.message().payload == b"yes"
