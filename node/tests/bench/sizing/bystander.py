"""A process that measures stalls and peak memory while a case runs.

A stall is the CPU time of one thread while a bystander waits for one PUBACK. Each worker has a bystander. The clocks are read
after the request has left and before its response has come, so a late wake-up of this process adds nothing to a stall.
"""

import contextlib
import itertools
import multiprocessing
import select
import socket
from dataclasses import dataclass
from multiprocessing.connection import Connection
from types import SimpleNamespace

import raw as mqtt
from broker import Broker

from .ledger import Incomplete
from .nodes import WORKERS, pids_of
from .usage import Thread, ThreadClocks, memory_bytes

SAMPLE_SECONDS = 0.004
SAMPLES_PER_MEMORY_READING = 5
# The bystanders of a node publish when one of its threads has used this much since their last message, and within so many
# samples. So they cost a share of the work that they watch, and leave a node at rest alone.
PROBE_CPU_SECONDS = 0.005
PROBE_SAMPLES = 25
RESPONSE_SECONDS = 120
TOPICS = 64


@dataclass
class Observation:
    stall_seconds: float = 0.0
    # The name of the thread with the longest stall, and the packet that waited for it.
    stall_cause: str = ""
    # The peak of the largest node.
    memory_bytes: int = 0
    failure: str = ""


class Probe:
    """A client with at most one open request."""

    awaited = "PUBACK"

    def __init__(self, address: SimpleNamespace, node: int) -> None:
        self.node = node
        self.is_waiting = False
        # The clocks at the first reading after its request.
        self.start: dict[Thread, float] | None = None
        self._address = address
        self._connect()
        self._client.expect(mqtt.CONNACK)

    def fileno(self) -> int:
        return self._client.socket.fileno()

    def send_request(self, topic: str) -> None:
        self._client.send(mqtt.publish(topic, b"x", 1, 1, version=5))

    def take_response(self) -> None:
        body = self._client.expect(mqtt.PUBACK)
        assert body[2:3] < b"\x80", body

    def _connect(self) -> None:
        self._client = mqtt.Raw(self._address, 5)
        self._client.socket.settimeout(RESPONSE_SECONDS)
        self._client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._client.send(mqtt.connect("", 5, keep_alive=0))


class ConnectProbe(Probe):
    """A client whose request is a new connection."""

    awaited = "CONNACK"

    def send_request(self, topic: str) -> None:
        self._client.close()
        self._connect()

    def take_response(self) -> None:
        body = self._client.expect(mqtt.CONNACK)
        assert body[1] == 0, body


def _send_requests(probes: list[Probe], node: int, topic: str) -> None:
    for probe in probes:
        if probe.node == node and not probe.is_waiting:
            probe.send_request(topic)
            probe.is_waiting = True
            probe.start = None


def _note_stall(probe: Probe, now: dict[Thread, float], seen: Observation) -> None:
    start = probe.start = probe.start or now
    thread = max(now, key=lambda thread: now[thread] - start[thread])
    if now[thread] - start[thread] > seen.stall_seconds:
        seen.stall_seconds = now[thread] - start[thread]
        seen.stall_cause = thread.name if probe.awaited == "PUBACK" else f"{thread.name}, {probe.awaited}"


def _watch(commands: Connection, pids: list[int], probes: list[Probe], clocks: ThreadClocks) -> Observation:
    """Watches until the next command has come and every request has its response."""
    seen = Observation()
    probed_at = clocks.read()
    for node in range(len(pids)):
        _send_requests(probes, node, "bystander/0")
    commands.send("watching")
    for sample in itertools.count():
        now = clocks.read()
        waiting = [probe for probe in probes if probe.is_waiting]
        answered = select.select(waiting, [], [], 0)[0]
        for probe in waiting:
            if probe in answered:
                probe.take_response()
                probe.is_waiting = False
            else:
                _note_stall(probe, now, seen)
        is_stopping = commands.poll()
        if is_stopping or sample % SAMPLES_PER_MEMORY_READING == 0:
            seen.memory_bytes = max(seen.memory_bytes, *map(memory_bytes, pids))
        if is_stopping and not waiting:
            break
        busy_nodes = {thread.node for thread in now if now[thread] - probed_at[thread] >= PROBE_CPU_SECONDS}
        for node in () if is_stopping else busy_nodes:
            _send_requests(probes, node, f"bystander/{sample % TOPICS}")
            probed_at |= {thread: seconds for thread, seconds in now.items() if thread.node == node}
        if sample % PROBE_SAMPLES == 0:
            probed_at = now
        select.select([], [], [], SAMPLE_SECONDS)
    return seen


def _serve(commands: Connection, pids: list[int], addresses: list[SimpleNamespace]) -> None:
    # A node gives connections to its workers in turn, and nobody else connects now.
    probes = [Probe(address, node) for node, address in enumerate(addresses) for _ in range(WORKERS)]
    commands.send("connected")
    while True:
        also_connects = commands.recv()
        try:
            newcomers = [ConnectProbe(address, node) for node, address in enumerate(addresses) if also_connects]
            with contextlib.closing(ThreadClocks(pids)) as clocks:
                seen = _watch(commands, pids, probes + newcomers, clocks)
        except (AssertionError, OSError) as error:
            seen = Observation(failure=f"a bystander was not served: {error!r}")
        commands.send(seen)
        commands.recv()


class Bystander:
    """The handle of that process. It is a process, so that the clients of a case cannot delay it."""

    def __init__(self, nodes: list[Broker]) -> None:
        context = multiprocessing.get_context("forkserver")
        self._commands, other_end = context.Pipe()
        addresses = [SimpleNamespace(host=node.host, port=node.port) for node in nodes]
        self._process = context.Process(target=_serve, args=(other_end, pids_of(nodes), addresses), daemon=True)
        self._process.start()
        other_end.close()
        self._receive()

    def start(self, also_connects: bool) -> None:
        self._commands.send(also_connects)
        self._receive()

    def stop(self) -> Observation:
        self._commands.send("stop")
        seen = self._receive()
        assert isinstance(seen, Observation)
        return seen

    def close(self) -> None:
        self._process.kill()
        self._process.join()
        self._commands.close()

    def _receive(self) -> object:
        if not self._commands.poll(RESPONSE_SECONDS):
            raise Incomplete(f"a bystander got no response in {RESPONSE_SECONDS} s")
        message = self._commands.recv()
        if isinstance(message, Observation) and message.failure:
            raise Incomplete(message.failure)
        return message
