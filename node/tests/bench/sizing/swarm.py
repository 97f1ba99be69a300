"""Many clients on one thread. Each step waits until the nodes have confirmed it, or raises `Incomplete`."""

import select
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from broker import Broker

from .client import Client, Device
from .ledger import Incomplete, Ledger
from .transports import Stream, open_stream

READ_BYTES = 256 * 1024
SLOW_READ_INTERVAL_SECONDS = 0.2
# Connects or requests between two looks at the sockets. The backlog of a listener must not overflow.
BURST = 200
# Messages that the publisher has unacknowledged. It is below the default of `mqtt.receive_maximum`.
PUBLISH_WINDOW = 800


@dataclass(eq=False)
class Connection:
    client: Client
    stream: Stream
    # Framed bytes that the socket has not taken yet.
    unsent: bytearray


class Swarm:
    def __init__(self, nodes: list[Broker], wait_seconds: float) -> None:
        self.nodes = nodes
        self.ledger = Ledger()
        self.publisher = Device("publisher", node=-1, is_durable=False)
        # Clients whose connection a node has closed unasked.
        self.lost: list[Client] = []
        self.wait_seconds = wait_seconds
        self._poll = select.epoll()
        self._connections: dict[Device, Connection] = {}
        self._by_descriptor: dict[int, Connection] = {}
        self._writing: set[Connection] = set()
        self._slow: set[Connection] = set()
        self._next_slow_read = 0.0

    def __getitem__(self, device: Device) -> Client:
        """The client of a connected device. What the caller makes it send leaves with the next poll."""
        if device not in self._connections:
            self._check_losses()
        connection = self._connections[device]
        self._writing.add(connection)
        return connection.client

    def start_connect(self, device: Device, receive_maximum: int | None = None) -> Client:
        stream = open_stream(self.nodes[device.node % len(self.nodes)], device.listener, device.read_rate is not None)
        connection = Connection(Client(device, self.ledger, receive_maximum), stream, bytearray())
        self._connections[device] = self._by_descriptor[stream.socket.fileno()] = connection
        self._poll.register(stream.socket, select.EPOLLIN)
        self._write(connection)
        return connection.client

    def connect(self, devices: list[Device], receive_maximum: int | None = None) -> None:
        self._request(devices, lambda device: self.start_connect(device, receive_maximum), "CONNACK")

    def resume(self, devices: list[Device], receive_maximum: int | None = None) -> None:
        self.connect(devices, receive_maximum)
        if not all(self[device].has_session for device in devices):
            raise Incomplete("a session was lost")

    def subscribe(self, devices: list[Device], filters: list[str] | None = None, qos: int = 1) -> None:
        """Subscribes each device to `filters`, or else to its own."""
        self._request(devices, lambda device: self[device].subscribe(filters or device.filters, qos), "SUBACK")

    def unsubscribe(self, devices: list[Device], filters: list[str] | None = None) -> None:
        self._request(devices, lambda device: self[device].unsubscribe(filters or device.filters), "UNSUBACK")

    def join(self, devices: list[Device]) -> None:
        self.connect(devices)
        self.subscribe(devices)

    def leave(self, devices: list[Device], expiry_seconds: int | None = None) -> None:
        """Disconnects the devices. `expiry_seconds` replaces the Session Expiry Interval of an hour."""
        for device in devices:
            self[device].leave(expiry_seconds)
        self._wait_for_each(devices, lambda device: device not in self._connections, "the end of the connection")

    def cut(self, device: Device) -> None:
        """Breaks the connection without a DISCONNECT."""
        self._drop(self._connections[device])

    def throttle(self, devices: list[Device]) -> None:
        """From now on the devices read only at their rates."""
        for device in devices:
            connection = self._connections[device]
            self._poll.unregister(connection.stream.socket)
            self._slow.add(connection)

    def unthrottle(self, devices: list[Device]) -> None:
        for connection in self._slow.intersection(map(self._connections.get, devices)):
            self._slow.remove(connection)
            self._poll.register(connection.stream.socket, select.EPOLLIN)
            # TLS may hold decrypted bytes, of which epoll knows nothing.
            self._read(connection, READ_BYTES)

    def start_publish(self, topic: str, size: int = 100, receivers: int = 1, retain: bool = False) -> int:
        """Sends a message at QoS 1 that so many clients must get, and returns its serial number."""
        publisher = self[self.publisher]
        if publisher.responses_due >= PUBLISH_WINDOW:
            self.wait(lambda: publisher.responses_due <= PUBLISH_WINDOW // 2, "PUBACK")
        serial, payload = self.ledger.new_payload(size)
        if receivers:
            self.ledger.expect([serial], receivers)
        self[self.publisher].publish(topic, payload, retain=retain)
        return serial

    def publish(self, topics: Iterable[str], size: int = 100, receivers: int = 1, retain: bool = False) -> list[int]:
        serials = [self.start_publish(topic, size, receivers, retain) for topic in topics]
        self.wait_for_pubacks()
        return serials

    def wait_for_pubacks(self) -> None:
        publisher = self[self.publisher]
        self.wait(lambda: not publisher.responses_due, "PUBACK")

    def wait_for_deliveries(self) -> None:
        self.wait(lambda: not self.ledger.due, "all messages")

    def wait(self, is_done: Callable[[], bool], what: str) -> None:
        if not self.poll_until(lambda: bool(self.lost) or is_done(), self.wait_seconds):
            due = sum(self.ledger.due.values())
            raise Incomplete(f"waited {self.wait_seconds:.0f} s for {what}; {due:,} deliveries are due")
        self._check_losses()

    def poll_until(self, is_done: Callable[[], bool], seconds: float) -> bool:
        """Serves the connections, and returns whether `is_done` came true in time. Lost connections do not stop it."""
        deadline = time.monotonic() + seconds
        self._poll_once(0)
        while not is_done():
            if (left := deadline - time.monotonic()) <= 0:
                return False
            self._poll_once(min(left, 0.02))
        return True

    def idle(self, seconds: float) -> None:
        self.poll_until(lambda: False, seconds)

    def describe_losses(self) -> str:
        reasons = {"no DISCONNECT" if client.disconnect_reason is None else hex(client.disconnect_reason) for client in self.lost}
        return f"the nodes closed {len(self.lost):,} connections, with {' or '.join(sorted(reasons))}"

    def close(self) -> None:
        for connection in list(self._connections.values()):
            self._drop(connection)
        self._poll.close()

    def _check_losses(self) -> None:
        if self.lost:
            raise Incomplete(self.describe_losses())

    def _request(self, devices: list[Device], send: Callable[[Device], object], what: str) -> None:
        for number, device in enumerate(devices, 1):
            send(device)
            if number % BURST == 0:
                self._poll_once(0)
        self._wait_for_each(devices, lambda device: not self[device].responses_due, what)

    def _wait_for_each(self, devices: list[Device], is_done: Callable[[Device], bool], what: str) -> None:
        waiting = list(devices)

        def are_all_done() -> bool:
            while waiting and is_done(waiting[-1]):
                waiting.pop()
            return not waiting

        self.wait(are_all_done, what)

    def _poll_once(self, seconds: float) -> None:
        for connection in list(self._writing):
            self._write(connection)
        # A full socket is tried again after a millisecond.
        for descriptor, _ in self._poll.poll(min(seconds, 0.001) if self._writing else seconds):
            self._read(self._by_descriptor[descriptor], READ_BYTES)
        if self._slow and time.monotonic() >= self._next_slow_read:
            self._next_slow_read = time.monotonic() + SLOW_READ_INTERVAL_SECONDS
            for connection in list(self._slow):
                if rate := connection.client.device.read_rate:
                    self._read(connection, int(rate * SLOW_READ_INTERVAL_SECONDS))

    def _read(self, connection: Connection, limit: int) -> None:
        data = connection.stream.read(limit)
        if data is None:
            self._drop(connection)
            if not connection.client.is_leaving:
                self.lost.append(connection.client)
            return
        connection.client.receive(data)
        if connection.client.output:
            self._write(connection)

    def _write(self, connection: Connection) -> None:
        if output := connection.client.output:
            connection.unsent += connection.stream.frame(bytes(output))
            output.clear()
        if connection.unsent:
            del connection.unsent[: connection.stream.write(connection.unsent)]
        if connection.unsent:
            self._writing.add(connection)
        else:
            self._writing.discard(connection)

    def _drop(self, connection: Connection) -> None:
        if connection not in self._slow:
            self._poll.unregister(connection.stream.socket)
        self._slow.discard(connection)
        self._writing.discard(connection)
        del self._connections[connection.client.device]
        del self._by_descriptor[connection.stream.socket.fileno()]
        connection.stream.socket.close()
