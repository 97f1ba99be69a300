"""The clients of one script on one broker."""

import itertools
import select
from collections import defaultdict
from collections.abc import Iterator

import raw

from . import encoding
from .allowances import Allowances
from .catalogue import CLIENT_ID, first_packets
from .client import Client
from .connection import Address, Connection
from .packets import Packet
from .steps import MEMBERS, Connect, Open, Pipeline, Step

# What arrived during one step, by the name of the client.
Inboxes = dict[str, list[Packet]]

namespaces = (f"n{number:07}" for number in itertools.count())


def other_connection(client: str) -> str:
    """The inbox of a connection that was taken over, or that an `Open` step has made."""
    return f"{client} (other connection)"


class Stage:
    def __init__(self, addresses: list[Address], allowances: Allowances) -> None:
        self.allowances = allowances
        self.addresses = addresses
        self.namespace = next(namespaces)
        self.clients: dict[str, Client] = {}
        # Those that are open.
        self.connections: list[Connection] = []
        self.inboxes: Inboxes = defaultdict(list)

    def is_connected(self, name: str) -> bool:
        return name in self.clients and self.clients[name].connection.is_open

    def is_current(self, connection: Connection) -> bool:
        client = self.clients.get(connection.options.client)
        return client is not None and client.connection is connection

    def perform(self, step: Step) -> None:
        if isinstance(step, Connect):
            connection = self.connect(step)
            self.clients.setdefault(step.client, Client(connection)).connection = connection
            connection.send(encoding.connect(step))
        elif isinstance(step, Pipeline) and isinstance(step.steps[0], Connect):
            self.perform(step.steps[0])
            self.clients[step.client].perform(Pipeline(step.client, step.steps[1:]))
        elif isinstance(step, Open):
            client_id = CLIENT_ID[:-1] + step.client[0]
            data = first_packets(step.version)[step.name].data.replace(CLIENT_ID.encode(), client_id.encode())
            self.connect(Connect(step.client, step.version)).send(data)
        else:
            self.clients[step.client].perform(step)

    def connect(self, options: Connect) -> Connection:
        self.connections.append(Connection(self.addresses[options.node % len(self.addresses)], self.namespace, options))
        return self.connections[-1]

    def readable(self, seconds: float) -> list[Connection]:
        for connection in self.connections:
            connection.flush()
        return select.select(self.connections, [], [], seconds)[0]

    def read(self, seconds: float) -> Iterator[tuple[Connection, list[Packet]]]:
        """Waits until something arrives, or raises TimeoutError."""
        readable = self.readable(seconds)
        if not readable:
            raise TimeoutError(f"nothing arrived for {seconds} s")
        for connection in readable:
            packets = connection.read()
            if not connection.is_open:
                self.connections.remove(connection)
            yield connection, packets

    def deliver(self, connection: Connection, packet: Packet) -> None:
        name = connection.options.client
        if not self.is_current(connection):
            self.inboxes[other_connection(name)].append(packet)
            return
        client = self.clients[name]
        if client.is_repeated_pubrel(packet) and self.allowances.use("repeated-pubrel"):
            connection.send(raw.acknowledge(raw.PUBCOMP, packet.packet_id))
            return
        is_pooled = name in MEMBERS and packet.kind in ("PUBLISH", "PUBREL")
        self.inboxes["any member" if is_pooled else name].append(client.receive(packet))

    def unconfirmed(self) -> list[Connection]:
        """The connections with packets that the broker may not have read yet."""
        return [connection for connection in self.connections if connection.has_sent_since_ping]

    def awaits_pingresp(self) -> bool:
        return any(connection.awaits_pingresp for connection in self.connections)

    def take_inboxes(self) -> Inboxes:
        inboxes = self.inboxes
        self.inboxes = defaultdict(list)
        return inboxes

    def close(self) -> None:
        for connection in self.connections:
            connection.close()
