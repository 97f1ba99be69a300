"""Accepted differences for the packets of the catalogue."""

import re
from dataclasses import replace

from .catalogue import BAD_FILTER, UNUSED_ID, VALID_CONNECT, first_packets, later_packets
from .packets import CLOSED, Packet
from .recorder import Recorder
from .stage import other_connection
from .steps import Disconnect, Drop, Filter, Open, Send, Step, Subscribe, Unsubscribe

PACKET_ID = int.from_bytes(UNUSED_ID)
# The packets that only Holdfast refuses, by the name of the difference.
ONLY_HOLDFAST_REFUSES = {
    "tolerated-framing": re.compile(
        r"wrong flags: (bit \d of (PUBACK|PUBREC|PUBCOMP|PINGREQ)|DUP at QoS 0)|surplus byte: in (PUB|PINGREQ)"
        r"|wrong type: (SUBACK|UNSUBACK|PINGRESP)|long length: Remaining Length"),
    "tolerated-values": re.compile(
        r"invalid (reason|Response Topic|options: No Local)|misplaced property: server_reference in DISCONNECT"
        r"|invalid value: (payload_format|authentication_data|subscription_ids .* in PUBLISH)"),
    "size-limits": re.compile(r"over a limit"),
}
# Mosquitto refuses these packets too, but they change its session.
SIDE_EFFECTS = {
    "wrong type: CONNECT": "second-connect",
    "surplus byte: in SUBSCRIBE": "partly-valid-packet",
    "surplus byte: in UNSUBSCRIBE": "partly-valid-packet",
}
UNFORWARDED_STRING = re.compile(
    r"(?:control character|noncharacter): \w+ in "
    r"(?:a client id|a user name|(?:a user property \w+|reason_string) of (?!PUBLISH|will)(\w+))")


def equivalent(mosquitto: Recorder, step: Send | Open) -> Step:
    """The same packet without a string that only mosquitto refuses."""
    match = UNFORWARDED_STRING.fullmatch(step.name)
    if not match or not mosquitto.allowances.use("unforwarded-strings"):
        return step
    return {
        "SUBSCRIBE": Subscribe(step.client, [Filter("~/a")], packet_id=PACKET_ID),
        "UNSUBSCRIBE": Unsubscribe(step.client, ["~/a"], packet_id=PACKET_ID),
        "DISCONNECT": Disconnect(step.client),
        "PUBACK": Send(step.client, "unknown Packet Identifier: in PUBACK"),
    }.get(match[1], replace(step, name=VALID_CONNECT))


def only_holdfast_refuses(mosquitto: Recorder, name: str) -> bool:
    return any(pattern.match(name) and mosquitto.allowances.use(difference)
               for difference, pattern in ONLY_HOLDFAST_REFUSES.items())


def send(mosquitto: Recorder, step: Send) -> None:
    options = mosquitto.sessions[step.client].options
    version = options.version
    code = later_packets(version)[step.name].code
    if response := refused_filter(mosquitto, step.name, version):
        mosquitto.inboxes[step.client].append(response)
        return
    has_side_effect = step.name in SIDE_EFFECTS and mosquitto.allowances.use(SIDE_EFFECTS[step.name])
    is_tolerated = code and only_holdfast_refuses(mosquitto, step.name)
    mosquitto.play(Drop(step.client) if has_side_effect or is_tolerated else step)
    if code and version == 5:
        state_reason(mosquitto, step.client, Packet("DISCONNECT", codes=(code,)))


def refused_filter(mosquitto: Recorder, name: str, version: int) -> Packet | None:
    """The response if Holdfast refuses a filter and keeps the connection."""
    mistake = name.partition(":")[0]
    differences = {"invalid share": "invalid-share", "filter over a limit": "size-limits"}
    if version == 5:
        differences["invalid filter"] = "invalid-filter"
    if mistake not in differences or not mosquitto.allowances.use(differences[mistake]):
        return None
    if name.endswith("UNSUBSCRIBE"):
        return Packet("UNSUBACK", packet_id=PACKET_ID, codes=(BAD_FILTER,) if version == 5 else ())
    return Packet("SUBACK", packet_id=PACKET_ID, codes=(BAD_FILTER if version == 5 else 0x80,))


def open_connection(mosquitto: Recorder, step: Open) -> None:
    inbox = other_connection(step.client)
    if only_holdfast_refuses(mosquitto, step.name):
        mosquitto.inboxes[inbox].append(CLOSED)
    else:
        mosquitto.play(step)
    code = first_packets(step.version)[step.name].code
    if code and (step.version == 5 or code < 0x80):
        state_reason(mosquitto, inbox, Packet("CONNACK", codes=(code,)))


def state_reason(mosquitto: Recorder, inbox: str, refusal: Packet) -> None:
    """If mosquitto has closed the connection, Holdfast must do so with the reason code of the catalogue."""
    packets = mosquitto.inboxes[inbox]
    if CLOSED in packets and refusal not in packets and mosquitto.allowances.use("reason-codes"):
        mosquitto.forget(inbox, refusal.kind)
        mosquitto.inboxes[inbox].insert(-1, refusal)
