"""Properties by name, and the packets that a broker sends."""

from typing import Any, NamedTuple

import raw

Properties = dict[str, Any]

# MQTT 5.0, 2.2.2.2. A property that may be repeated has a tuple of values.
PROPERTY_IDS = {
    "payload_format": 0x01, "message_expiry": 0x02, "content_type": 0x03, "response_topic": 0x08, "correlation_data": 0x09,
    "subscription_ids": 0x0B, "session_expiry": 0x11, "assigned_client_id": 0x12, "server_keep_alive": 0x13,
    "authentication_method": 0x15, "authentication_data": 0x16, "request_problem_information": 0x17, "will_delay": 0x18,
    "request_response_information": 0x19, "response_information": 0x1A, "server_reference": 0x1C, "reason_string": 0x1F,
    "receive_maximum": 0x21, "topic_alias_maximum": 0x22, "topic_alias": 0x23, "maximum_qos": 0x24, "retain_available": 0x25,
    "user": 0x26, "maximum_packet_size": 0x27, "wildcards_available": 0x28, "subscription_ids_available": 0x29,
    "shares_available": 0x2A,
}
PROPERTY_NAMES = {number: name for name, number in PROPERTY_IDS.items()}
REPEATABLE = ("user", "subscription_ids")
KINDS = {getattr(raw, name): name for name in
         ("CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBACK", "UNSUBACK", "PINGRESP", "DISCONNECT", "AUTH")}


class Packet(NamedTuple):
    """What a client sees: a packet, the end of its connection, or a violation of the protocol."""

    kind: str
    topic: str = ""
    payload: bytes = b""
    qos: int = 0
    retain: bool = False
    dup: bool = False
    packet_id: int = 0
    session_present: bool = False
    codes: tuple[int, ...] = ()
    properties: tuple[tuple[str, Any], ...] = ()

    def property(self, name: str, default: Any = None) -> Any:
        return dict(self.properties).get(name, default) if self.properties else default

    def with_properties(self, **changes: Any) -> "Packet":
        """A copy with these properties. None removes one."""
        merged = dict(self.properties) | changes
        return self._replace(properties=tuple(sorted(item for item in merged.items() if item[1] is not None)))

    def __str__(self) -> str:
        fields = {name: value for name, value in self._asdict().items() if value and name not in ("kind", "codes", "properties")}
        values = [f"{name}={abbreviate(value)}" for name, value in (*fields.items(), *self.properties)]
        return " ".join([self.kind, *(f"0x{code:02X}" for code in self.codes), *values])


CLOSED = Packet("closed")


def abbreviate(value: Any) -> str:
    text = ascii(value)
    return text if len(text) <= 70 else f"{text[:30]}... (length {len(value)})"


def variable_integer(number: int) -> bytes:
    rest, digit = divmod(number, 128)
    return bytes([digit | 0x80]) + variable_integer(rest) if rest else bytes([digit])


def encode_properties(properties: Properties) -> bytes:
    """The properties without their length."""
    encoded = b""
    for name, values in properties.items():
        number = PROPERTY_IDS[name]
        for value in values if name in REPEATABLE else [values]:
            encoded += bytes([number])
            if number in raw.SIZES:
                encoded += value.to_bytes(raw.SIZES[number])
            elif name == "subscription_ids":
                encoded += variable_integer(value)
            elif name == "user":
                encoded += raw.string(value[0]) + raw.string(value[1])
            else:
                encoded += raw.string(value)
    return encoded


def name_properties(found: list[tuple[int, Any]]) -> tuple[tuple[str, Any], ...]:
    """Sorts the properties. Only the order of User Properties has a meaning."""
    if not found:
        return ()
    named: Properties = {}
    for number, value in found:
        name = PROPERTY_NAMES[number]
        assert name in REPEATABLE or name not in named, f"{name} is repeated"
        named[name] = (*named.get(name, ()), value) if name in REPEATABLE else value
    if "subscription_ids" in named:
        named["subscription_ids"] = tuple(sorted(named["subscription_ids"]))
    return tuple(sorted(named.items()))


def decode(first_byte: int, body: bytes, version: int) -> Packet:
    """The short and the long form of a packet give the same value."""
    kind = KINDS[first_byte >> 4]
    flags = first_byte & 15
    if kind == "PUBLISH":
        message = raw.message(flags, body, version)
        return Packet(kind, message.topic, message.payload, message.qos, message.retain, message.dup, message.packet_id or 0,
                      properties=name_properties(message.properties))
    assert flags == (2 if kind == "PUBREL" else 0), "[MQTT-2.1.3-1]"
    if kind == "PINGRESP":
        return Packet(kind)
    if kind in ("SUBACK", "UNSUBACK"):
        properties, codes = raw.take_properties(body[2:]) if version == 5 else ([], body[2:])
        return Packet(kind, packet_id=int.from_bytes(body[:2]), codes=tuple(codes), properties=name_properties(properties))
    header_bytes = {"CONNACK": 1, "DISCONNECT": 0, "AUTH": 0}.get(kind, 2)
    header = int.from_bytes(body[:header_bytes])
    rest = body[header_bytes:]
    assert version == 5 or len(body) == 2, "MQTT 3.x has no such field"
    properties = raw.take_properties(rest[1:])[0] if rest[1:] else []
    packet = Packet(kind, codes=(rest[0] if rest else 0,), properties=name_properties(properties))
    return packet._replace(session_present=bool(header)) if kind == "CONNACK" else packet._replace(packet_id=header)
