"""Single shapes of a fleet in which cost is prone to follow the size. Each has its own case, so that it can run alone."""

from collections.abc import Callable

from broker import call

from . import events, fleets
from .case import Case, Growth, Run
from .client import Device

FLOOD_MESSAGES = 40_000
ROUND_MESSAGES = 300
ROUND_WINDOW = 10


def return_with_wildcards(run: Run) -> None:
    events.all_return(fleets.wildcard_sessions(run), messages=20)


def return_behind_foreign_messages(run: Run, device_count: int = 600, growth: Growth = Growth.SAME) -> None:
    """The devices get the same messages at each size. Those lie evenly among `run.size` messages that are not for them."""
    swarm = run.swarm
    devices = fleets.new_devices(device_count, "device/{}/#")
    swarm.join(devices)
    swarm.leave(devices)
    rounds = 10
    for first in range(rounds):
        swarm.publish((f"other/{number % 1_000}/up" for number in range(first, run.size, rounds)), receivers=0)
        swarm.publish(fleets.command_topics(device_count))
    with run.measure(growth):
        swarm.resume(devices)


def _resume_subscribe_leave(run: Run, devices: list[Device]) -> None:
    swarm = run.swarm
    swarm.join(devices)
    swarm.leave(devices)
    swarm.publish(fleets.command_topics(len(devices)) * 10)
    with run.measure(Growth.EACH):
        for first in range(0, len(devices), 100):
            batch = devices[first : first + 100]
            swarm.resume(batch)
            swarm.subscribe(batch)
            swarm.wait(lambda batch=batch: all(len(device.received) == 10 for device in batch), "the missed messages")
            swarm.leave(batch)
    swarm.resume(devices)
    swarm.leave(devices, expiry_seconds=0)


def resume_subscribe_leave(run: Run) -> None:
    """The row shows the sessions with wildcards. They may cost twice as much as sessions with exact filters."""
    _resume_subscribe_leave(run, fleets.new_devices(run.size, "device/{}/down", "exact"))
    exact = run.figures.total_cpu_seconds
    _resume_subscribe_leave(run, fleets.new_devices(run.size, "device/{}/#"))
    wildcard = run.figures.total_cpu_seconds
    run.figures.notes.append(f"{wildcard / run.size * 1000:.2f} ms each, and {exact / run.size * 1000:.2f} with exact filters")
    run.require(wildcard <= Growth.SAME * exact + 0.020, f"wildcards cost {wildcard / exact:.1f} times as much as exact filters")


def backlog_of_a_gateway(run: Run) -> None:
    gateway = [Device("gateway", [f"device/{number}/#" for number in range(run.size)])]
    run.swarm.join(gateway)
    # The searches for retained messages, which follow the SUBACK, are no part of the backlog.
    run.settle()
    run.swarm.leave(gateway)
    run.swarm.publish(f"device/{number % run.size}/down" for number in range(3_000))
    with run.measure(Growth.SAME):
        run.swarm.resume(gateway)


def retained_by_name(run: Run) -> None:
    """Each client asks for one name at all sites. No prefix narrows that down, so it concerns each retained topic."""
    serials = fleets.store_retained(run, topics_per_site=1)
    clients = fleets.new_devices(fleets.FEW, "site/+/name-{}")
    run.swarm.connect(clients)
    for name in range(len(clients)):
        run.swarm.ledger.expect(serials[name :: fleets.RETAINED_NAMES])
    with run.measure(Growth.EACH):
        run.swarm.subscribe(clients)


def flood_of_qos0(run: Run, read_rate: int | None = None) -> None:
    """One publisher floods `run.size` subscribers. Two decode the messages. Python could not keep up with more."""
    swarm = run.swarm
    readers = [Device(f"reader-{number}", is_durable=False) for number in range(2)]
    others = [Device(f"device-{number}", node=number, is_durable=False, read_rate=read_rate) for number in range(2, run.size)]
    swarm.connect(readers + others)
    swarm.subscribe(readers + others, ["flood"], qos=0)
    swarm.subscribe(readers, ["end"])
    for device in others:
        swarm[device].only_counts_bytes = True
    if read_rate is not None:
        swarm.throttle(others)
    payloads = [swarm.ledger.new_payload(100)[1] for _ in range(FLOOD_MESSAGES)]
    with run.measure(Growth.EACH, also_connects=True):
        for payload in payloads:
            swarm[swarm.publisher].publish("flood", payload, qos=0)
        swarm.start_publish("end", receivers=len(readers))
        if not swarm.poll_until(lambda: not swarm.ledger.due, 3):
            run.figures.notes.append(f"health after 3 s: {call(run.nodes[0], 'GET', 'health')[1]['sentence']}")
    # QoS 0 may be dropped, but then the case would measure too little.
    least = min(len(reader.received) for reader in readers)
    run.require(least > FLOOD_MESSAGES // 2, f"a fast reader got only {least:,} of {FLOOD_MESSAGES:,} messages")
    if read_rate is None:
        run.require(all(swarm[device].payload_bytes for device in others), "a subscriber got nothing")


def rounds_of_retained(run: Run) -> None:
    """A gateway subscribes at each connect, and its link breaks `run.size` times while the retained messages come."""
    swarm = run.swarm
    serials = swarm.publish((f"config/{number}" for number in range(ROUND_MESSAGES)), receivers=0, retain=True)
    gateway = Device("gateway", ["config/#"])
    for _ in range(run.size):
        before = swarm.ledger.deliveries
        swarm.start_connect(gateway, ROUND_WINDOW).hold_acks()
        swarm.subscribe([gateway])
        swarm.wait(lambda before=before: swarm.ledger.deliveries >= before + ROUND_WINDOW, "retained messages")
        swarm.cut(gateway)
    gateway.received.clear()
    swarm.ledger.expect(serials)
    with run.measure(Growth.SAME):
        swarm.start_connect(gateway, ROUND_WINDOW).hold_acks()
        swarm.subscribe([gateway])
        swarm[gateway].release_acks()
        # A live message comes after all retained ones.
        swarm.publish(["config/end"])
        swarm.wait_for_deliveries()
        while swarm.poll_until(lambda before=swarm.ledger.deliveries: swarm.ledger.deliveries > before, 0.3):
            pass
    # One round, the unacknowledged messages of the last connection, and the live message.
    needed = ROUND_MESSAGES + ROUND_WINDOW + 1
    run.require(run.figures.deliveries <= needed, f"{run.figures.deliveries:,} messages came, and {needed} are enough")


def _case(name: str, unit: str, sizes: tuple[int, ...], event: Callable[[Run], None]) -> Case:
    return Case("known", unit, sizes, {name: event})


CASES = [
    _case("wildcards-return", "devices", (100, 1_000), return_with_wildcards),
    _case("behind-foreign", "foreign messages", (5_000, 50_000), return_behind_foreign_messages),
    _case("resume-subscribe-leave", "sessions", (300, 3_000), resume_subscribe_leave),
    _case("gateway-backlog", "filters", (30, 300, 3_000), backlog_of_a_gateway),
    _case("retained-by-name", "retained topics", (3_000, 30_000), retained_by_name),
    _case("silent-shares", "shares", (200, 2_000, 20_000), lambda run: events.rest(fleets.shares(run))),
    _case("members-return", "members", (300, 3_000), lambda run: events.all_return(fleets.members(run), messages=1)),
    _case("qos0-flood", "subscribers", (100, 1_000), flood_of_qos0),
    _case("qos0-flood-unread", "subscribers", (100, 1_000), lambda run: flood_of_qos0(run, read_rate=0)),
    _case("retained-rounds", "broken links", (1, 10), rounds_of_retained),
]
