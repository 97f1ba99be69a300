"""Illegal and unusual packets by name, most of them as the product of a mistake and a place.

A name is "KIND OF MISTAKE: details".
"""

import functools
from collections.abc import Callable, Iterator
from typing import NamedTuple

import raw

from .encoding import NAMESPACE
from .packets import PROPERTY_IDS, encode_properties

MALFORMED, PROTOCOL_ERROR, BAD_CLIENT_ID, BAD_METHOD = 0x81, 0x82, 0x85, 0x8C
BAD_FILTER, BAD_TOPIC, BAD_ALIAS, TOO_LARGE, QUOTA = 0x8F, 0x90, 0x94, 0x95, 0x97
# Return codes of MQTT 3.1.1. A broker also uses the first if it does not know the client's protocol.
BAD_PROTOCOL, REJECTED_ID = 0x01, 0x02
VALID_CONNECT = "valid: CONNECT and DISCONNECT"
TOPIC = f"{NAMESPACE}/a".encode()
CLIENT_ID = f"{NAMESPACE}?"
# No message of a script is in flight with this Packet Identifier.
UNUSED_ID = b"\xee\xee"

BAD_STRINGS = {
    "not UTF-8": [b"\xc3\x28", b"\xc3", b"\x80", b"\xc0\xaf", b"\xe0\x80\xaf", b"\xed\xa0\x80", b"\xf4\x90\x80\x80", b"\xff"],
    "null character": [b"\0"],
    "control character": [text.encode() for text in ("\x01", "\t", "\n", "\r\n", "\x1f", "\x7f", "\x80", "\x9f")],
    "noncharacter": [text.encode() for text in "\ufdd0\ufdef\ufffe\uffff\U0001fffe\U0010ffff"],
}
MESSAGE_PROPERTIES = {"payload_format", "message_expiry", "content_type", "response_topic", "correlation_data"}
ACKNOWLEDGEMENTS = {"PUBACK": 0x40, "PUBREC": 0x50, "PUBREL": 0x62, "PUBCOMP": 0x70}
# What a packet may have beside User Properties. MQTT 5.0, 2.2.2.2.
ALLOWED_PROPERTIES = {
    "CONNECT": {"session_expiry", "authentication_method", "authentication_data", "request_problem_information",
                "request_response_information", "receive_maximum", "topic_alias_maximum", "maximum_packet_size"},
    "will": MESSAGE_PROPERTIES | {"will_delay"},
    "PUBLISH": MESSAGE_PROPERTIES | {"topic_alias", "subscription_ids"},
    "SUBSCRIBE": {"subscription_ids"},
    "UNSUBSCRIBE": set(),
    "DISCONNECT": {"session_expiry", "reason_string"},
    **{kind: {"reason_string"} for kind in ACKNOWLEDGEMENTS},
}


class Entry(NamedTuple):
    name: str
    data: bytes
    # The reason code with which Holdfast ends the connection, if any. MQTT 3.x has only those below 0x80.
    code: int | None = None


Builder = Callable[[bytes], bytes]


@functools.cache
def later_packets(version: int) -> dict[str, Entry]:
    """Packets for a client that is connected."""
    entries = [*framing(version), *fields(version), *unusual(version), *(properties_after_connect() if version == 5 else ())]
    return {entry.name: entry for entry in entries}


@functools.cache
def first_packets(version: int) -> dict[str, Entry]:
    """Packets in the place of a valid CONNECT."""
    entries = [*connects(version), *(properties_of_connect() if version == 5 else ())]
    return {entry.name: without_session(entry) for entry in entries}


def without_session(entry: Entry) -> Entry:
    """A CONNECT that a broker may accept gets a client id of its own, and a DISCONNECT behind it."""
    if not entry.name.startswith(("valid", "control character", "noncharacter")):
        return entry
    return entry._replace(data=entry.data.replace(CLIENT_ID.encode(), f"{NAMESPACE}!".encode()) + b"\xe0\0")


def valid_packets(version: int, properties: bytes = b"") -> dict[str, bytes]:
    header = UNUSED_ID + raw.block(version, properties)
    reason = b"\0" + raw.block(version, properties) if version == 5 else b""
    return {
        "PUBLISH": raw.packet(0x32, raw.string(TOPIC) + header),
        "SUBSCRIBE": raw.packet(0x82, header + raw.string(TOPIC) + b"\0"),
        "UNSUBSCRIBE": raw.packet(0xA2, header + raw.string(TOPIC)),
        "DISCONNECT": raw.packet(0xE0, reason),
        **{kind: raw.packet(first_byte, UNUSED_ID + reason) for kind, first_byte in ACKNOWLEDGEMENTS.items()},
    }


def bad_strings(place: str, build: Builder) -> Iterator[Entry]:
    for mistake, endings in BAD_STRINGS.items():
        for ending in endings:
            yield Entry(f"{mistake}: {ending.hex()} in {place}", build(TOPIC + ending), MALFORMED)


def bad_properties(place: str, build: Builder) -> Iterator[Entry]:
    def build_with(**properties: object) -> bytes:
        return build(encode_properties(properties))

    allowed = ALLOWED_PROPERTIES[place]
    for name, number in PROPERTY_IDS.items():
        if name == "user":
            continue
        once = encode_properties({name: 1 if number in raw.SIZES else (1,) if name == "subscription_ids" else "x"})
        if name in allowed:
            yield Entry(f"repeated property: {name} in {place}", build(once * 2), PROTOCOL_ERROR)
        else:
            yield Entry(f"misplaced property: {name} in {place}", build(once), MALFORMED)
    for number in (0, 4, 0x2B, 0x7F):
        yield Entry(f"unknown property: {number} in {place}", build(bytes([number, 0])), MALFORMED)
    yield Entry(f"truncated property: in {place}", build(b"\x26\0\1k\xff\xff"), MALFORMED)
    if place in ("PUBREC", "PUBREL", "PUBCOMP"):
        return
    yield from bad_strings(f"a user property name of {place}", lambda text: build_with(user=[(text, "v")]))
    yield from bad_strings(f"a user property value of {place}", lambda text: build_with(user=[("k", text)]))
    for name in sorted(allowed & {"content_type", "response_topic", "reason_string"}):
        yield from bad_strings(f"{name} of {place}", lambda text, name=name: build_with(**{name: text}))
    if "response_topic" in allowed:
        for topic in ("a/+", "#", ""):
            yield Entry(f"invalid Response Topic: '{topic}' in {place}", build_with(response_topic=topic), PROTOCOL_ERROR)
        yield Entry(f"invalid value: payload_format 2 in {place}", build_with(payload_format=2), PROTOCOL_ERROR)


def framing(version: int) -> Iterator[Entry]:
    valid = valid_packets(version) | {"PINGREQ": raw.PING}
    for kind, data in valid.items():
        body = data[2:]
        if kind != "PUBLISH":
            for bit in (1, 2, 4, 8):
                yield Entry(f"wrong flags: bit {bit} of {kind}", raw.packet(data[0] ^ bit, body), MALFORMED)
            yield Entry(f"surplus byte: in {kind}", raw.packet(data[0], body + b"\0"), MALFORMED)
        shortest = 2 if kind in ACKNOWLEDGEMENTS else 0 if kind == "DISCONNECT" else len(body)
        for length in range(shortest):
            if kind.endswith("SUBSCRIBE") and body[length:].startswith(raw.string(TOPIC)):
                yield Entry(f"no filter: in {kind}", raw.packet(data[0], body[:length]), PROTOCOL_ERROR)
            else:
                yield Entry(f"truncated: {kind} after {length} bytes", raw.packet(data[0], body[:length]), MALFORMED)
        if UNUSED_ID in data:
            yield Entry(f"Packet Identifier 0: in {kind}", data.replace(UNUSED_ID, b"\0\0"), PROTOCOL_ERROR)
    empty = raw.block(version)
    yield Entry("wrong type: 0", b"\0\0", MALFORMED)
    yield Entry("wrong type: CONNECT", raw.connect(CLIENT_ID, version), PROTOCOL_ERROR)
    yield Entry("wrong type: CONNACK", raw.packet(0x20, b"\0\0" + empty), PROTOCOL_ERROR)
    yield Entry("wrong type: SUBACK", raw.packet(0x90, UNUSED_ID + empty + b"\0"), PROTOCOL_ERROR)
    yield Entry("wrong type: UNSUBACK", raw.packet(0xB0, UNUSED_ID + empty + empty), PROTOCOL_ERROR)
    yield Entry("wrong type: PINGRESP", b"\xd0\0", PROTOCOL_ERROR)
    yield Entry("wrong type: AUTH", raw.packet(0xF0, b"\x19\4\x15\0\1m"), PROTOCOL_ERROR)
    yield Entry("too large: 256 MiB", b"\x30\xff\xff\xff\x7f", TOO_LARGE)
    yield Entry("long length: five bytes", b"\x30\xff\xff\xff\xff\x7f", MALFORMED)
    yield Entry("long length: Remaining Length", b"\x62\x82\0" + UNUSED_ID, MALFORMED if version == 5 else None)


def fields(version: int) -> Iterator[Entry]:
    publish = functools.partial(raw.publish, payload=b"x", packet_id=0xEEEE, version=version)
    subscribe = functools.partial(raw.subscribe, packet_id=0xEEEE, version=version)
    unsubscribe = functools.partial(raw.unsubscribe, packet_id=0xEEEE, version=version)
    yield Entry("wrong flags: QoS 3", publish(TOPIC, qos=3), MALFORMED)
    yield Entry("wrong flags: DUP at QoS 0", publish(TOPIC, dup=True), MALFORMED)
    for limit, topic in (("4,097 bytes", TOPIC.ljust(4097, b"a")), ("129 levels", TOPIC + b"/a" * 127)):
        yield Entry(f"over a limit: a topic of {limit}", publish(topic), BAD_TOPIC)
        yield Entry(f"filter over a limit: {limit}", subscribe(topic))
    yield from bad_strings("a topic", publish)
    yield from bad_strings("a retained topic", functools.partial(publish, qos=1, retain=True))
    for qos in range(3):
        yield Entry(f"invalid topic: empty at QoS {qos}", publish("", qos=qos), PROTOCOL_ERROR)
        for ending in ("/+", "/#", "+", "#b"):
            yield Entry(f"invalid topic: a{ending} at QoS {qos}", publish(TOPIC + ending.encode(), qos=qos), BAD_TOPIC)
    for kind, build in (("SUBSCRIBE", subscribe), ("UNSUBSCRIBE", unsubscribe)):
        yield from bad_strings(f"a filter of {kind}", build)
        for text in ("", "a#", "a/#/b", "#/", "a+", "+a", "a/++", "##", "a/+#", "$share/g/a#"):
            yield Entry(f"invalid filter: '{text}' in {kind}", build(text), MALFORMED)
        for text in ("$share/", "$share/g", "$share/g/", "$share//a", "$share/+/a", "$share/#", "$share/g+/a"):
            yield Entry(f"invalid share: '{text}' in {kind}", build(text), MALFORMED)
    for options in (0x03, 0x30, 0x40, 0x80) if version == 5 else (0x03, 0x04, 0x08, 0x10, 0x20, 0x40, 0x80):
        code = MALFORMED if options >= 0x40 else PROTOCOL_ERROR
        yield Entry(f"invalid options: 0x{options:02X}", subscribe(TOPIC, options), code)


def unusual(version: int) -> Iterator[Entry]:
    valid = valid_packets(version, encode_properties({"reason_string": "why", "user": [("k", "v")]}))
    for kind, first_byte in ACKNOWLEDGEMENTS.items():
        yield Entry(f"unknown Packet Identifier: in {kind}", raw.packet(first_byte, UNUSED_ID))
        if version == 5:
            code = b"\x92" if kind in ("PUBREL", "PUBCOMP") else b"\x80"
            yield Entry(f"unknown Packet Identifier: in {kind} with an error", raw.packet(first_byte, UNUSED_ID + code))
            yield Entry(f"unknown Packet Identifier: in {kind} with properties", valid[kind])


def properties_after_connect() -> Iterator[Entry]:
    for kind in valid_packets(5):
        yield from bad_properties(kind, lambda properties, kind=kind: valid_packets(5, properties)[kind])
    for kind, name, value, code in (
        ("PUBLISH", "topic_alias", 0, BAD_ALIAS), ("PUBLISH", "topic_alias", 33, BAD_ALIAS),
        ("PUBLISH", "topic_alias", 65535, BAD_ALIAS), ("PUBLISH", "subscription_ids", (1,), PROTOCOL_ERROR),
        ("SUBSCRIBE", "subscription_ids", (0,), PROTOCOL_ERROR), ("SUBSCRIBE", "subscription_ids", (1 << 28,), MALFORMED),
    ):
        yield Entry(f"invalid value: {name} {value} in {kind}", valid_packets(5, encode_properties({name: value}))[kind], code)
    many = encode_properties({"user": [("k", "v")] * 129})
    yield Entry("over a limit: 129 User Properties", valid_packets(5, many)["PUBLISH"], QUOTA)
    yield Entry("invalid topic: an unknown alias", raw.publish("", b"x", version=5, props=b"\x23\0\x09"), PROTOCOL_ERROR)
    yield Entry("invalid options: No Local on a share", raw.subscribe(b"$share/g/" + TOPIC, 4, version=5), PROTOCOL_ERROR)
    yield Entry("long length: Property Length", raw.packet(0x30, raw.string(TOPIC) + b"\x80\0"), MALFORMED)
    yield Entry("long length: Subscription Identifier", valid_packets(5, b"\x0b\x81\0")["SUBSCRIBE"], MALFORMED)
    for code in (0x01, 0x11, 0x8D, 0xFF):
        for kind, first_byte in ACKNOWLEDGEMENTS.items():
            yield Entry(f"invalid reason: {code} in {kind}", raw.packet(first_byte, UNUSED_ID + bytes([code])), PROTOCOL_ERROR)
        yield Entry(f"invalid reason: {code} in DISCONNECT", raw.packet(0xE0, bytes([code])), PROTOCOL_ERROR)


def connects(version: int) -> Iterator[Entry]:
    connect = functools.partial(raw.connect, CLIENT_ID, version)
    body = connect()[2:]
    yield Entry(VALID_CONNECT, connect())
    yield Entry("over a limit: client id", raw.connect("i" * 1025, version), BAD_CLIENT_ID if version == 5 else REJECTED_ID)
    for kind, data in (valid_packets(version) | {"PINGREQ": raw.PING}).items():
        yield Entry(f"no CONNECT: {kind}", data)
    for name in ("", "mqtt", "MQTX", "MQTTT", "MQIsdp"):
        yield Entry(f"wrong protocol: name '{name}'", raw.packet(0x10, raw.string(name) + body[6:]), BAD_PROTOCOL)
    for level in (0, 2, 3, 6, 255):
        yield Entry(f"wrong protocol: level {level}", raw.packet(0x10, body[:6] + bytes([level]) + body[7:]), BAD_PROTOCOL)
    for bit in (1, 2, 4, 8):
        yield Entry(f"wrong flags: bit {bit} of CONNECT", raw.packet(0x10 | bit, body), MALFORMED)
    for name, flags in (("reserved", 0x01), ("will", 0x04), ("will QoS", 0x08), ("will retain", 0x20), ("password", 0x40),
                        ("user name", 0x80)):
        yield Entry(f"wrong Connect Flags: only {name}", raw.packet(0x10, body[:7] + bytes([2 | flags]) + body[8:]), MALFORMED)
    yield Entry("wrong Connect Flags: will QoS 3", connect(will=raw.Will(TOPIC, qos=3)), MALFORMED)
    if version < 5:
        yield Entry("wrong Connect Flags: a password without a user", raw.packet(0x10, body[:7] + b"\x42" + body[8:] + b"\0\1p"))
    yield Entry("surplus byte: in CONNECT", raw.packet(0x10, body + b"\0"), MALFORMED)
    whole = connect(will=raw.Will(TOPIC, b"w"), login=("u", "p"))[2:]
    for length in range(len(whole)):
        has_level = length >= 7
        yield Entry(f"truncated: CONNECT after {length} bytes", raw.packet(0x10, whole[:length]),
                    MALFORMED if has_level else None)
    for topic in ("", "a/+", "#"):
        yield Entry(f"invalid topic: '{topic}' in will", connect(will=raw.Will(topic)), BAD_TOPIC)
    yield from bad_strings("a client id", lambda text: raw.connect(text, version))
    yield from bad_strings("a user name", lambda text: connect(login=(text, "p")))
    yield from bad_strings("a will topic", lambda text: connect(will=raw.Will(text)))


def properties_of_connect() -> Iterator[Entry]:
    connect = functools.partial(raw.connect, CLIENT_ID, 5)
    yield from bad_properties("CONNECT", lambda properties: connect(props=properties))
    yield from bad_properties("will", lambda properties: connect(will=raw.Will(TOPIC, properties=properties)))
    for name, value in (("receive_maximum", 0), ("maximum_packet_size", 0), ("request_problem_information", 2),
                        ("request_response_information", 2), ("authentication_data", "x"), ("authentication_method", "x")):
        code = BAD_METHOD if name == "authentication_method" else PROTOCOL_ERROR
        yield Entry(f"invalid value: {name} {value} in CONNECT", connect(props=encode_properties({name: value})), code)
