"""A socket that yields packets. It hides the namespace, resolves Topic Aliases, and checks the limits of its CONNECT."""

import contextlib
import socket
import struct

import raw

from .encoding import NAMESPACE
from .packets import CLOSED, Packet, decode
from .steps import FOREVER, Connect

# The path of a Unix socket, or a host and a port.
Address = str | tuple[str, int]
SEND_SECONDS = 60
PINGRESP = b"\xd0\0"


def violation(what: str) -> Packet:
    return Packet(f"violation: {what}")


class Connection:
    def __init__(self, address: Address, namespace: str, options: Connect) -> None:
        self.socket = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", SEND_SECONDS, 0))
        if not isinstance(address, str):
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A reset leaves no port in TIME_WAIT, so a long run does not use them up.
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.connect(address)
        self.fileno = self.socket.fileno
        self.namespace = namespace
        self.options = options
        self.is_open = True
        # Whether the client has sent its last byte, and waits for the broker to close.
        self.is_ending = False
        self.awaits_pingresp = False
        self.has_sent_since_ping = False
        self.unsent = b""
        self.unparsed = b""
        self.aliases_sent: dict[int, str] = {}
        self.aliases_received: dict[int, str] = {}

    def send(self, data: bytes) -> None:
        if not self.is_open or self.is_ending:
            return
        self.has_sent_since_ping = True
        self.unsent += data

    def flush(self) -> None:
        if not self.unsent:
            return
        # If the broker has closed the connection, `read` reports that.
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(self.unsent.replace(NAMESPACE.encode(), self.namespace.encode()))
        self.unsent = b""

    def ping(self) -> None:
        self.send(raw.PING)
        self.awaits_pingresp = True
        self.has_sent_since_ping = False

    def end(self) -> None:
        self.flush()
        self.is_ending = True
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self.is_open = False
        self.socket.close()

    def read(self) -> list[Packet]:
        """The packets that have arrived, except for responses to `ping`. The socket must be readable."""
        try:
            data = self.socket.recv(65536)
        except ConnectionError:
            data = b""
        if not data:
            self.close()
            return [violation("an incomplete packet"), CLOSED] if self.unparsed else [CLOSED]
        if data == PINGRESP and self.awaits_pingresp and not self.unparsed:
            self.awaits_pingresp = False
            return []
        self.unparsed += data
        packets = []
        while self.unparsed and (packet := self.take_packet()):
            if packet.kind == "PINGRESP" and self.awaits_pingresp:
                self.awaits_pingresp = False
            else:
                packets.append(packet)
        return packets

    def take_packet(self) -> Packet | None:
        header = self.unparsed[:5]
        if min(header[1:], default=0x80) >= 0x80:
            return None
        length, rest = raw.take_number(header[1:])
        start = len(header) - len(rest)
        end = start + length
        if len(self.unparsed) < end:
            return None
        body = self.unparsed[start:end]
        self.unparsed = self.unparsed[end:]
        if end > self.options.number("maximum_packet_size", FOREVER):
            return violation(f"a packet of {end} bytes [MQTT-3.1.2-24]")
        try:
            packet = decode(header[0], body, self.options.version)
        except (AssertionError, KeyError, ValueError) as error:
            return violation(f"the malformed packet {(header[:start] + body[:40]).hex()} ({error})")
        return self.restore_topic(packet) if packet.kind == "PUBLISH" else packet

    def restore_topic(self, message: Packet) -> Packet:
        topic = message.topic.replace(self.namespace, "~")
        alias = message.property("topic_alias")
        if alias is None:
            return message._replace(topic=topic)
        if not 1 <= alias <= self.options.number("topic_alias_maximum", 0):
            return violation(f"the Topic Alias {alias} is out of range [MQTT-3.3.2-11]")
        if topic:
            self.aliases_received[alias] = topic
        if alias not in self.aliases_received:
            return violation(f"the Topic Alias {alias} was never set")
        return message._replace(topic=self.aliases_received[alias])
