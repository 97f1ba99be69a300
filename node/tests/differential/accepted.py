"""The differences from mosquitto that Holdfast keeps. Any other difference fails the test.

The code that makes room for a difference names it, so search for the name to see its exact extent. Each example differs
unless its entry is applied. Statements are those of MQTT 5.0, and functions those of mosquitto's source.
"""

from dataclasses import dataclass, replace
from enum import Enum

from .steps import (
    FOREVER,
    HOUR,
    Acknowledge,
    Connect,
    Disconnect,
    Drop,
    Filter,
    Open,
    Publish,
    Release,
    Script,
    Send,
    Subscribe,
    Unsubscribe,
    Will,
)

# The version of Debian 12. Later ones have fewer faults, so some examples do not differ there.
MOSQUITTO_VERSION = "2.0.11"


class Reason(Enum):
    SPECIFICATION = "the specification, or a choice that it leaves"
    SAFETY = "safety"
    GUARANTEE = "a guarantee of Holdfast"
    RELEASED = "released behaviour"
    MOSQUITTO_FAULT = "a fault of mosquitto"


@dataclass(frozen=True)
class Accepted:
    reason: Reason
    explanation: str
    example: Script
    # Whether a device or an operator would notice. docs/reference/mosquitto-differences.md then has it, marked with its name.
    is_noticed: bool = True


DURABLE = Connect("a", clean=False, properties={"session_expiry": HOUR})
ONE_AT_A_TIME = Connect("a", properties={"receive_maximum": 1}, acknowledges=False)
SUBSCRIBE = Subscribe("a", [Filter("~/#", qos=1)])
JOIN = Subscribe("a", [Filter("$share/~/~/#", qos=2)])
PUBLISH = Publish("b", "~/a", qos=1)
RETAIN = replace(PUBLISH, retain=True)
# One message is unacknowledged, and one waits.
BACKLOG = [ONE_AT_A_TIME, SUBSCRIBE, PUBLISH, PUBLISH]

ACCEPTED = {
    # Connections
    "default-limits": Accepted(
        Reason.SPECIFICATION,
        "CONNACK announces a Receive Maximum of 1,000, 32 Topic Aliases and a Maximum Packet Size of 8 MiB. Mosquitto has 20, 10 "
        "and none, and sends a 3.x client only 20 unacknowledged messages. The test gives it Holdfast's values.",
        [Connect("a")]),
    "session-expiry-limit": Accepted(
        Reason.SAFETY,
        "A session keeps messages on disk, so Holdfast lowers its expiry to 90 days, and says so in CONNACK (3.2.2.3.2).",
        [Connect("a", properties={"session_expiry": FOREVER})]),
    "response-information": Accepted(
        Reason.SPECIFICATION,
        "Holdfast answers a request for Response Information, which is optional (3.1.2.11.6).",
        [Connect("a", properties={"request_response_information": 1})], is_noticed=False),
    "takeover-reason": Accepted(
        Reason.MOSQUITTO_FAULT,
        "Mosquitto closes the old connection without DISCONNECT 0x8E [MQTT-3.1.4-3].",
        [Connect("a"), Connect("a")]),

    # Wills
    "will-at-takeover": Accepted(
        Reason.SPECIFICATION,
        "A takeover ends the old connection, so a will without a delay is published [MQTT-3.1.2-8]. Mosquitto discards it if the "
        "session continues (connect__on_authorised).",
        [replace(DURABLE, will=Will("~/a")), DURABLE]),
    "will-at-session-end": Accepted(
        Reason.MOSQUITTO_FAULT,
        "A delayed will is due when its session ends [MQTT-3.1.2-8]. Mosquitto waits for the delay if the session ends with its "
        "connection (context__send_will), and discards the will if a CONNECT ends the session.",
        [Connect("a", will=Will("~/a", properties={"will_delay": HOUR})), Drop("a")]),
    "will-after-error": Accepted(
        Reason.MOSQUITTO_FAULT,
        "Only DISCONNECT 0x00 discards a will [MQTT-3.1.2-8]. Mosquitto also discards it after a DISCONNECT with an error code "
        "(handle__disconnect).",
        [Connect("a", will=Will("~/a")), Disconnect("a", code=0x80)]),
    "own-will": Accepted(
        Reason.MOSQUITTO_FAULT,
        "A will follows the end of its connection [MQTT-3.1.2-8]. At a takeover, mosquitto can send it on that connection.",
        [Connect("a", will=Will("~/a")), SUBSCRIBE, Connect("a", clean=False)], is_noticed=False),

    # Publishing
    "qos2-before-pubrel": Accepted(
        Reason.SPECIFICATION,
        "Holdfast forwards a QoS 2 message when it has stored it, and mosquitto when PUBREL arrives (4.3.3). Holdfast answers "
        "each repeat with PUBREC [MQTT-4.3.3-10]; mosquitto closes the connection at the second (handle__publish).",
        [Publish("a", "~/a", qos=2, releases=False), Release("a")]),
    "no-matching-subscribers": Accepted(
        Reason.SPECIFICATION,
        "The PUBACK code 0x10 is optional (3.4.2.1). Holdfast stores every message, and answers 0x00.",
        [Publish("a", "$unheard/~", qos=1)]),
    "unknown-packet-identifier": Accepted(
        Reason.SPECIFICATION,
        "Holdfast answers a PUBREC or PUBREL for no message with 0x92 (3.6.2.1, 3.7.2.1), and mosquitto with 0x00.",
        [Release("a")], is_noticed=False),
    "reserved-topics": Accepted(
        Reason.SAFETY,
        "No client may forge what the broker publishes. Holdfast has more such prefixes than `$SYS`.",
        [Publish("a", "$events/~", qos=1)]),

    # Subscriptions
    "overlapping-subscriptions": Accepted(
        Reason.SPECIFICATION,
        "Subscriptions with the same identifier, or with none, share one copy with their highest QoS [MQTT-3.3.4-2]. Mosquitto "
        "sends a copy for each subscription: always in 5.0, and in 3.x with `allow_duplicate_messages`, which the test sets.",
        [SUBSCRIBE, Subscribe("a", [Filter("~/a")]), PUBLISH]),
    "replaced-options": Accepted(
        Reason.MOSQUITTO_FAULT,
        "A SUBSCRIBE replaces the whole subscription [MQTT-3.8.4-3]. Mosquitto keeps its No Local and Retain As Published "
        "(sub__add_leaf).",
        [SUBSCRIBE, Subscribe("a", [Filter("~/#", retain_as_published=True)]), RETAIN]),
    "unsubscribe-drops-backlog": Accepted(
        Reason.SPECIFICATION,
        "After UNSUBSCRIBE a broker may still send the messages that wait (3.10.4). Mosquitto does, and Holdfast does not.",
        [*BACKLOG, Unsubscribe("a", ["~/#"]), Acknowledge("a")]),
    "changed-subscription": Accepted(
        Reason.GUARANTEE,
        "A session has a position in the log and no copies (guarantee 7). So a message gets the options and identifiers that the "
        "subscriptions have when it is sent. Mosquitto fixes them when the message is published.",
        [*BACKLOG, replace(SUBSCRIBE, properties={"subscription_ids": (7,)}), Acknowledge("a")]),
    "overwritten-retained": Accepted(
        Reason.GUARANTEE,
        "If a retained message is deleted or overwritten before a new subscription has got it, the client may get only the later "
        "message (guarantees 7 and 10). Mosquitto queues a copy at the SUBSCRIBE.",
        [RETAIN, replace(ONE_AT_A_TIME, properties=ONE_AT_A_TIME.properties | DURABLE.properties), SUBSCRIBE, SUBSCRIBE,
         replace(RETAIN, payload=""), DURABLE], is_noticed=False),

    # Shared subscriptions
    "retained-to-share": Accepted(
        Reason.MOSQUITTO_FAULT,
        "A shared subscription gets no retained messages (4.8.2). Mosquitto sends them.",
        [RETAIN, JOIN]),
    "choice-of-member": Accepted(
        Reason.SPECIFICATION,
        "The broker chooses the member (4.8.2). Mosquitto takes turns among all members (subs__shared_process), and Holdfast "
        "among those that are connected and have room.",
        [DURABLE, JOIN, replace(JOIN, client="c"), Drop("a"), PUBLISH]),
    "backlog-of-share": Accepted(
        Reason.GUARANTEE,
        "The backlog belongs to the shared subscription (guarantee 7). So stored messages wait while all members are absent or "
        "at their Receive Maximum (4.9), even if a member then gets them at QoS 0.",
        [DURABLE, Subscribe("a", [Filter("$share/~/~/a")]), Drop("a"), PUBLISH, DURABLE]),
    "returned-to-share": Accepted(
        Reason.SPECIFICATION,
        "The unacknowledged QoS 1 messages of a member that disconnects go back to the shared subscription (4.8.2), which tries "
        "them one at a time. Mosquitto keeps them in the session, and sends them all again.",
        [replace(DURABLE, acknowledges=False), JOIN, PUBLISH, PUBLISH, Drop("a"), replace(DURABLE, acknowledges=False)]),
    "repeated-pubrel": Accepted(
        Reason.GUARANTEE,
        "A member keeps a QoS 2 exchange until the dispatcher has committed its end (guarantee 2). If the client returns before "
        "that, it gets PUBREL again, as if its PUBCOMP had been lost. That also follows a PUBREC that refused the message.",
        [DURABLE, JOIN, *[replace(PUBLISH, qos=2), Drop("a"), DURABLE] * 5], is_noticed=False),
    "queue-prefix": Accepted(
        Reason.RELEASED,
        "`$queue/T` is a shared subscription to `T`, as in EMQX. In mosquitto it is an ordinary filter.",
        [Subscribe("a", [Filter("$queue/~/a")]), PUBLISH]),

    # Delivery
    "qos0-behind-backlog": Accepted(
        Reason.GUARANTEE,
        "A QoS 0 message waits for the messages before it (guarantees 3 and 10). In mosquitto it overtakes those that wait for "
        "the Receive Maximum.",
        [*BACKLOG, Publish("b", "~/a")]),
    "open-order": Accepted(
        Reason.SPECIFICATION,
        "Retained messages, and those of different publishers, have no order (4.6). So it is open which of them fit into a "
        "Receive Maximum.",
        [*(replace(RETAIN, topic=f"~/{level}") for level in "dcba"), ONE_AT_A_TIME, SUBSCRIBE]),
    "receive-maximum": Accepted(
        Reason.MOSQUITTO_FAULT,
        "Mosquitto exceeds a Receive Maximum [MQTT-3.3.4-9] after an acknowledgement (db__message_delete_outgoing), and when it "
        "resends. The test holds messages back in its place.",
        [replace(ONE_AT_A_TIME, properties={"receive_maximum": 2}), SUBSCRIBE, *[PUBLISH] * 4, Acknowledge("a", "first")]),
    "maximum-packet-size": Accepted(
        Reason.MOSQUITTO_FAULT,
        "Mosquitto exceeds a Maximum Packet Size [MQTT-3.1.2-24] by one byte (packet__check_oversize). The test drops messages "
        "in its place.",
        [Connect("a", properties={"maximum_packet_size": 100}), SUBSCRIBE, replace(PUBLISH, length=99)], is_noticed=False),

    # Illegal packets
    "reason-codes": Accepted(
        Reason.GUARANTEE,
        "Both close the connection. Holdfast first sends the reason code (guarantee 9, and 4.13.1). Mosquitto often sends none, "
        "or another one.",
        [Send("a", "repeated property: content_type in PUBLISH")]),
    "tolerated-framing": Accepted(
        Reason.MOSQUITTO_FAULT,
        "Mosquitto accepts some wrong flags [MQTT-2.1.3-1], DUP at QoS 0 [MQTT-3.3.1-2], padded lengths [MQTT-1.5.5-1], surplus "
        "bytes, and packets that only a server sends. Holdfast closes the connection [MQTT-4.13.1-1].",
        [Send("a", "wrong flags: bit 2 of PUBACK")]),
    "tolerated-values": Accepted(
        Reason.SPECIFICATION,
        "Mosquitto accepts an invalid Response Topic [MQTT-3.3.2-14], a Subscription Identifier in PUBLISH [MQTT-3.3.4-6], No "
        "Local on a share [MQTT-3.8.3-4], Authentication Data without a method, an undefined Payload Format Indicator, and "
        "reason codes or a Server Reference that no client sends. Holdfast closes the connection.",
        [Send("a", "invalid Response Topic: '#' in PUBLISH")]),
    "second-connect": Accepted(
        Reason.MOSQUITTO_FAULT,
        "A second CONNECT only closes the connection [MQTT-3.1.0-2]. Mosquitto also discards the will and the session "
        "(handle__connect).",
        [DURABLE, Send("a", "wrong type: CONNECT"), DURABLE], is_noticed=False),
    "partly-valid-packet": Accepted(
        Reason.SAFETY,
        "A malformed SUBSCRIBE or UNSUBSCRIBE has no effect. Mosquitto applies the filters before the mistake.",
        [DURABLE, Send("a", "surplus byte: in SUBSCRIBE"), DURABLE, PUBLISH], is_noticed=False),
    "invalid-filter": Accepted(
        Reason.RELEASED,
        "In 5.0 Holdfast refuses an invalid filter with 0x8F, and keeps the connection. Mosquitto closes it.",
        [Send("a", "invalid filter: 'a#' in SUBSCRIBE")]),
    "invalid-share": Accepted(
        Reason.SPECIFICATION,
        "A shared subscription needs a name without wildcards, and a filter [MQTT-4.8.2-1], [MQTT-4.8.2-2]. Holdfast refuses "
        "others with 0x8F or 0x80. Mosquitto grants most of them, and closes the connection for the rest.",
        [Send("a", "invalid share: '$share/g' in SUBSCRIBE")]),
    "unforwarded-strings": Accepted(
        Reason.RELEASED,
        "A broker may refuse control characters and noncharacters (1.5.4). Mosquitto does so in all strings, and Holdfast only "
        "in filters and in the strings of a message.",
        [Open("a", "control character: 09 in a client id")], is_noticed=False),
    "size-limits": Accepted(
        Reason.SAFETY,
        "Holdfast has lower limits for topics, filters, client ids and the number of User Properties (guarantee 9).",
        [Send("a", "over a limit: a topic of 129 levels")]),
}
