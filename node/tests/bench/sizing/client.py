"""One MQTT 5.0 client without its socket. It keeps no payload, so thousands can download at once."""

import struct
import zlib
from dataclasses import dataclass, field

import raw as mqtt

from .ledger import HEAD, Incomplete, Ledger

FILTERS_PER_PACKET = 1_000
PACKET_IDS = 65_535
# A bound for the bytes of a PUBLISH between its topic and its payload.
PROPERTIES_BYTES_MAX = 256


@dataclass(eq=False)
class Device:
    """What stays the same from one connection of a client to the next."""

    client_id: str
    filters: list[str] = field(default_factory=list)
    # The position of its node. It wraps around, so the same fleet fits one node and three.
    node: int = 0
    is_durable: bool = True
    # Bytes that it reads in a second. None is as fast as it can.
    read_rate: int | None = None
    listener: str = "mqtt"
    # Serial numbers of the messages that it has got.
    received: set[int] = field(default_factory=set)


@dataclass
class Download:
    """A PUBLISH whose payload is still arriving."""

    serial: int
    packet_id: bytes
    bytes_left: int
    expected_checksum: int
    checksum: int = 0


class Client:
    """Takes the bytes of the node, and collects its own in `output`."""

    def __init__(self, device: Device, ledger: Ledger, receive_maximum: int | None) -> None:
        self.device = device
        self.output = bytearray()
        # CONNACK, SUBACK, UNSUBACK and PUBACK packets that have not come yet.
        self.responses_due = 1
        self.has_session = False
        self.payload_bytes = 0
        # If set, it decodes nothing, and all bytes count as payload.
        self.only_counts_bytes = False
        self.disconnect_reason: int | None = None
        self.is_leaving = False
        self._held_acks: bytearray | None = None
        self._ledger = ledger
        self._input = b""
        self._download: Download | None = None
        self._packet_id = 0
        properties = mqtt.HOUR if device.is_durable else b""
        if receive_maximum:
            properties += struct.pack(">BH", 0x21, receive_maximum)
        self.output += mqtt.connect(device.client_id, 5, not device.is_durable, 0, properties)

    def subscribe(self, filters: list[str], qos: int = 1) -> None:
        self._send_filters(0x82, [mqtt.string(text) + bytes([qos]) for text in filters])

    def unsubscribe(self, filters: list[str]) -> None:
        self._send_filters(0xA2, [mqtt.string(text) for text in filters])

    def publish(self, topic: str, payload: bytes, qos: int = 1, retain: bool = False) -> None:
        self.output += mqtt.publish(topic, payload, qos, self._start_request() if qos else None, version=5, retain=retain)

    def leave(self, expiry_seconds: int | None) -> None:
        self.is_leaving = True
        properties = b"" if expiry_seconds is None else struct.pack(">BI", 0x11, expiry_seconds)
        self.output += mqtt.packet(0xE0, b"\0" + mqtt.block(5, properties))

    def hold_acks(self) -> None:
        self._held_acks = bytearray()

    def release_acks(self) -> None:
        self.output += self._held_acks or b""
        self._held_acks = None

    def drop_held_acks(self) -> None:
        self._held_acks = None

    def receive(self, data: bytes) -> None:
        if self.only_counts_bytes:
            self.payload_bytes += len(data)
            return
        view = memoryview(self._input + data if self._input else data)
        while view:
            used = self._continue_download(self._download, view) if self._download else self._take_packet(view)
            if not used:
                break
            view = view[used:]
        self._input = bytes(view)

    def _start_request(self) -> int:
        self.responses_due += 1
        self._packet_id = self._packet_id % PACKET_IDS + 1
        return self._packet_id

    def _send_filters(self, first_byte: int, entries: list[bytes]) -> None:
        for first in range(0, len(entries), FILTERS_PER_PACKET):
            head = struct.pack(">HB", self._start_request(), 0)
            self.output += mqtt.packet(first_byte, head + b"".join(entries[first : first + FILTERS_PER_PACKET]))

    def _take_packet(self, view: memoryview) -> int:
        """Returns the bytes that it has used, or 0 if it needs more."""
        length = 0
        for start, digit in enumerate(view[1:5], 2):
            length |= (digit & 0x7F) << 7 * (start - 2)
            if digit < 0x80:
                break
        else:
            return 0
        kind = view[0] >> 4
        body = view[start : start + length]
        if kind == mqtt.PUBLISH:
            used = self._start_download(view[0] >> 1 & 3, length, body)
            return used and start + used
        if len(body) < length:
            return 0
        self._take_response(kind, bytes(body))
        return start + length

    def _start_download(self, qos: int, length: int, body: memoryview) -> int:
        topic_end = 2 + int.from_bytes(body[:2])
        if len(body) < min(length, topic_end + PROPERTIES_BYTES_MAX):
            return 0
        properties = topic_end + (2 if qos else 0)
        assert body[properties] < 0x80, "the messages of the cases have few properties"
        payload = properties + 1 + body[properties]
        serial, checksum = HEAD.unpack_from(body, payload)
        self._download = Download(serial, bytes(body[topic_end:properties]), length - payload - HEAD.size, checksum)
        return payload + HEAD.size

    def _continue_download(self, download: Download, view: memoryview) -> int:
        piece = view[: download.bytes_left]
        download.checksum = zlib.crc32(piece, download.checksum)
        download.bytes_left -= len(piece)
        self.payload_bytes += len(piece)
        if not download.bytes_left:
            self._finish_download(download)
        return len(piece)

    def _finish_download(self, download: Download) -> None:
        if download.checksum != download.expected_checksum:
            raise Incomplete(f"{self.device.client_id} got a damaged payload")
        self._download = None
        self._ledger.note_arrival(download.serial, download.serial in self.device.received)
        self.device.received.add(download.serial)
        if download.packet_id and not self.is_leaving:
            (self.output if self._held_acks is None else self._held_acks).extend(b"\x40\x02" + download.packet_id)

    def _take_response(self, kind: int, body: bytes) -> None:
        if kind == mqtt.DISCONNECT:
            self.disconnect_reason = body[0] if body else 0
            return
        if kind == mqtt.CONNACK:
            self.has_session = bool(body[0])
            reasons = body[1:2]
        elif kind == mqtt.PUBACK:
            reasons = body[2:3]
        else:
            assert kind in (mqtt.SUBACK, mqtt.UNSUBACK), kind
            reasons = mqtt.take_properties(body[2:])[1]
        if max(reasons, default=0) >= 0x80:
            raise Incomplete(f"{self.device.client_id} was refused with {max(reasons):#x} in a packet of type {kind}")
        self.responses_due -= 1
