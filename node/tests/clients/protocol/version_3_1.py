"""Differences between MQTT 3.1 and 3.1.1."""

import raw as mqtt


def connect(flags, *fields):
    protocol = mqtt.string("MQIsdp") + bytes([3, flags]) + b"\0\x3c"
    return mqtt.packet(0x10, protocol + b"".join(map(mqtt.string, fields)))


def test_3_1_takes_a_connect_with_flags_that_3_1_1_refuses(raw, name):
    reserved, will_qos, will_retain, user_without_name = 0x03, 0x0A, 0x22, 0xC2
    for flags in (reserved, will_qos, will_retain, user_without_name):
        assert raw().send(connect(flags, name)).expect(mqtt.CONNACK) == b"\0\0", hex(flags)


def test_3_1_refuses_an_empty_client_id(raw):
    socket = raw().send(connect(2, ""))
    assert socket.expect(mqtt.CONNACK) == b"\0\2"
    assert socket.receive() is None


def test_3_1_is_not_told_whether_there_is_a_session(speak, name):
    speak(3, name, clean=False).subscribe(f"{name}/a", 1).send(b"\xe0\0").end()
    speak(3).publish(f"{name}/a", b"waits")
    client = speak(3, name, clean=False)
    assert client.connack == b"\0\0"
    assert client.message().payload == b"waits"


def test_3_1_may_repeat_requests_with_dup(speak, name):
    client = speak(3)
    request = mqtt.subscribe(f"{name}/a", version=3)
    for first in (b"\x82", b"\x8a"):
        client.send(first + request[1:]).expect(mqtt.SUBACK, 1)
    client.send(mqtt.publish(f"{name}/a", b"x", dup=True, version=3))
    assert not client.message().dup
    client.send(b"\xaa" + mqtt.unsubscribe(f"{name}/a", version=3)[1:]).expect(mqtt.UNSUBACK, 2)
