"""The clients of one script on mosquitto."""

import contextlib
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from .allowances import Allowances
from .connection import Address, Connection
from .deliveries import Session
from .packets import Packet
from .stage import Stage
from .steps import OBSERVER, Connect, Publish, Step, Subscribe, Unsubscribe
from .subscriptions import subscription

PATIENCE_SECONDS = 60
# The properties of CONNECT that a `Session` applies in mosquitto's place.
LIMITS = {"receive_maximum": "receive-maximum", "maximum_packet_size": "maximum-packet-size"}


def may_fill_socket(packets: list[Packet]) -> bool:
    return len(packets) > 5 or any(len(packet.payload) > 1000 for packet in packets)


class Recorder(Stage):
    def __init__(self, address: Address, allowances: Allowances) -> None:
        super().__init__([address], allowances)
        self.sessions: dict[str, Session] = {}

    def play(self, step: Step) -> None:
        """Performs a step, and collects everything that follows from it."""
        will = self.sessions[step.client].options.will if step.client in self.sessions else None
        observed_before = len(self.inboxes[OBSERVER])
        if isinstance(step, Connect) and step.client in self.sessions:
            self.sessions[step.client].check_return(self.clients[step.client])
        self.perform(self.without_limits(step) if isinstance(step, Connect) else step)
        self.settle(step)
        message = step if isinstance(step, Publish) else will
        if message and len(self.inboxes[OBSERVER]) > observed_before:
            for name, session in self.sessions.items():
                session.check_publish(self.clients[name], message)

    def settle(self, step: Step) -> None:
        while True:
            for connection, packets in self.collect().items():
                self.dispatch(step, connection, packets)
            for name, session in self.sessions.items():
                client = self.clients[name]
                while session.waiting and client.connection.is_open and (message := session.next_message(client)):
                    self.deliver(client.connection, message)
            if not self.unconfirmed():
                return

    def forget(self, client: str, *kinds: str) -> bool:
        """Removes the responses to a step that only mosquitto got. Returns whether there were any."""
        inbox = self.inboxes[client]
        self.inboxes[client] = [packet for packet in inbox if packet.kind not in kinds]
        return len(self.inboxes[client]) < len(inbox)

    def without_limits(self, step: Connect) -> Connect:
        return replace(step, properties={name: value for name, value in step.properties.items()
                                         if name not in LIMITS or LIMITS[name] == self.allowances.without})

    def collect(self) -> dict[Connection, list[Packet]]:
        """Mosquitto has one thread. When it answers a ping, it has written all that earlier packets have caused."""
        arrived: dict[Connection, list[Packet]] = defaultdict(list)
        senders = self.unconfirmed()
        self.ping(senders, arrived)
        if not all(connection.is_open for connection in senders):
            # It publishes a will after it has closed the connection.
            self.ping(self.connections[:1], arrived)
        # A Unix socket is readable as soon as the write returns.
        with contextlib.suppress(TimeoutError):
            for connection, packets in self.read(0):
                arrived[connection] += packets
        # Another ping fetches what did not fit into the socket, or into one read.
        self.ping([one for one in self.connections if one.unparsed or may_fill_socket(arrived.get(one, []))], arrived)
        return arrived

    def ping(self, connections: Iterable[Connection], arrived: dict[Connection, list[Packet]]) -> None:
        for connection in connections:
            connection.ping()
        while self.awaits_pingresp():
            for connection, packets in self.read(PATIENCE_SECONDS):
                arrived[connection] += packets

    def dispatch(self, step: Step, connection: Connection, packets: list[Packet]) -> None:
        name = connection.options.client
        is_current = self.is_current(connection)
        messages = []
        for packet in packets:
            if is_current and packet.kind == "PUBLISH":
                messages.append(packet)
            elif not (packet.kind == "PUBREL" and packet.packet_id in self.sessions[name].discarded):
                self.deliver(connection, packet)
                if is_current:
                    self.track(step, packet)
        if not messages:
            return
        if isinstance(step, Subscribe) and step.filters[0].is_shared and self.allowances.use("retained-to-share"):
            for message in messages:
                self.sessions[name].discard(self.clients[name], message)
        else:
            self.sessions[name].accept(self.clients[name], messages, step)

    def track(self, step: Step, response: Packet) -> None:
        """Follows the state of the session that a response confirms."""
        match step, response.kind:
            case Connect(), "CONNACK" if response.codes == (0,):
                if not response.session_present:
                    self.sessions[step.client] = Session(step, self.allowances)
                self.sessions[step.client].resume(step)
            case Subscribe(), "SUBACK":
                session = self.sessions[step.client]
                session.subscriptions |= {wanted.text: subscription(wanted, step, session.options) for wanted in step.filters}
            case Unsubscribe(), "UNSUBACK":
                for text in step.filters:
                    self.sessions[step.client].subscriptions.pop(text, None)
