"""MQTT as hand-written bytes, so that no client library's view of the protocol stands between test and broker."""

import collections
import socket
import struct

# It only ends a test that hangs. Among other tests, the thread that hashes passwords gets a hundredth of a core.
WAIT_SECONDS = 60
CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, UNSUBACK = 2, 3, 4, 5, 6, 7, 9, 11
SUBSCRIBE, UNSUBSCRIBE = 8, 10
PINGRESP, DISCONNECT, AUTH = 13, 14, 15
HOUR = b"\x11\0\0\x0e\x10"  # Session Expiry Interval of 5.0

Message = collections.namedtuple("Message", "dup qos retain topic packet_id properties payload")
Will = collections.namedtuple("Will", "topic payload qos retain properties", defaults=(b"", 0, False, b""))


def string(text):
    body = text if isinstance(text, bytes) else text.encode()
    return struct.pack(">H", len(body)) + body


def packet(first, body):
    length, rest = b"", len(body)
    while True:
        rest, digit = divmod(rest, 128)
        length += bytes([digit | 0x80 if rest else digit])
        if not rest:
            return bytes([first]) + length + body


def block(version, props=b""):
    """Properties with their length, which only 5.0 has."""
    return packet(0, props)[1:] if version == 5 else b""


def connect(client_id, version=4, clean=True, keep_alive=60, props=b"", will=None, login=None):
    """`props` of 5.0 without their length. `login`: user name and password."""
    flags = 2 if clean else 0
    payload = string(client_id)
    if will:
        flags |= 4 | will.qos << 3 | will.retain << 5
        payload += block(version, will.properties) + string(will.topic) + string(will.payload)
    if login:
        flags |= 0xC0
        payload += b"".join(map(string, login))
    protocol = string("MQIsdp" if version == 3 else "MQTT") + bytes([version, flags])
    return packet(0x10, protocol + struct.pack(">H", keep_alive) + block(version, props) + payload)


def publish(topic, payload, qos=0, packet_id=None, dup=False, version=4, retain=False, props=b""):
    identifier = struct.pack(">H", packet_id) if qos else b""
    first = 0x30 | dup << 3 | qos << 1 | retain
    return packet(first, string(topic) + identifier + block(version, props) + payload)


def subscribe(topic, qos=0, packet_id=1, version=4, props=b""):
    """`qos`: with the other options of 5.0 in the bits above."""
    return packet(0x82, struct.pack(">H", packet_id) + block(version, props) + string(topic) + bytes([qos]))


def unsubscribe(topic, packet_id=2, version=4):
    return packet(0xA2, struct.pack(">H", packet_id) + block(version) + string(topic))


def acknowledge(kind, packet_id):
    return packet(kind << 4 | (2 if kind == PUBREL else 0), struct.pack(">H", packet_id))


PING = b"\xc0\0"

# Length of the values of properties by their identifier; the others are strings, or pairs of them (0x26).
SIZES = {1: 1, 2: 4, 0x11: 4, 0x13: 2, 0x17: 1, 0x18: 4, 0x19: 1, 0x21: 2, 0x22: 2, 0x23: 2, 0x24: 1, 0x25: 1,
         0x27: 4, 0x28: 1, 0x29: 1, 0x2A: 1}


def take_number(data):
    """A Variable Byte Integer, and what follows it."""
    value = shift = 0
    for at, digit in enumerate(data):
        value |= (digit & 0x7F) << shift
        shift += 7
        if digit < 0x80:
            return value, data[at + 1:]
    raise AssertionError("no number")


def take_string(data):
    end = 2 + int.from_bytes(data[:2], "big")
    assert end <= len(data)
    return data[2:end], data[end:]


def take_properties(data):
    """Identifiers and values of a property block, and what follows it."""
    length, data = take_number(data)
    rest, after = data[:length], data[length:]
    found = []
    while rest:
        kind, rest = take_number(rest)
        if kind in SIZES:
            value, rest = int.from_bytes(rest[:SIZES[kind]], "big"), rest[SIZES[kind]:]
        elif kind == 0x0B:
            value, rest = take_number(rest)
        else:
            value, rest = take_string(rest)
            if kind == 0x26:
                second, rest = take_string(rest)
                value = (value, second)
        found.append((kind, value))
    return found, after


def message(flags, body, version):
    topic, rest = take_string(body)
    qos, packet_id, props = flags >> 1 & 3, None, []
    if qos:
        packet_id, rest = int.from_bytes(rest[:2], "big"), rest[2:]
        assert packet_id, "[MQTT-2.2.1-4]"
    if version == 5:
        props, rest = take_properties(rest)
    return Message(bool(flags & 8), qos, bool(flags & 1), topic.decode(), packet_id, props, rest)


class Raw:
    """A socket that sends bytes and takes whole packets off."""

    def __init__(self, broker, version=4):
        self.socket = socket.create_connection((broker.host, broker.port), WAIT_SECONDS)
        self.version = version

    def send(self, data):
        self.socket.sendall(data)
        return self

    def receive(self):
        """(type, flags, body) of the next packet; None when the broker has closed."""
        first = self._take(1)
        if first is None:
            return None
        length = shift = 0
        while True:
            digit = self._take(1)[0]
            length |= (digit & 0x7F) << shift
            shift += 7
            if digit < 0x80:
                kind, flags = first[0] >> 4, first[0] & 15
                assert kind == PUBLISH or flags == (2 if kind in (PUBREL, SUBSCRIBE, UNSUBSCRIBE) else 0), "[MQTT-2.1.3-1]"
                return kind, flags, self._take(length)

    def expect(self, kind, packet_id=None):
        """The body of the next packet, which is of this kind."""
        received = self.receive()
        assert received is not None and received[0] == kind, (kind, received)
        if packet_id is not None:
            assert struct.unpack(">H", received[2][:2])[0] == packet_id
        return received[2]

    def message(self):
        """The next packet, which is a PUBLISH."""
        received = self.receive()
        assert received is not None and received[0] == PUBLISH, received
        found = message(*received[1:], self.version)
        assert found.qos < 3 and not (found.dup and found.qos == 0), "[MQTT-3.3.1-4], [MQTT-3.3.1-2]"
        return found

    def acknowledge(self, kind, packet_id):
        return self.send(acknowledge(kind, packet_id))

    def publish(self, topic, payload=b"", qos=1, packet_id=1, **options):
        """Sends a message to the end of its exchange. Nothing else may be on its way to this socket."""
        self.send(publish(topic, payload, qos, packet_id, version=self.version, **options))
        if qos == 1:
            self.expect(PUBACK, packet_id)
        if qos == 2:
            self.expect(PUBREC, packet_id)
            self.acknowledge(PUBREL, packet_id).expect(PUBCOMP, packet_id)
        return self

    def subscribe(self, topic, qos=0, **options):
        """Subscribes to one filter, which is granted."""
        code = self.send(subscribe(topic, qos, version=self.version, **options)).expect(SUBACK)[-1]
        assert code == qos & 3, hex(code)
        return self

    def nothing(self):
        """Checks that the next packet is the answer to a ping, so that nothing else was sent."""
        self.send(PING).expect(PINGRESP)
        return self

    def end(self):
        """Waits until the broker closes. Returns the reason of a DISCONNECT or refusing CONNACK before it, if any."""
        received = self.receive()
        if received is None:
            return None
        code = {DISCONNECT: 0, CONNACK: 1}.get(received[0])
        assert code is not None, received
        assert self.receive() is None
        return received[2][code]

    def expect_closed(self, reason=None):
        """Checks that the broker closes. In 5.0 it may send one of these reasons first."""
        found = self.end()
        assert reason is None or found is None or found in reason, hex(found)

    def close(self):
        self.socket.close()

    def _take(self, count):
        data = b""
        while len(data) < count:
            try:
                piece = self.socket.recv(count - len(data))
            except ConnectionResetError:
                piece = b""
            if not piece:
                return None
            data += piece
        return data
