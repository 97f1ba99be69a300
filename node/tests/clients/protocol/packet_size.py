"""Maximum Packet Size of a client: nothing larger is sent to it, whatever the packet. MQTT 5.0, 3.1.2.11.4."""

import pytest
import raw as mqtt

SIXTEEN, THIRTY = b"\x27\0\0\0\x10", b"\x27\0\0\0\x1e"


def test_mqtt_3_1_2_24_a_connack_that_is_too_large_is_not_sent(raw, name):
    # With an assigned client id it is larger than that.
    socket = raw().send(mqtt.connect("", 5, props=SIXTEEN))
    assert socket.end() in (None, 0x95)


@pytest.mark.parametrize("kind", ["SUBACK", "UNSUBACK"])
def test_mqtt_3_1_2_24_an_answer_that_is_too_large_is_not_sent(speak, name, kind):
    client = speak(props=THIRTY)
    filters = [mqtt.string(f"{name}/{number}") for number in range(40)]
    if kind == "SUBACK":
        client.send(mqtt.packet(0x82, b"\0\1\0" + b"".join(one + b"\0" for one in filters)))
    else:
        client.send(mqtt.packet(0xA2, b"\0\1\0" + b"".join(filters)))
    assert client.end() == 0x95


def test_answers_to_what_is_refused_fit_a_small_client(speak, name):
    """They carry neither a reason string nor user properties."""
    client = speak(props=THIRTY)

    def size(data):
        kind, _, body = client.send(data).receive()
        assert len(body) <= 4, (kind, body)
        return kind, body[-1]

    assert size(mqtt.publish("$SYS/x", b"", 1, 1, version=5)) == (mqtt.PUBACK, 0x87)
    assert size(mqtt.publish("$SYS/x", b"", 2, 2, version=5)) == (mqtt.PUBREC, 0x87)
    assert size(mqtt.acknowledge(mqtt.PUBREC, 9)) == (mqtt.PUBREL, 0x92)
    assert size(mqtt.acknowledge(mqtt.PUBREL, 9)) == (mqtt.PUBCOMP, 0x92)
    assert size(mqtt.subscribe("a#", version=5)) == (mqtt.SUBACK, 0x8F)
    assert size(mqtt.unsubscribe(f"{name}/a", version=5)) == (mqtt.UNSUBACK, 0x11)
    assert size(b"\0\0") == (mqtt.DISCONNECT, 0x81)
