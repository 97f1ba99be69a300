"""A case, and its run at one size on new nodes."""

import collections
import contextlib
import enum
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from broker import Broker

from .bystander import Bystander
from .ledger import Incomplete
from .nodes import pids_of, running_cluster
from .swarm import Swarm
from .usage import memory_bytes, thread_seconds, written_bytes

# A node is quiet if it uses less than this share of a core for one interval.
QUIET_SHARE = 0.1
QUIET_INTERVAL_SECONDS = 0.1
QUIET_INTERVALS_MAX = 15
# The helpers of the tests report a refused request with an assertion.
FAILURES = (Incomplete, OSError, AssertionError)


class Growth(enum.IntEnum):
    """How many times the CPU time and the written bytes may grow with ten times the size."""

    # The same traffic, or rest.
    SAME = 2
    # An event that concerns each of the things that the size counts.
    EACH = 15


@dataclass
class Figures:
    """What one event has cost at one size. CPU time and written bytes are sums over the nodes."""

    growth: Growth = Growth.SAME
    # Seconds by the name of the thread.
    cpu_seconds: dict[str, float] = field(default_factory=dict)
    written_bytes: int = 0
    # The peak of the largest node, less the memory of an empty node.
    memory_bytes: int = 0
    stall_seconds: float = 0.0
    stall_cause: str = ""
    deliveries: int = 0
    notes: list[str] = field(default_factory=list)
    # Requirements of the case itself that the nodes did not meet.
    misses: list[str] = field(default_factory=list)
    is_complete: bool = True

    @property
    def total_cpu_seconds(self) -> float:
        return sum(self.cpu_seconds.values())


class Run:
    """New nodes with their clients, and the figures of the present event."""

    def __init__(self, size: int, nodes: list[Broker], swarm: Swarm, bystander: Bystander) -> None:
        self.size = size
        self.nodes = nodes
        self.swarm = swarm
        self.figures = Figures()
        self.pids = pids_of(nodes)
        self.empty_memory_bytes = max(map(memory_bytes, self.pids))
        self._bystander = bystander

    @contextlib.contextmanager
    def measure(self, growth: Growth, also_connects: bool = False) -> Iterator[None]:
        """Measures a block, until its messages have arrived and the nodes are quiet again."""
        self.settle()
        with self.count_costs(growth), self.watch(also_connects):
            yield
            self.swarm.wait_for_deliveries()
            self.settle()

    @contextlib.contextmanager
    def count_costs(self, growth: Growth) -> Iterator[None]:
        threads_before = thread_seconds(self.pids)
        written_before = written_bytes(self.pids)
        deliveries_before = self.swarm.ledger.deliveries
        yield
        by_name: dict[str, float] = collections.defaultdict(float)
        for thread, seconds in thread_seconds(self.pids).items():
            by_name[thread.name] += seconds - threads_before.get(thread, 0.0)
        self.figures.growth = growth
        self.figures.cpu_seconds = dict(by_name)
        self.figures.written_bytes = written_bytes(self.pids) - written_before
        self.figures.deliveries = self.swarm.ledger.deliveries - deliveries_before

    @contextlib.contextmanager
    def watch(self, also_connects: bool = False) -> Iterator[None]:
        """Measures the longest stall and the peak memory of a block."""
        self._bystander.start(also_connects)
        yield
        seen = self._bystander.stop()
        self.figures.stall_seconds = seen.stall_seconds
        self.figures.stall_cause = seen.stall_cause
        self.figures.memory_bytes = max(seen.memory_bytes - self.empty_memory_bytes, 0)

    def settle(self) -> None:
        """Waits until the nodes are quiet, but not long: nodes that never are would hide their cost at rest here."""
        for _ in range(QUIET_INTERVALS_MAX):
            began = time.monotonic()
            before = sum(thread_seconds(self.pids).values())
            self.swarm.idle(QUIET_INTERVAL_SECONDS)
            used = sum(thread_seconds(self.pids).values()) - before
            if used < QUIET_SHARE * len(self.nodes) * (time.monotonic() - began):
                return

    def require(self, is_met: bool, miss: str) -> None:
        if not is_met:
            self.figures.misses.append(miss)


@dataclass(frozen=True)
class Case:
    """Something that grows, and the events that are measured at each of its sizes. A row is named `group/event`."""

    group: str
    # What the size counts.
    unit: str
    sizes: tuple[int, ...]
    # Each event takes what `prepare` returns, and leaves the clients as it found them.
    events: dict[str, Callable[[Any], None]]
    prepare: Callable[[Run], Any] = lambda run: run
    config: str = ""
    listener: str = "mqtt"


@contextlib.contextmanager
def _new_run(case: Case, size: int, node_count: int, wait_seconds: float) -> Iterator[Run]:
    with (
        running_cluster(node_count, case.config, case.listener) as cluster,
        contextlib.closing(Bystander(cluster.nodes)) as bystander,
        contextlib.closing(Swarm(cluster.nodes, wait_seconds)) as swarm,
    ):
        yield Run(size, cluster.nodes, swarm, bystander)


def _record_failure(figures: Figures, text: str) -> Figures:
    figures.is_complete = False
    figures.misses.append(text)
    return figures


def run_events(case: Case, events: list[str], size: int, node_count: int, wait_seconds: float) -> dict[str, Figures]:
    """Runs the events one after the other on the same nodes. After one that fails, the others get new nodes."""
    results: dict[str, Figures] = {}
    while remaining := events[len(results) :]:
        with _new_run(case, size, node_count, wait_seconds) as run:
            try:
                run.swarm.connect([run.swarm.publisher])
                prepared = case.prepare(run)
            except FAILURES as error:
                return results | {event: _record_failure(Figures(), f"the set-up failed: {error}") for event in remaining}
            for event in remaining:
                run.figures = results[event] = Figures()
                try:
                    case.events[event](prepared)
                except FAILURES as error:
                    _record_failure(run.figures, f"not completed: {error}")
                    break
                assert run.figures.cpu_seconds, f"{case.group}/{event} has measured nothing"
    return results
