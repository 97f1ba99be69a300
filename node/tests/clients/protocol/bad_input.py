"""Bad input gets the reason code that the specification names, or a close, and touches nobody else."""

import pytest
import raw as mqtt

MALFORMED, PROTOCOL, FILTER, TOPIC = {0x81}, {0x82}, {0x8F}, {0x90}
NOT_UTF_8 = [b"\xc3\x28", b"\xed\xa0\x80", b"a\0b"]  # a broken character, half of a surrogate pair, and U+0000


def bad_packets(version):
    """What a connected client must not send: in which words, the packet, and the reasons that 5.0 may give."""
    publish = lambda *arguments, **options: mqtt.publish(*arguments, version=version, **options)
    with_id = lambda first, body: mqtt.packet(first, b"\0\1" + mqtt.block(version) + body)
    yield "a second CONNECT", mqtt.connect("x", version), PROTOCOL
    yield "a CONNACK from a client", mqtt.packet(0x20, b"\0\0" + mqtt.block(version)), MALFORMED | PROTOCOL
    yield "a PINGRESP from a client", b"\xd0\0", MALFORMED | PROTOCOL
    yield "packet type 0", b"\0\0", MALFORMED | PROTOCOL
    yield "a length of five bytes", b"\x30\xff\xff\xff\xff\x7f", MALFORMED | PROTOCOL
    for wildcard in "+#":
        yield f"the wildcard {wildcard} in a topic", publish(f"a/{wildcard}", b""), MALFORMED | PROTOCOL | TOPIC
    yield "an empty topic", publish("", b""), MALFORMED | PROTOCOL | TOPIC
    for bad in NOT_UTF_8:
        yield f"the topic {bad}", publish(bad, b""), MALFORMED | TOPIC
        yield f"the filter {bad}", mqtt.subscribe(bad, version=version), MALFORMED | FILTER
        yield f"the filter {bad} in an UNSUBSCRIBE", mqtt.unsubscribe(bad, version=version), MALFORMED | FILTER
    yield "QoS 3", publish("a", b"", 3, 1), MALFORMED
    yield "packet id 0 in a PUBLISH", publish("a", b"", 1, 0), MALFORMED | PROTOCOL
    yield "packet id 0 in a SUBSCRIBE", mqtt.subscribe("a", 0, 0, version), MALFORMED | PROTOCOL
    yield "packet id 0 in an UNSUBSCRIBE", mqtt.unsubscribe("a", 0, version), MALFORMED | PROTOCOL
    yield "a SUBSCRIBE without a filter", with_id(0x82, b""), MALFORMED | PROTOCOL
    yield "an UNSUBSCRIBE without a filter", with_id(0xA2, b""), MALFORMED | PROTOCOL
    yield "a SUBSCRIBE with QoS 3", mqtt.subscribe("a", 3, version=version), MALFORMED | PROTOCOL
    if version >= 4:
        yield from wrong_flags(version)
    if version == 5:
        yield from bad_properties()


def wrong_flags(version):
    yield "a SUBSCRIBE with reserved bits", mqtt.subscribe("a", 0xC0, version=version), MALFORMED | PROTOCOL
    yield "a QoS 0 PUBLISH with DUP", mqtt.publish("a", b"", dup=True, version=version), MALFORMED
    rest = mqtt.subscribe("a", version=version)[1:]
    for first in (0x80, 0x8A):
        yield f"a SUBSCRIBE with flags {first & 15}", bytes([first]) + rest, MALFORMED
    yield "an UNSUBSCRIBE with flags 0", b"\xa0" + mqtt.unsubscribe("a", version=version)[1:], MALFORMED
    for name, first in (("PUBACK", 0x41), ("PUBREC", 0x52), ("PUBREL", 0x60), ("PUBCOMP", 0x78)):
        yield f"a {name} with flags {first & 15}", mqtt.packet(first, b"\0\1"), MALFORMED
    yield "a PINGREQ with flags 1", b"\xc1\0", MALFORMED
    yield "a DISCONNECT with flags 1", b"\xe1\0", MALFORMED
    if version == 5:
        yield "an AUTH with flags 1", mqtt.packet(0xF1, b"\x18\0"), MALFORMED


def bad_properties():
    """Of 5.0 alone: properties, options of subscriptions and reason codes."""
    publish = lambda props: mqtt.publish("a", b"", version=5, props=props)
    yield "a property twice", publish(b"\1\0\1\0"), MALFORMED | PROTOCOL
    yield "an unknown property", publish(b"\x7f\0"), MALFORMED | PROTOCOL
    yield "no property length", mqtt.packet(0x30, mqtt.string("a")), MALFORMED
    yield "a property length with a needless byte", mqtt.packet(0x30, mqtt.string("a") + b"\x80\0"), MALFORMED
    for bad in NOT_UTF_8:
        bad_string, good = mqtt.string(bad), mqtt.string("a")
        yield f"the name {bad} of a user property", publish(b"\x26" + bad_string + good), MALFORMED
        yield f"the value {bad} of a user property", publish(b"\x26" + good + bad_string), MALFORMED
        yield f"the response topic {bad}", publish(b"\x08" + bad_string), MALFORMED | PROTOCOL
        yield f"the content type {bad}", publish(b"\x03" + bad_string), MALFORMED
    yield "a response topic with a wildcard", publish(b"\x08" + mqtt.string("a/#")), MALFORMED | PROTOCOL | TOPIC
    yield "topic alias 0", publish(b"\x23\0\0"), {0x94}
    yield "a topic alias above the maximum", publish(b"\x23\xff\xff"), {0x94}
    yield "a subscription identifier in a PUBLISH", publish(b"\x0b\1"), MALFORMED | PROTOCOL
    yield "no local on a shared subscription", mqtt.subscribe("$share/g/a", 4, version=5), PROTOCOL
    for name, first in (("PUBACK", 0x40), ("PUBREC", 0x50), ("PUBREL", 0x62), ("PUBCOMP", 0x70)):
        yield f"a {name} with the reason of another packet", mqtt.packet(first, b"\0\1\x8e"), MALFORMED | PROTOCOL
    yield "a DISCONNECT with the reason of another packet", mqtt.packet(0xE0, b"\x11\0"), MALFORMED | PROTOCOL
    yield "an AUTH with the reason of another packet", mqtt.packet(0xF0, b"\x11\0"), MALFORMED | PROTOCOL
    yield "an AUTH after a CONNECT without a method", mqtt.packet(0xF0, b"\x18\4\x15\0\1m"), PROTOCOL


@pytest.mark.parametrize("version", [3, 4, 5])
def test_each_bad_packet_closes_its_connection_with_its_reason(connect, raw, name, version):
    neighbour = connect()
    neighbour.subscribe(f"{name}/a", 1)
    cases = list(bad_packets(version))
    clients = [raw().send(mqtt.connect(f"{name}-{number}", version)) for number in range(len(cases))]
    for client in clients:
        client.expect(mqtt.CONNACK)
    # What follows the bad packet is not read any more.
    behind = mqtt.publish(f"{name}/a", b"behind", version=version)
    for client, (_, data, _) in zip(clients, cases):
        client.send(data + behind)
    found = {what: client.end() for client, (what, _, _) in zip(clients, cases)}
    expected = {what: reasons if version == 5 else {None} for what, _, reasons in cases}
    assert {what: reason for what, reason in found.items() if reason not in expected[what]} == {}
    neighbour.nothing_before(f"{name}/a", neighbour.publish)


@pytest.mark.parametrize("data", [b"GET / HTTP/1.1\r\n\r\n", mqtt.PING, mqtt.publish("a", b""), b"\x10\0"])
def test_mqtt_3_1_0_1_the_first_packet_must_be_a_connect(raw, data):
    raw().send(data).expect_closed()


def test_mqtt_3_1_2_2_an_unknown_version_is_refused(raw, name):
    socket = raw()
    socket.send(mqtt.connect(name, version=9))
    socket.expect_closed({1, 0x84})


def test_half_a_packet_and_then_silence_disturbs_nobody(connect, raw, name):
    raw().send(mqtt.connect(name)[:5])
    client = connect()
    client.subscribe(f"{name}/a", 1)
    client.publish(f"{name}/a", "well", 1)
    assert client.payload() == "well"


def test_a_packet_in_single_bytes_is_understood(raw, name):
    socket = raw()
    for byte in mqtt.connect(name):
        socket.send(bytes([byte]))
    assert socket.expect(mqtt.CONNACK) == b"\0\0"
