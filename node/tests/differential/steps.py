"""The language of scripts. A script is a list of steps, and prints as the Python that builds it.

In topics, filters and client ids, `~` stands for a name that no other script uses. A client that is not connected
first repeats its last `Connect`. Clients of MQTT 3.x leave out what only 5.0 has.
"""

from dataclasses import MISSING, dataclass, field, fields
from typing import Literal

from .packets import Properties

HOUR = 3600
FOREVER = 0xFFFF_FFFF
OBSERVER = "observer"
# These clients share subscriptions, so their messages are compared as those of one client.
MEMBERS = ("member1", "member2", "member3")

record = dataclass(frozen=True, repr=False)


@record
class Printable:
    """Prints only the fields that differ from their defaults."""

    def __repr__(self) -> str:
        arguments = []
        for declared in fields(self):
            value = getattr(self, declared.name)
            default = declared.default if declared.default_factory is MISSING else declared.default_factory()
            if default is MISSING:
                arguments.append(ascii(value))
            elif value != default:
                arguments.append(f"{declared.name}={value!a}")
        return f"{type(self).__name__}({', '.join(arguments)})"


@record
class Message(Printable):
    topic: str
    qos: int = 0
    retain: bool = False
    # Without a payload, the message gets a unique one when it is played.
    payload: str | None = None
    # The payload is padded until a PUBLISH of MQTT 5.0 has this Remaining Length.
    length: int = 0
    properties: Properties = field(default_factory=dict)


@record
class Will(Message):
    pass


@record
class Filter(Printable):
    text: str
    qos: int = 0
    no_local: bool = False
    retain_as_published: bool = False
    retain_handling: int = 0

    @property
    def is_shared(self) -> bool:
        return self.text.startswith("$share/")


@record
class Step(Printable):
    client: str


@record
class Connect(Step):
    """Opens a connection. If the client has one, this is a takeover."""

    # The protocol level: 3 is MQTT 3.1, and 4 is 3.1.1.
    version: int = 5
    clean: bool = True
    properties: Properties = field(default_factory=dict)
    will: Will | None = None
    # If false, the client acknowledges messages only in `Acknowledge` steps.
    acknowledges: bool = True
    keep_alive: int = 600
    # By default, `~` and the name of the client.
    client_id: str | None = None
    login: tuple[str, str] | None = None
    # Sets the highest bit of the protocol level, as a bridge of mosquitto does. Only in MQTT 3.1.1.
    bridge: bool = False
    node: int = 0

    def number(self, name: str, default: int) -> int:
        return self.properties.get(name, default) if self.version == 5 else default

    @property
    def is_bridge(self) -> bool:
        return self.bridge and self.version == 4

    @property
    def delays_will(self) -> bool:
        return self.version == 5 and self.will is not None and self.will.properties.get("will_delay", 0) > 0

    @property
    def is_durable(self) -> bool:
        return self.number("session_expiry", 0) > 0 if self.version == 5 else not self.clean


@record
class Subscribe(Step):
    filters: list[Filter]
    properties: Properties = field(default_factory=dict)
    packet_id: int = 1000


@record
class Unsubscribe(Step):
    filters: list[str]
    properties: Properties = field(default_factory=dict)
    packet_id: int = 1000


@record
class Publish(Message, Step):
    # The topic is left out if this Topic Alias already stands for it.
    alias: int | None = None
    packet_id: int = 1
    dup: bool = False
    # If false, a QoS 2 message gets its PUBREL only in a `Release` step. Until then, a step with the same Packet
    # Identifier sends this message again.
    releases: bool = True


@record
class Release(Step):
    packet_id: int = 1


@record
class Acknowledge(Step):
    """Acknowledges messages that have arrived. "first" and "last" go by topic and payload, which both brokers agree on."""

    which: Literal["all", "first", "last"] = "all"
    # If false, a QoS 2 message gets its PUBREC but no PUBCOMP.
    completes: bool = True
    code: int = 0
    properties: Properties = field(default_factory=dict)


@record
class Disconnect(Step):
    code: int = 0
    properties: Properties = field(default_factory=dict)


@record
class Drop(Step):
    """Ends the connection without DISCONNECT."""


@record
class Pipeline(Step):
    """Sends steps of one client without waiting for responses."""

    steps: list[Step]


@record
class Send(Step):
    """Sends a packet of the catalogue on the client's connection."""

    name: str


@record
class Open(Step):
    """Sends a packet of the catalogue as the first of another connection, with this client's id."""

    name: str
    version: int = 5


Script = list[Step]


def format_script(script: Script) -> str:
    return "[\n" + "".join(f"    {step},\n" for step in script) + "]"


def parse_script(text: str) -> Script:
    """Evaluates the text as Python."""
    return eval(text, dict(globals()))
