"""Plays a script on mosquitto. With the accepted differences applied, the result is what Holdfast must do."""

import contextlib
import itertools
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace

from . import responses, substitutes
from .allowances import Allowances, Incomparable
from .catalogue import later_packets
from .client import comparable
from .connection import Address
from .packets import Packet
from .recorder import Recorder
from .stage import Inboxes
from .steps import (
    OBSERVER,
    Acknowledge,
    Connect,
    Disconnect,
    Drop,
    Filter,
    Open,
    Pipeline,
    Publish,
    Script,
    Send,
    Step,
    Subscribe,
)

# The observer sees every message. So a step has a visible end even if no client of the script gets its message.
OBSERVE = Subscribe(OBSERVER, [Filter(text, retain_as_published=True) for text in ("~/#", "+/~/#", "$x/~/#")])


@dataclass(frozen=True)
class Turn:
    """A step as it was played, and its result."""

    step: Step
    inboxes: Inboxes
    # By client: sequences of messages that must arrive in this order.
    orders: dict[str, list[list[Packet]]]


def record(address: Address, script: Script, allowances: Allowances) -> list[Turn]:
    steps = [Connect(OBSERVER), OBSERVE, *script, *epilogue(script)]
    while True:
        with contextlib.closing(Recorder(address, allowances)) as mosquitto:
            player = Player(mosquitto)
            turns: list[Turn] = []
            for position, step in enumerate(steps):
                try:
                    turns += player.turns(step)
                except Incomparable:
                    del steps[position]
                    break
            else:
                return turns


def epilogue(script: Script) -> Iterator[Step]:
    """Shows what the script has left behind: in durable sessions, and as retained messages."""
    last = {step.client: step for step in script if isinstance(step, Connect)}
    for options in last.values():
        if options.is_durable:
            yield replace(options, clean=False, will=None, acknowledges=True)
        elif not options.acknowledges:
            yield Acknowledge(options.client)
    yield replace(OBSERVE, filters=[replace(wanted, qos=2) for wanted in OBSERVE.filters])


def first_step(step: Step) -> Step:
    return step.steps[0] if isinstance(step, Pipeline) else step


class Player:
    """Completes the steps of a script, so that any list of steps can be played, and any step can be left out."""

    def __init__(self, mosquitto: Recorder) -> None:
        self.mosquitto = mosquitto
        self.last_connect: dict[str, Connect] = {}
        self.connections: Counter[str] = Counter()
        self.message_numbers = itertools.count(1)

    def turns(self, step: Step) -> Iterator[Turn]:
        needs_connection = not isinstance(first_step(step), Connect | Open | Disconnect | Drop)
        if needs_connection and not self.mosquitto.is_connected(step.client):
            last = self.last_connect.get(step.client, Connect(step.client))
            yield from self.turns(replace(last, node=self.connections.total() % 3))
        if not self.is_possible(first_step(step)):
            return
        yield self.turn(step)

    def is_possible(self, step: Step) -> bool:
        if isinstance(step, Open):
            return True
        if isinstance(step, Connect):
            # A client with an id of its own connects only once, so that one name is one session.
            return step.client_id is None or step.client not in self.last_connect
        if not self.mosquitto.is_connected(step.client):
            return False
        client = self.mosquitto.clients[step.client]
        if isinstance(step, Send):
            return step.name in later_packets(client.connection.options.version)
        return not isinstance(step, Acknowledge) or bool(client.current_flights)

    def turn(self, step: Step) -> Turn:
        if isinstance(first := first_step(step), Connect):
            self.last_connect[step.client] = first
            self.connections[step.client] += 1
        step = self.with_payloads(step)
        corrections = responses.Corrections(self.mosquitto, first)
        substitutes.play(self.mosquitto, step)
        corrections.apply()
        orders = {name: [[comparable(message) for message in order] for order in session.end_step() if len(order) > 1]
                  for name, session in self.mosquitto.sessions.items() if session.passed}
        return Turn(step, self.mosquitto.take_inboxes(), orders)

    def with_payloads(self, step: Step) -> Step:
        publisher = f"{step.client}{self.connections[step.client]}"
        match step:
            case Publish(qos=2) if earlier := self.mosquitto.clients[step.client].unreleased.get(step.packet_id):
                return replace(earlier, dup=True)
            case Publish(payload=None):
                return replace(step, payload=f"{publisher}.{next(self.message_numbers)}")
            case Connect(will=will) if will and will.payload is None:
                return replace(step, will=replace(will, payload=f"{publisher}.will"))
            case Pipeline():
                return replace(step, steps=[self.with_payloads(inner) for inner in step.steps])
        return step
