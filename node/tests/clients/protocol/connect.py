"""CONNECT and CONNACK: which clients are accepted or refused, and the answers."""

import string as letters

import pytest
import raw as mqtt

REFUSED = set(range(0x80, 0x100))


def connect(version, flags, *fields, props=b""):
    """A CONNECT of these flags and fields, whether they belong together or not."""
    protocol = mqtt.string("MQIsdp" if version == 3 else "MQTT") + bytes([version, flags])
    return mqtt.packet(0x10, protocol + b"\0\x3c" + mqtt.block(version, props) + b"".join(map(mqtt.string, fields)))


def malformed(version):
    """Malformed CONNECT packets with their descriptions."""
    yield "the reserved flag", connect(version, 3, "c")
    yield "no client id", connect(version, 2)
    yield "a client id that is not UTF-8", connect(version, 2, b"\xc3\x28")
    yield "a will flag without a will", connect(version, 6, "c")
    yield "a will without its flag", connect(version, 2, "c", "topic", "payload")
    yield "a will of QoS 3", mqtt.connect("c", version, will=mqtt.Will("topic", qos=3))
    yield "a will QoS without a will", connect(version, 0x0A, "c")
    yield "a will retain without a will", connect(version, 0x22, "c")
    yield "a will topic that is not UTF-8", mqtt.connect("c", version, will=mqtt.Will(b"\xc3\x28"))
    yield "a user name without its flag", connect(version, 2, "c", "user")
    yield "a user name flag without a user name", connect(version, 0x82, "c")
    yield "a user name that is not UTF-8", connect(version, 0x82, "c", b"\xc3\x28")
    yield "a password without its flag", connect(version, 0x82, "c", "user", "password")
    yield "a password flag without a password", connect(version, 0xC2, "c", "user")
    if version == 4:
        yield "a password without a user name", connect(4, 0x42, "c", "password")
    if version == 5:
        yield "a receive maximum of 0", connect(5, 2, "c", props=b"\x21\0\0")
        yield "a property of another packet", connect(5, 2, "c", props=b"\x23\0\1")


@pytest.mark.parametrize("version", [4, 5])
def test_a_malformed_connect_is_refused_and_nothing_behind_it_is_read(speak, raw, name, version):
    witness = speak(version).subscribe(f"{name}/a")
    behind = mqtt.publish(f"{name}/a", b"behind", version=version)
    clients = [(what, raw().send(data + behind)) for what, data in malformed(version)]
    found = {what: client.end() for what, client in clients}
    # 3.1.1 has no CONNACK for it [MQTT-3.1.4-1].
    expected = REFUSED if version == 5 else {None}
    assert {what: reason for what, reason in found.items() if reason not in expected} == {}
    witness.nothing()


@pytest.mark.parametrize("protocol", [mqtt.string("MQTX") + b"\4", mqtt.string("MQTT") + b"\6", mqtt.string("mqtt") + b"\5"])
def test_an_unknown_protocol_is_refused_by_name(raw, protocol):
    socket = raw().send(mqtt.packet(0x10, protocol + b"\2\0\x3c\0" + mqtt.string("c")))
    assert socket.expect(mqtt.CONNACK)[:2] in (b"\0\1", b"\0\x84")
    assert socket.receive() is None


@pytest.mark.parametrize("version", [3, 4, 5])
def test_mqtt_3_1_3_5_client_ids_of_23_letters_and_digits_are_let_in(speak, version):
    characters = letters.ascii_letters + letters.digits
    for client_id in ("a", characters[:23], characters[23:46], characters[-23:]):
        speak(version, client_id)


@pytest.mark.parametrize("version, answer", [(3, b"\0\2"), (4, b"\0\2"), (5, b"\0\x85")])
def test_mqtt_3_1_3_8_a_client_id_that_is_refused_is_answered(raw, version, answer):
    socket = raw().send(mqtt.connect("x" * 60_000, version))
    assert socket.expect(mqtt.CONNACK)[:2] == answer
    assert socket.receive() is None


@pytest.mark.parametrize("version", [3, 4, 5])
def test_mqtt_3_2_0_2_one_connack_comes_and_comes_first(raw, name, version):
    """Also when the client does not wait for it."""
    socket = raw()
    socket.version = version
    eager = [mqtt.connect(name, version), mqtt.subscribe(f"{name}/a", 1, version=version),
             mqtt.publish(f"{name}/a", b"x", version=version), mqtt.PING]
    socket.send(b"".join(eager))
    kinds = [socket.receive()[0] for _ in range(4)]
    assert kinds[0] == mqtt.CONNACK
    assert sorted(kinds[1:]) == [mqtt.PUBLISH, mqtt.SUBACK, mqtt.PINGRESP]
    socket.nothing()


@pytest.mark.parametrize("version", [4, 5])
def test_mqtt_3_2_2_3_session_present_tells_whether_there_is_a_session(speak, raw, name, version):
    for clean, present in ((True, 0), (False, 0), (False, 1), (True, 0), (False, 0)):
        client = speak(version, name, clean=clean)
        assert client.connack[:2] == bytes([present, 0]), (clean, present)
        client.send(b"\xe0\0")
        assert client.receive() is None


@pytest.mark.parametrize("version", [4, 5])
def test_mqtt_3_1_3_2_a_session_belongs_to_its_client_id(speak, name, version):
    speak(version, f"{name}one", clean=False).subscribe(f"{name}/a", 1).send(b"\xe0\0").end()
    assert speak(version, f"{name}two", clean=False).connack[0] == 0
    speak(version).publish(f"{name}/a", b"for one")
    one = speak(version, f"{name}one", clean=False)
    assert one.connack[0] == 1 and one.message().payload == b"for one"


def connack_properties(client):
    return dict(mqtt.take_properties(client.connack[2:])[0])


def test_mqtt_3_1_2_28_response_information_comes_only_when_asked_for(speak):
    assert 0x1A in connack_properties(speak(props=b"\x19\1"))
    assert 0x1A not in connack_properties(speak(props=b"\x19\0"))
    assert 0x1A not in connack_properties(speak())


@pytest.mark.parametrize("version", [4, 5])
def test_a_client_without_id_is_served_in_every_version(speak, name, version):
    """Several of them do not disturb each other, so each has an id of its own."""
    clients = [speak(version, "").subscribe(f"{name}/a") for _ in range(3)]
    speak(version).publish(f"{name}/a", b"x")
    assert [client.message().payload for client in clients] == [b"x"] * 3


def test_mqtt_3_2_2_16_an_assigned_client_id_is_the_clients_from_then_on(speak):
    first, second = speak(client_id="", props=mqtt.HOUR), speak(client_id="", props=mqtt.HOUR)
    assigned, other = connack_properties(first)[0x12], connack_properties(second)[0x12]
    assert assigned != other
    first.send(b"\xe0\0").end()
    again = speak(client_id=assigned, clean=False)
    assert again.connack[0] == 1 and 0x12 not in connack_properties(again)


def test_mqtt_3_2_2_22_the_keep_alive_of_the_client_counts_unless_connack_names_another(speak):
    assert 0x13 not in connack_properties(speak(keep_alive=60))


@pytest.mark.parametrize("version", [3, 4, 5])
def test_mqtt_3_1_2_1_another_version_on_the_next_connection_is_taken(speak, name, version):
    """Each connection has its own version, even of the same client."""
    for other in (3, 4, 5):
        speak(version, name).nothing()
        speak(other, name).publish(f"{name}/a", b"x")


def test_mqtt_4_12_0_1_an_authentication_method_is_refused(raw, name):
    socket = raw().send(mqtt.connect(name, 5, props=b"\x15" + mqtt.string("SCRAM-SHA-256")))
    assert socket.expect(mqtt.CONNACK)[:2] == b"\0\x8c"
    assert socket.receive() is None


def test_mqtt_4_12_0_6_without_an_authentication_method_there_is_no_auth(speak):
    client = speak()
    assert not {0x15, 0x16} & connack_properties(client).keys()
    client.nothing()
