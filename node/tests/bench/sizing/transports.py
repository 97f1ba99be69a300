"""TCP, TLS and WebSocket connections that do not block once they are open."""

import socket
import ssl
import struct

from broker import Broker

HANDSHAKE_SECONDS = 60
# The kernel sizes the node's send buffer by the segment. With the 64 KiB of loopback it would take megabytes off the node.
SLOW_SEGMENT_BYTES = 1_400
SLOW_BUFFER_BYTES = 8_192
UPGRADE = (
    b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
)
# The certificate is the one that this program has just made for its node on loopback.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE


class Stream:
    """MQTT bytes over a socket."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        connection.setblocking(False)

    def frame(self, data: bytes) -> bytes:
        return data

    def write(self, data: bytearray) -> int:
        """Returns how many of the framed bytes the socket took."""
        try:
            return self.socket.send(data)
        except (BlockingIOError, ssl.SSLWantWriteError):
            return 0
        except (ConnectionError, ssl.SSLEOFError):
            # The next read reports the end.
            return len(data)

    def read(self, limit: int) -> bytes | None:
        """The bytes that have come, which may be none. None means that the node has closed the connection."""
        try:
            return self.socket.recv(limit) or None
        except (BlockingIOError, ssl.SSLWantReadError):
            return b""
        except (ConnectionError, ssl.SSLEOFError):
            return None


class WebSocket(Stream):
    """MQTT bytes in binary frames. RFC 6455, 5.2."""

    def __init__(self, connection: socket.socket) -> None:
        connection.sendall(UPGRADE)
        response = b""
        while not response.endswith(b"\r\n\r\n") and (piece := connection.recv(1024)):
            response += piece
        assert response.startswith(b"HTTP/1.1 101"), response
        super().__init__(connection)
        self._partial_header = b""
        self._frame_bytes_left = 0
        self._is_data = True

    def frame(self, data: bytes) -> bytes:
        length = bytes([0x80 | len(data)]) if len(data) < 126 else struct.pack(">BH", 0x80 | 126, len(data))
        # A mask of zeros leaves the data as it is.
        return b"\x82" + length + bytes(4) + data

    def read(self, limit: int) -> bytes | None:
        data = super().read(limit)
        if not data:
            return data
        data = self._partial_header + data
        pieces = []
        while data:
            if self._frame_bytes_left:
                piece = data[: self._frame_bytes_left]
                pieces.append(piece if self._is_data else b"")
                self._frame_bytes_left -= len(piece)
                data = data[len(piece) :]
                continue
            header_bytes = {126: 4, 127: 10}.get(data[1], 2) if len(data) > 1 else 2
            if len(data) < header_bytes:
                break
            self._is_data = not data[0] & 8
            self._frame_bytes_left = int.from_bytes(data[2:header_bytes] or data[1:2])
            data = data[header_bytes:]
        self._partial_header = data
        return b"".join(pieces)


def open_stream(node: Broker, listener: str, is_slow: bool) -> Stream:
    """Connects to a listener of the kind mqtt, mqtts or ws. A slow connection has the small buffers of a device."""
    connection = socket.socket()
    connection.settimeout(HANDSHAKE_SECONDS)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # A reset frees the port at once.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    if is_slow:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SLOW_SEGMENT_BYTES)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_BUFFER_BYTES)
    connection.connect((node.host, node.addresses[listener][0]))
    if listener == "ws":
        return WebSocket(connection)
    return Stream(TLS.wrap_socket(connection) if listener == "mqtts" else connection)
