"""Crosses the sizes with the events that make sense for them.

The sizes lie on both sides of the thresholds of the broker. Connected clients end at 10,000, which fits the usual limits on open
files and ports.
"""

from collections.abc import Callable

from . import events, fleets, known
from .case import Case, Growth, Run
from .fleets import Fleet

EVENTS = {
    "rest": events.rest,
    "steady": events.steady,
    "foreign": events.foreign,
    "return": events.all_return,
    "subscribe": events.all_subscribe,
    "lag": events.all_lag,
    "large": events.large_message,
    "access": events.change_of_access,
}


def _cross(group: str, unit: str, sizes: tuple[int, ...], prepare: Callable[[Run], Fleet], without: str = "") -> Case:
    return Case(group, unit, sizes, {name: event for name, event in EVENTS.items() if name not in without.split()}, prepare)


def fetch_retained(run: Run, topic_filter: str, count: int, growth: Growth) -> None:
    """Two clients subscribe to a filter that matches the first `count` retained topics."""
    serials = fleets.store_retained(run, 100)
    clients = fleets.new_devices(2, topic_filter)
    run.swarm.connect(clients)
    run.swarm.ledger.expect(serials[:count], len(clients))
    with run.measure(growth):
        run.swarm.subscribe(clients)


def return_to_own_backlog(run: Run) -> None:
    devices = fleets.new_devices(fleets.FEW, "device/{}/#")
    run.swarm.join(devices)
    events.all_return(Fleet(run, devices, fleets.command_topics(len(devices))), run.size // len(devices))


def return_behind_others(run: Run) -> None:
    known.return_behind_foreign_messages(run, device_count=100)


def return_behind_others_on_disk(run: Run) -> None:
    """A node has to read each record once to learn whether it is owed, so this concerns each of them."""
    known.return_behind_foreign_messages(run, device_count=100, growth=Growth.EACH)


CONNECTED = (100, 1_000, 10_000)
STORED = (1_000, 10_000, 100_000)
SMALL_CACHES = 'storage.memory = "32MiB"\n'

CASES = [
    # A worker changes how it reads backlogs at 1,024 subscriptions. That is between 1,000 and 10,000 on one node and on three.
    _cross("sessions", "sessions", CONNECTED, fleets.sessions),
    _cross("absent", "absent sessions", STORED, fleets.absent_sessions, without="large"),
    # A session gets a table at 64 filters. The last size is the default of `mqtt.subscriptions_max`.
    _cross("filters", "filters of a session", (10, 100, 1_000, 10_000), fleets.filters_of_a_session, without="large"),
    _cross("wildcards", "sessions with a wildcard", CONNECTED, fleets.wildcard_sessions, without="large"),
    _cross("leading-wildcards", "filters", STORED, fleets.leading_wildcards, without="large"),
    _cross("shares", "shares", STORED, fleets.shares, without="large"),
    # The hub checks 256 members at a time.
    _cross("members", "members", CONNECTED, fleets.members, without="large"),
    # The hub compares 2,048 topics of a partition for one page, and there are 16 partitions.
    _cross("retained", "retained topics", STORED, fleets.retained_topics, without="lag large"),
    Case("retained", "retained topics", STORED, {"fetch-site": lambda run: fetch_retained(run, "site/0/#", 100, Growth.SAME)}),
    Case("retained", "retained topics", STORED, {"fetch-all": lambda run: fetch_retained(run, "site/#", run.size, Growth.EACH)}),
    Case("missed", "missed records", STORED, {"own": return_to_own_backlog}),
    Case("missed", "foreign records", STORED, {"others": return_behind_others}),
    # With these small caches, 1,000 records are still in memory, and most of 100,000 are not.
    Case("missed", "foreign records", STORED, {"others-uncached": return_behind_others_on_disk}, config=SMALL_CACHES),
    # A role gets an index above 32 rules. Its limit of 64 KiB has no room for 10,000.
    _cross("rules", "rules of a role", (10, 100, 1_000), fleets.rules),
    # The backlogs of a worker get smaller pages from 16 MiB on.
    _cross("slow-readers", "slow readers", (10, 100, 1_000), fleets.slow_readers),
]
