"""The events. Each measures one thing that happens to a fleet, and checks that its messages arrive."""

import contextlib
import time
from collections.abc import Callable

from access_api import enter, put, store

from .case import Growth
from .client import Device
from .fleets import Fleet
from .ledger import Incomplete

# Paced traffic: so many bursts, each of so many messages.
BURSTS = 50
BURST_MESSAGES = 40
BURST_INTERVAL_SECONDS = 0.02
# Topics that steady traffic uses. The smallest fleets have as many.
STEADY_TOPICS = 10
# Messages for each topic of a fleet that returns or lags.
MISSED_MESSAGES = 4
NOT_AUTHORIZED = 0x87


def _check_delivery(fleet: Fleet) -> None:
    """Sends a message to some topics from all over the fleet, and waits for them."""
    fleet.run.swarm.publish(fleet.topics[:: max(len(fleet.topics) // 100, 1)])
    fleet.run.swarm.wait_for_deliveries()


def _measure_paced_traffic(fleet: Fleet, topic_of: Callable[[int], str]) -> None:
    swarm = fleet.run.swarm
    with fleet.run.measure(Growth.SAME):
        began = time.monotonic()
        for burst in range(BURSTS):
            swarm.publish(map(topic_of, range(burst * BURST_MESSAGES, (burst + 1) * BURST_MESSAGES)))
            swarm.idle(began + (burst + 1) * BURST_INTERVAL_SECONDS - time.monotonic())


def steady(fleet: Fleet) -> None:
    topics = fleet.topics[:STEADY_TOPICS]
    _measure_paced_traffic(fleet, lambda number: topics[number % len(topics)])


def foreign(fleet: Fleet) -> None:
    """Traffic between two other clients. Each message has a new topic, so that no cache answers for the index."""
    stranger = [Device("stranger", ["other/#"], is_durable=False)]
    fleet.run.swarm.join(stranger)
    _measure_paced_traffic(fleet, lambda number: f"other/{number}/up")
    fleet.run.swarm.leave(stranger)


def rest(fleet: Fleet) -> None:
    run = fleet.run
    run.settle()
    with run.count_costs(Growth.SAME), run.watch():
        run.swarm.idle(fleet.rest_seconds)
    run.figures.notes.append(f"{run.figures.total_cpu_seconds / fleet.rest_seconds:.1%} of a core")
    _check_delivery(fleet)


def all_return(fleet: Fleet, messages: int = MISSED_MESSAGES) -> None:
    swarm = fleet.run.swarm
    swarm.leave(fleet.devices)
    swarm.publish(fleet.topics * messages)
    with fleet.run.measure(fleet.growth):
        swarm.resume(fleet.devices)


def all_subscribe(fleet: Fleet) -> None:
    swarm = fleet.run.swarm
    swarm.unsubscribe(fleet.devices)
    with fleet.run.measure(fleet.growth):
        swarm.subscribe(fleet.devices)
    _check_delivery(fleet)


def all_lag(fleet: Fleet) -> None:
    """The devices stay connected, but acknowledge nothing until four times their Receive Maximum has been published."""
    swarm = fleet.run.swarm
    swarm.leave(fleet.devices)
    swarm.resume(fleet.devices, receive_maximum=max(len(fleet.topics) // len(fleet.devices), 1))
    for device in fleet.devices:
        swarm[device].hold_acks()
    with fleet.run.measure(fleet.growth):
        swarm.publish(fleet.topics * MISSED_MESSAGES)
        if not swarm.ledger.due:
            raise Incomplete("no device has lagged")
        for device in fleet.devices:
            swarm[device].release_acks()
    swarm.leave(fleet.devices)
    swarm.resume(fleet.devices)


def large_message(fleet: Fleet) -> None:
    swarm = fleet.run.swarm
    swarm.subscribe(fleet.devices, ["all/image"])
    with fleet.run.measure(fleet.growth):
        swarm.publish(["all/image"], fleet.large_message_bytes, receivers=len(fleet.devices))
    swarm.unsubscribe(fleet.devices, ["all/image"])


def change_of_access(fleet: Fleet) -> None:
    """The role of all clients gets one more rule. The first message afterwards is measured too, because it meets the new role."""
    node = fleet.run.nodes[0]
    put(node, "roles/anonymous", {"rules": fleet.rules})
    with fleet.run.measure(Growth.EACH):
        put(node, "roles/anonymous", {"rules": [*fleet.rules, {"deny": "publish", "topic": "other/closed"}]})
        _check_delivery(fleet)
    with contextlib.closing(enter(fleet.run.nodes[-1], "newcomer")) as newcomer:
        if store(newcomer, "other/closed") != NOT_AUTHORIZED:
            raise Incomplete("the new rule does not apply")
