"""Plays the turns that mosquitto has yielded on Holdfast, and finds the first difference.

After each step the clients wait for the packets that are expected, so time matters only if one is missing. A packet
too many is noticed in its own step or in a later one.
"""

import contextlib
from collections import Counter
from dataclasses import dataclass

from .allowances import Allowances
from .connection import Address, Connection
from .packets import CLOSED, Packet
from .reference import Turn
from .stage import Inboxes, Stage

PATIENCE_SECONDS = 20.0
# After a difference, the clients read on for this long, so that the report is complete.
REPORT_SECONDS = 0.03


@dataclass(frozen=True)
class Difference:
    # The last one differs.
    turns: list[Turn]
    found: Inboxes

    def __str__(self) -> str:
        lines = []
        for turn in self.turns[:-1]:
            lines += [str(turn.step), *format_inboxes(turn.inboxes)]
        last = self.turns[-1]
        lines += [str(last.step), "  mosquitto, with the accepted differences:", *format_inboxes(last.inboxes)]
        return "\n".join([*lines, "  Holdfast:", *format_inboxes(self.found)])


def format_inboxes(inboxes: Inboxes) -> list[str]:
    return [f"      {name} <- {packet}" for name in sorted(inboxes) for packet in inboxes[name]]


def compare(addresses: list[Address], turns: list[Turn], allowances: Allowances, patience: float = PATIENCE_SECONDS,
            linger: float = 0) -> Difference | None:
    """`patience` is the seconds to wait for an expected packet, and `linger` those for a surplus one after the end."""
    with contextlib.closing(Stage(addresses, allowances)) as stage:
        for count, turn in enumerate(turns, 1):
            stage.take_inboxes()
            try:
                play(stage, turn, patience)
                if count == len(turns):
                    ping(stage, stage.connections, patience)
                    read_on(stage, linger if agrees(turn, stage.inboxes) else 0)
            except TimeoutError as error:
                stage.inboxes["all"].append(Packet(str(error)))
            if not agrees(turn, stage.inboxes):
                read_on(stage, REPORT_SECONDS)
                return Difference(turns[:count], stage.inboxes)
    return None


def play(stage: Stage, turn: Turn, patience: float) -> None:
    stage.perform(turn.step)
    while any(len(stage.inboxes[name]) < len(expected) for name, expected in turn.inboxes.items()):
        read(stage, patience)
        if any(packets and packets[-1] not in turn.inboxes.get(name, ()) for name, packets in stage.inboxes.items()):
            return
    ping(stage, stage.unconfirmed(), patience)


def ping(stage: Stage, connections: list[Connection], patience: float) -> None:
    for connection in connections:
        connection.ping()
    while stage.awaits_pingresp():
        read(stage, patience)


def read(stage: Stage, seconds: float) -> None:
    for connection, packets in stage.read(seconds):
        for packet in packets:
            stage.deliver(connection, packet)


def read_on(stage: Stage, seconds: float) -> None:
    with contextlib.suppress(TimeoutError):
        while True:
            read(stage, seconds)
            seconds = min(seconds, REPORT_SECONDS)


def agrees(turn: Turn, found: Inboxes) -> bool:
    for name in {*turn.inboxes, *found}:
        expected = turn.inboxes.get(name, [])
        packets = found.get(name, [])
        if packets == expected:
            continue
        orders = [*turn.orders.get(name, ()), *response_orders(expected)]
        if Counter(packets) != Counter(expected) or not all(is_subsequence(order, packets) for order in orders):
            return False
    return True


def response_orders(expected: list[Packet]) -> list[list[Packet]]:
    """CONNACK comes first, DISCONNECT comes last, and acknowledgements of one kind follow the order of their messages."""
    orders = [[packet for packet in expected if packet.kind == kind] for kind in ("PUBACK", "PUBREC", "PUBCOMP")]
    packets = [packet for packet in expected if packet != CLOSED]
    if packets and packets[0].kind == "CONNACK":
        orders += [[packets[0], packet] for packet in packets[1:]]
    if packets and packets[-1].kind == "DISCONNECT":
        orders += [[packet, packets[-1]] for packet in packets[:-1]]
    return orders


def is_subsequence(order: list[Packet], packets: list[Packet]) -> bool:
    rest = iter(packets)
    return all(packet in rest for packet in order)
