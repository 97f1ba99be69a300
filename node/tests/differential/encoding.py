"""Steps as bytes."""

import raw

from .packets import Packet, Properties, encode_properties
from .steps import Connect, Disconnect, Message, Publish, Subscribe, Unsubscribe

# Stands for `~` in encoded packets. A connection replaces it with the script's namespace, which has the same length.
NAMESPACE = "~" * 8
# Not UTF-8, so that a broker must treat payloads as binary.
PADDING = b"\xff"


def expand(text: str) -> str:
    return text.replace("~", NAMESPACE)


def block(version: int, properties: Properties) -> bytes:
    return raw.block(version, encode_properties(properties))


def payload(message: Message) -> bytes:
    if not message.payload:
        return b""
    header_bytes = len(raw.string(expand(message.topic)) + block(5, message.properties)) + (2 if message.qos else 0)
    return message.payload.encode().ljust(message.length - header_bytes, PADDING)


def connect(step: Connect) -> bytes:
    client_id = f"~{step.client}" if step.client_id is None else step.client_id
    will = step.will and raw.Will(expand(step.will.topic), payload(step.will), step.will.qos, step.will.retain,
                                  encode_properties(step.will.properties))
    level = step.version | 0x80 if step.is_bridge else step.version
    return raw.connect(expand(client_id), level, step.clean, step.keep_alive, encode_properties(step.properties), will,
                       step.login)


def publish(step: Publish, version: int, omits_topic: bool = False) -> bytes:
    properties = step.properties if step.alias is None else step.properties | {"topic_alias": step.alias}
    return raw.publish("" if omits_topic else expand(step.topic), payload(step), step.qos, step.packet_id,
                       step.dup and step.qos > 0, version, step.retain, encode_properties(properties))


def subscribe(step: Subscribe, version: int) -> bytes:
    body = step.packet_id.to_bytes(2) + block(version, step.properties)
    for wanted in step.filters:
        options = wanted.no_local << 2 | wanted.retain_as_published << 3 | wanted.retain_handling << 4
        body += raw.string(expand(wanted.text)) + bytes([wanted.qos | (options if version == 5 else 0)])
    return raw.packet(0x82, body)


def unsubscribe(step: Unsubscribe, version: int) -> bytes:
    filters = b"".join(raw.string(expand(text)) for text in step.filters)
    return raw.packet(0xA2, step.packet_id.to_bytes(2) + block(version, step.properties) + filters)


def reason(version: int, code: int, properties: Properties) -> bytes:
    """The shortest form of a reason code with properties."""
    if version < 5 or not (code or properties):
        return b""
    return bytes([code]) + (block(version, properties) if properties else b"")


def disconnect(step: Disconnect, version: int) -> bytes:
    return raw.packet(0xE0, reason(version, step.code, step.properties))


def size(message: Packet) -> int:
    """The bytes that a received message takes in MQTT 5.0."""
    properties = encode_properties(dict(message.properties))
    return len(raw.publish(expand(message.topic), message.payload, message.qos, 1, version=5, props=properties))
