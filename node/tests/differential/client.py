"""One client of a script: it performs steps, keeps its side of the session, and records what arrives."""

from dataclasses import dataclass

import raw

from . import encoding
from .catalogue import later_packets
from .connection import Connection, violation
from .packets import Packet
from .steps import Acknowledge, Disconnect, Drop, Pipeline, Publish, Release, Send, Step, Subscribe, Unsubscribe


@dataclass
class Flight:
    """A QoS 1 or QoS 2 message from the broker whose exchange is not complete."""

    message: Packet
    # Whether its PUBLISH or PUBREL has arrived on the present connection.
    is_current: bool = True
    is_released: bool = False
    answers_pubrel: bool = False


class Client:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.flights: dict[int, Flight] = {}
        self.unreleased: dict[int, Publish] = {}
        self.has_joined_share = False
        # The connection on which each Packet Identifier last ended a QoS 2 exchange, by a PUBCOMP or a refusing PUBREC.
        self.completed: dict[int, Connection] = {}

    @property
    def current_flights(self) -> list[Flight]:
        return [flight for flight in self.flights.values() if flight.is_current]

    def perform(self, step: Step) -> None:
        self.connection.send(self.encode(step))
        if isinstance(step, Disconnect | Drop):
            self.connection.end()

    def encode(self, step: Step) -> bytes:
        version = self.connection.options.version
        match step:
            case Publish():
                return self.publish(step)
            case Subscribe():
                self.has_joined_share |= any(wanted.is_shared for wanted in step.filters)
                return encoding.subscribe(step, version)
            case Unsubscribe():
                return encoding.unsubscribe(step, version)
            case Release():
                self.unreleased.pop(step.packet_id, None)
                return raw.acknowledge(raw.PUBREL, step.packet_id)
            case Acknowledge():
                return self.acknowledge(step)
            case Disconnect():
                return encoding.disconnect(step, version)
            case Drop():
                return b""
            case Pipeline():
                return b"".join(map(self.encode, step.steps))
            case Send():
                return later_packets(version)[step.name].data
        raise TypeError(f"{step} needs a new connection")

    def publish(self, step: Publish) -> bytes:
        if step.qos == 2 and not step.releases:
            self.unreleased[step.packet_id] = step
        version = self.connection.options.version
        if version < 5 or step.alias is None:
            return encoding.publish(step, version)
        is_known = self.connection.aliases_sent.get(step.alias) == step.topic
        self.connection.aliases_sent[step.alias] = step.topic
        return encoding.publish(step, version, omits_topic=is_known)

    def acknowledge(self, step: Acknowledge) -> bytes:
        flights = self.current_flights
        if flights and step.which != "all":
            choose = min if step.which == "first" else max
            flights = [choose(flights, key=lambda flight: (comparable(flight.message), flight.is_released))]
        reason = encoding.reason(self.connection.options.version, step.code, step.properties)
        return b"".join(self.answer(flight, step.completes, reason) for flight in flights)

    def answer(self, flight: Flight, completes: bool = True, reason: bytes = b"") -> bytes:
        """The client's next packet in an exchange."""
        packet_id = flight.message.packet_id
        if flight.is_released:
            del self.flights[packet_id]
            self.completed[packet_id] = self.connection
            return raw.acknowledge(raw.PUBCOMP, packet_id)
        flight.answers_pubrel = completes
        is_refused = reason[:1] >= b"\x80"
        if flight.message.qos == 1 or is_refused:
            del self.flights[packet_id]
        if flight.message.qos == 2 and is_refused:
            self.completed[packet_id] = self.connection
        return raw.packet(0x40 if flight.message.qos == 1 else 0x50, packet_id.to_bytes(2) + reason)

    def is_repeated_pubrel(self, packet: Packet) -> bool:
        """Whether a member of a shared subscription has completed this exchange on an earlier connection."""
        if packet.kind != "PUBREL" or packet.packet_id in self.flights or not self.has_joined_share:
            return False
        return self.completed.get(packet.packet_id, self.connection) is not self.connection

    def receive(self, packet: Packet) -> Packet:
        """Reacts to a packet of the present connection, and returns it in the form that is compared."""
        match packet.kind:
            case "PUBLISH" if packet.qos:
                return self.receive_message(packet)
            case "PUBREL" if packet.packet_id in self.flights:
                return self.receive_pubrel(packet)
            case "PUBREC" if packet.codes[0] >= 0x80:
                self.unreleased.pop(packet.packet_id, None)
            case "PUBREC" if packet.packet_id not in self.unreleased:
                self.connection.send(raw.acknowledge(raw.PUBREL, packet.packet_id))
            case "CONNACK":
                for flight in self.flights.values():
                    flight.is_current = False
                if not packet.session_present:
                    self.flights.clear()
                    self.unreleased.clear()
        return comparable(packet)

    def receive_message(self, message: Packet) -> Packet:
        earlier = self.flights.get(message.packet_id)
        if earlier and (earlier.is_current or earlier.message.payload != message.payload):
            return violation(f"the Packet Identifier of {comparable(message)} is in use [MQTT-2.2.1-4]")
        if message.dup and not earlier:
            return violation(f"{comparable(message)} was not sent before with this Packet Identifier [MQTT-4.4.0-1]")
        flight = self.flights[message.packet_id] = Flight(message)
        if len(self.current_flights) > self.connection.options.number("receive_maximum", 65535):
            return violation(f"{comparable(message)} exceeds the Receive Maximum [MQTT-3.3.4-9]")
        if self.connection.options.acknowledges:
            self.connection.send(self.answer(flight))
        return comparable(message)

    def receive_pubrel(self, packet: Packet) -> Packet:
        flight = self.flights[packet.packet_id]
        flight.is_current = True
        flight.is_released = True
        if flight.answers_pubrel or self.connection.options.acknowledges:
            self.connection.send(self.answer(flight))
        return packet._replace(packet_id=0, topic=flight.message.topic, payload=flight.message.payload)


def comparable(packet: Packet) -> Packet:
    """Removes what differs between two runs on the same broker: names and numbers that it picks, and elapsed time."""
    if packet.kind == "CONNACK":
        names = ("assigned_client_id", "response_information")
        return packet.with_properties(**{name: "any" for name in names if packet.property(name)})
    if packet.kind != "PUBLISH":
        return packet
    if seconds := packet.property("message_expiry"):
        packet = packet.with_properties(message_expiry=seconds + -seconds % 600)
    return packet._replace(packet_id=0)
