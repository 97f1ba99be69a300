"""SUBSCRIBE and UNSUBSCRIBE packet by packet: what is granted, replaced, ended and finished."""

import pytest
import raw as mqtt

BOTH = pytest.mark.parametrize("version", [4, 5])
EVERY = pytest.mark.parametrize("version", [3, 4, 5])


def several(first, packet_id, version, filters):
    """A SUBSCRIBE (filters with options) or an UNSUBSCRIBE."""
    return mqtt.packet(first, packet_id.to_bytes(2, "big") + mqtt.block(version) + b"".join(filters))


@EVERY
def test_several_filters_in_one_packet_are_as_good_as_several_packets(speak, name, version):
    retained = speak(version)
    for topic in "ab":
        retained.publish(f"{name}/{topic}", topic.encode(), retain=True)
    client = speak(version)
    filters = [mqtt.string(f"{name}/{topic}") + b"\1" for topic in "aab"]
    client.send(several(0x82, 7, version, filters)).expect(mqtt.SUBACK, 7)
    found = {client.message().payload for _ in range(2)}
    while found != {b"a", b"b"}:
        found.add(client.message().payload)
    names = [mqtt.string(f"{name}/{topic}") for topic in "ab"]
    answer = client.send(several(0xA2, 8, version, names)).receive()
    while answer[0] == mqtt.PUBLISH:
        answer = client.receive()  # the filter that came twice may bring its message twice
    assert answer[0] == mqtt.UNSUBACK and answer[2][:2] == b"\0\x08"
    retained.publish(f"{name}/a", b"x").publish(f"{name}/b", b"x")
    client.nothing()


@EVERY
def test_an_unsubscribe_ends_the_same_text_and_no_other(speak, name, version):
    client = speak(version).subscribe(f"{name}/+", 1)
    for other in (f"{name}/a", f"{name}/#", f"{name}/+/", f"{name.upper()}/+"):
        body = client.send(mqtt.unsubscribe(other, 9, version)).expect(mqtt.UNSUBACK, 9)
        assert body[2:] == (b"\0\x11" if version == 5 else b""), "answered though nothing was removed"
    publisher = speak(version).publish(f"{name}/a", b"x")
    assert client.message().payload == b"x"
    client.send(mqtt.unsubscribe(f"{name}/+", 9, version)).expect(mqtt.UNSUBACK, 9)
    publisher.publish(f"{name}/a", b"x")
    client.nothing()


@EVERY
def test_what_was_sent_is_finished_after_an_unsubscribe(speak, name, version):
    client = speak(version, name, clean=False).subscribe(f"{name}/a", 2)
    speak(version).publish(f"{name}/a", b"one", 1).publish(f"{name}/a", b"two", 2)
    one, two = client.message(), client.message()
    client.send(mqtt.unsubscribe(f"{name}/a", 9, version)).expect(mqtt.UNSUBACK, 9)
    client.acknowledge(mqtt.PUBREC, two.packet_id).expect(mqtt.PUBREL, two.packet_id)
    client.acknowledge(mqtt.PUBCOMP, two.packet_id).nothing()
    client.close()
    client = speak(version, name, clean=False)
    again = client.message()
    assert (again.dup, again.packet_id, again.payload) == (True, one.packet_id, b"one")
    client.acknowledge(mqtt.PUBACK, one.packet_id).nothing()


@EVERY
def test_a_subscription_that_is_replaced_misses_nothing(speak, name, version):
    client, publisher = speak(version).subscribe(f"{name}/a", 1), speak(version)
    found = []
    for number in range(1, 41):
        publisher.send(mqtt.publish(f"{name}/a", bytes([number]), 1, number, version=version))
        client.send(mqtt.subscribe(f"{name}/a", 1, number, version))
    answers = 0
    while answers < 40 or len(found) < 40:
        kind, flags, body = client.receive()
        if kind == mqtt.SUBACK:
            answers += 1
        else:
            message = mqtt.message(flags, body, version)
            client.acknowledge(mqtt.PUBACK, message.packet_id)
            found.append(message.payload[0])
    assert found == list(range(1, 41))
    client.nothing()


@EVERY
def test_a_connection_is_read_again_after_any_number_of_subscribes_at_once(speak, name, version):
    """Reading pauses at a limit of unanswered SUBSCRIBEs. Some of these bursts end exactly there."""
    client = speak(version)
    for count in range(1, 71):
        numbers = range(1, count + 1)
        client.send(b"".join(mqtt.subscribe(f"{name}/a", 1, number, version) for number in numbers))
        for number in numbers:
            client.expect(mqtt.SUBACK, number)
        client.nothing()


@EVERY
def test_a_subscription_that_is_replaced_brings_the_retained_messages_again(speak, name, version):
    speak(version).publish(f"{name}/a", b"kept", retain=True)
    client = speak(version)
    for _ in range(2):
        client.subscribe(f"{name}/a")
        message = client.message()
        assert (message.payload, message.retain) == (b"kept", True)


@EVERY
def test_the_highest_qos_of_overlapping_subscriptions_counts(speak, name, version):
    client = speak(version)
    for filter_, qos in ((f"{name}/a", 0), (f"{name}/+", 2), (f"{name}/#", 1)):
        client.subscribe(filter_, qos)
    publisher = speak(version)
    publisher.publish(f"{name}/a", b"x", 2)
    found = [client.message().qos]
    publisher.publish(f"{name}/b", b"end", 2)
    while (message := client.message()).topic.endswith("a"):
        found.append(message.qos)
    assert max(found) == 2


BAD_FILTERS = ["a/#/b", "a#", "#a", "a/#/", "+a", "a+", "a/b+/c", "a/+b", ""]
BAD_SHARES = ["$share/g", "$share//a", "$share/g/", "$share/g+/a", "$share/#/a", "$share/g/a#"]


@BOTH
def test_no_malformed_filter_is_granted(speak, raw, name, version):
    for bad in BAD_FILTERS + (BAD_SHARES if version == 5 else []):
        client = speak(version)
        received = client.send(mqtt.subscribe(bad, 1, version=version)).receive()
        if received is not None and received[0] == mqtt.SUBACK:
            assert received[2][-1] == (0x8F if version == 5 else 0x80), bad
        else:
            assert received is None or received[2][0] in (0x81, 0x82, 0x8F), bad


def test_a_shared_message_has_the_qos_of_the_member_that_gets_it(speak, name):
    members = [speak().subscribe(f"$share/{name}g/{name}/a", qos) for qos in (0, 1)]
    publisher = speak()
    for number in range(1, 11):
        publisher.publish(f"{name}/a", b"x", 2, number)
    for member, qos in zip(members, (0, 1)):
        member.send(mqtt.PING)
        while (received := member.receive())[0] == mqtt.PUBLISH:
            assert received[1] >> 1 & 3 == qos


@pytest.mark.parametrize("qos, kind", [(1, mqtt.PUBACK), (2, mqtt.PUBREC)])
def test_mqtt_4_8_2_6_a_shared_message_that_is_refused_goes_to_nobody_else(speak, name, qos, kind):
    members = [speak().subscribe(f"$share/{name}g/{name}/a", qos) for _ in range(2)]
    speak().publish(f"{name}/a", b"x", qos)
    received = (mqtt.PINGRESP,)
    while received[0] == mqtt.PINGRESP:  # whoever of them gets it, and however late
        taker, other = members
        members.reverse()
        received = taker.send(mqtt.PING).receive()
    message = mqtt.message(*received[1:], 5)
    taker.expect(mqtt.PINGRESP)
    taker.send(mqtt.packet(kind << 4, message.packet_id.to_bytes(2, "big") + b"\x83")).nothing()
    other.nothing()
    # Also not after the member has gone.
    taker.send(b"\xe0\0").end()
    other.nothing()


def test_a_shared_qos_2_message_waits_for_the_member_that_it_was_given_to(speak, name):
    """When the session of that member ends, no other member gets it."""
    filter_ = f"$share/{name}g/{name}/a"
    member = speak(client_id=name, clean=False).subscribe(filter_, 2)
    speak().publish(f"{name}/a", b"x", 2)
    first = member.message()
    other = speak().subscribe(filter_, 2)
    member.close()
    member = speak(client_id=name, clean=False)
    assert member.message() == first._replace(dup=True)
    member.send(mqtt.packet(0xE0, b"\0\5\x11\0\0\0\0")).end()
    speak().publish(f"{name}/a", b"y", 2)
    assert other.message().payload == b"y"
    other.nothing()


@pytest.mark.parametrize("version", [3, 4])
def test_a_malformed_filter_closes_a_3_x_connection_and_its_packet_has_no_effect(speak, name, version, holdfast_only):
    for bad in [*BAD_FILTERS, "$share/g/a#", "$queue/a+", "a/" * 200 + "b#"]:
        both = mqtt.packet(0x82, b"\0\1" + mqtt.string(name) + b"\1" + mqtt.string(bad) + b"\1")
        for packet in (both, mqtt.unsubscribe(bad)):
            assert speak(version, name, clean=False).send(packet).receive() is None, bad
    client = speak(version, name, clean=False).subscribe(f"{name}/end", 1)
    speak().publish(name).publish(f"{name}/end")
    assert client.message().topic == f"{name}/end"


@pytest.mark.parametrize("version", [3, 4])
def test_a_limit_or_a_mistake_in_a_share_only_refuses_the_filter(speak, version, holdfast_only):
    client = speak(version)
    for bad in ["$share/g", "$share//a", "$share/g/", "$share/g+/a", "$share/#/a", "$queue/", "a/" * 200, "a" * 5000]:
        assert client.send(mqtt.subscribe(bad)).expect(mqtt.SUBACK)[-1] == 0x80, bad
        client.send(mqtt.unsubscribe(bad)).expect(mqtt.UNSUBACK)
