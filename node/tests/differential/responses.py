"""Accepted differences in mosquitto's responses."""

from .allowances import Allowances
from .packets import CLOSED, Packet
from .recorder import Recorder
from .stage import other_connection
from .steps import Connect, Release, Send, Step

NO_SUBSCRIBERS, TAKEN_OVER, UNKNOWN_PACKET_ID = 0x10, 0x8E, 0x92
# The default of `mqtt.session_expiry_max`.
SESSION_SECONDS_MAX = 90 * 86400


class Corrections:
    """Made before a step, because some responses depend on the state that the step changes."""

    def __init__(self, mosquitto: Recorder, step: Step) -> None:
        self.mosquitto = mosquitto
        self.step = step
        client = mosquitto.clients.get(step.client)
        self.was_version_5 = client is not None and client.connection.options.version == 5
        # Holdfast keeps no identifier for a message that it has acknowledged and dropped, as it does for 3.x.
        unreleased = client.unreleased if client else {}
        stored = [packet_id for packet_id, publish in unreleased.items() if not publish.topic.startswith("$SYS/")]
        is_unknown_release = isinstance(step, Release) and step.packet_id not in stored
        self.has_unknown_id = is_unknown_release or isinstance(step, Send) and step.name.startswith("unknown Packet Identifier")

    def apply(self) -> None:
        inbox = self.mosquitto.inboxes[self.step.client]
        inbox[:] = map(self.response, inbox)
        if isinstance(self.step, Connect):
            self.takeover(other_connection(self.step.client))

    def response(self, packet: Packet) -> Packet:
        use = self.mosquitto.allowances.use
        match packet.kind:
            case "CONNACK" if packet.codes == (0,):
                return connack(packet, self.step, self.mosquitto.allowances)
            case "PUBACK" if packet.codes == (NO_SUBSCRIBERS,) and use("no-matching-subscribers"):
                return packet._replace(codes=(0,))
            case "PUBREL" | "PUBCOMP" if self.has_unknown_id and self.was_version_5 and use("unknown-packet-identifier"):
                return packet._replace(codes=(UNKNOWN_PACKET_ID,))
        return packet

    def takeover(self, name: str) -> None:
        use = self.mosquitto.allowances.use
        if any(packet.kind == "PUBLISH" for packet in self.mosquitto.inboxes[name]) and use("own-will"):
            self.mosquitto.forget(name, "PUBLISH")
        inbox = self.mosquitto.inboxes[name]
        if inbox == [CLOSED] and self.was_version_5 and use("takeover-reason"):
            inbox.insert(0, Packet("DISCONNECT", codes=(TAKEN_OVER,)))


def connack(packet: Packet, step: Connect, allowances: Allowances) -> Packet:
    if step.number("session_expiry", 0) > SESSION_SECONDS_MAX and allowances.use("session-expiry-limit"):
        packet = packet.with_properties(session_expiry=SESSION_SECONDS_MAX)
    # Later versions of mosquitto have no highest Keep Alive by default.
    keeps_no_keep_alive = step.version == 5 and step.keep_alive == 0 and not packet.property("server_keep_alive")
    if keeps_no_keep_alive and allowances.use("default-limits"):
        packet = packet.with_properties(server_keep_alive=65535)
    if step.number("request_response_information", 0) and allowances.use("response-information"):
        packet = packet.with_properties(response_information="any")
    return packet
