"""Message expiry: what has outlived its interval is not delivered, and what is delivered says what is left."""

import time

import pytest
import raw as mqtt


def test_mqtt_3_3_2_5_an_expired_message_is_not_delivered(connect, name):
    client = connect(name, session=True)
    client.subscribe(f"{name}/a", 1)
    client.disconnect()
    publisher = connect()
    publisher.publish(f"{name}/a", "short", 1, MessageExpiryInterval=1)
    publisher.publish(f"{name}/a", "long", 1, MessageExpiryInterval=1000)
    time.sleep(2.1)  # the interval is in whole seconds of real time
    message = client.connect().message()
    assert message.payload == b"long"
    assert 0 < message.properties.MessageExpiryInterval <= 998
    client.nothing_before(f"{name}/a", publisher.publish)


@pytest.mark.parametrize("retain", [False, True])
@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_4_3_3_7_what_was_sent_is_completed_though_it_has_expired(connect, raw, name, qos, retain):
    hour = b"\x11\0\0\x0e\x10"
    socket = raw()
    socket.send(mqtt.connect(name, 5, clean=False, props=hour)).expect(mqtt.CONNACK)
    publish = lambda: connect().publish(f"{name}/a", "x", qos, retain, MessageExpiryInterval=2)
    if retain:
        publish()
    socket.send(mqtt.subscribe(f"{name}/a", qos, version=5)).expect(mqtt.SUBACK)
    if not retain:
        publish()
    kind, flags, first = socket.receive()
    assert (kind, flags) == (mqtt.PUBLISH, qos << 1 | retain)
    socket.close()
    time.sleep(3.1)  # as above, with an interval of two seconds
    socket = raw()
    socket.send(mqtt.connect(name, 5, clean=False, props=hour)).expect(mqtt.CONNACK)
    kind, flags, again = socket.receive()
    assert (kind, flags) == (mqtt.PUBLISH, 8 | qos << 1 | retain), "the same again, with DUP"
    head = 2 + len(f"{name}/a") + 2
    assert again[:head] == first[:head] and again[-1:] == b"x", "under the same identifier"
    assert again[head:-1] == b"\5\2\0\0\0\0", "nothing is left of its interval"
    packet_id = int.from_bytes(again[head - 2:head], "big")
    if qos == 2:
        socket.send(mqtt.acknowledge(mqtt.PUBREC, packet_id)).expect(mqtt.PUBREL, packet_id)
    socket.send(mqtt.acknowledge(mqtt.PUBACK if qos == 1 else mqtt.PUBCOMP, packet_id))
    socket.send(mqtt.PING).expect(mqtt.PINGRESP)


def test_an_expired_retained_message_greets_nobody(connect, name):
    publisher = connect()
    publisher.publish(f"{name}/a", "short", 1, retain=True, MessageExpiryInterval=1)
    time.sleep(2.1)  # as above
    subscriber = connect()
    subscriber.subscribe(f"{name}/a", 1)
    subscriber.nothing_before(f"{name}/a", publisher.publish)


def test_mqtt_3_3_2_6_a_connected_subscriber_sees_the_interval(connect, name):
    subscriber = connect()
    subscriber.subscribe(f"{name}/a", 1)
    connect().publish(f"{name}/a", "x", 1, MessageExpiryInterval=100)
    assert 98 <= subscriber.message().properties.MessageExpiryInterval <= 100
