"""Small cases of `./just bench sizes` and of the soak complete, and each of their checks finds a planted fault."""

import contextlib
import dataclasses
import os
import pathlib
import socket
import subprocess
import sys
import threading
import time
import types

import pytest
import raw as mqtt

BENCH = pathlib.Path(__file__).parents[2] / "bench"
sys.path.append(str(BENCH))

from sizing import crossing, events, fleets  # noqa: E402
from sizing.bystander import Bystander  # noqa: E402
from sizing.case import Case, Figures, Growth, Run, run_events  # noqa: E402
from sizing.client import Client, Device  # noqa: E402
from sizing.ledger import Incomplete, Ledger  # noqa: E402
from sizing.levels import TOLERANCES, levels_of  # noqa: E402
from sizing.nodes import WORKERS  # noqa: E402
from sizing.report import Row, judge  # noqa: E402
from sizing.usage import MIB  # noqa: E402

pytestmark = pytest.mark.timeout(300)
SMALL = Figures(cpu_seconds={"worker": 0.1}, written_bytes=MIB, memory_bytes=10 * MIB)


def program(name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [BENCH.parents[2] / "scripts/test/clients.sh", "program", BENCH / name, *arguments]
    return subprocess.run(command, capture_output=True, text=True)


def rows_of(result: subprocess.CompletedProcess[str]) -> list[list[str]]:
    """The cells of the table. Misses are allowed, because a build for tests on a busy machine is slow."""
    assert result.returncode == ("MISS" in result.stdout) and not result.stderr, result
    assert "not completed" not in result.stdout and "set-up failed" not in result.stdout, result.stdout
    return [line.strip("| ").split(" | ") for line in result.stdout.splitlines()[2:] if line.startswith("|")]


@pytest.mark.parametrize("nodes, only, count", [
    ("1", "slow-readers", len(crossing.EVENTS)),
    ("3", "shares/return,members/lag,rules/access", 3),
    ("1", "wildcards-return,gateway-backlog,qos0-flood,retained-rounds,fetch-all", 5),
    ("1", "chunks,tls,websocket", 3),
])
@pytest.mark.long
def test_small_cases_complete_and_their_messages_arrive(nodes: str, only: str, count: int) -> None:
    rows = rows_of(program("sizes.py", "--nodes", nodes, "--only", only, "--sizes", "10"))
    assert len(rows) == count, rows
    assert all(row[3] != "0" for row in rows if not row[0].endswith(("/rest", "/subscribe"))), rows


@pytest.mark.long
def test_a_step_that_runs_out_of_time_is_a_miss_and_fails_the_program() -> None:
    result = program("sizes.py", "--nodes", "1", "--only", "sessions/return", "--wait", "0")
    assert result.returncode == 1 and result.stdout.count("MISS") == 1 and "waited 0 s" in result.stdout, result


def test_an_unknown_name_is_refused() -> None:
    result = program("sizes.py", "--only", "kelp")
    assert result.returncode == 2 and '"kelp"' in result.stderr, result


@pytest.mark.long
def test_a_message_that_does_not_arrive_is_a_miss_and_the_next_event_gets_new_nodes() -> None:
    def publish_to_nobody(run: Run) -> None:
        with run.measure(Growth.SAME):
            run.swarm.publish(["nobody"])

    case = Case("planted", "", (), {"lost": publish_to_nobody, "next": lambda run: events.all_return(fleets.sessions(run))})
    results = run_events(case, ["lost", "next"], 2, 1, wait_seconds=5)
    assert "1 deliveries are due" in results["lost"].misses[0]
    assert results["next"].is_complete and results["next"].deliveries == 2 * events.MISSED_MESSAGES


@pytest.mark.parametrize("changes, miss", [
    ({"cpu_seconds": {"worker": 0.219}}, None),
    ({"cpu_seconds": {"worker": 0.12, "hub": 0.11}}, "CPU time"),
    ({"cpu_seconds": {"worker": 1.5}, "growth": Growth.EACH}, None),
    ({"cpu_seconds": {"worker": 1.6}, "growth": Growth.EACH}, "CPU time"),
    ({"written_bytes": 4 * MIB}, "written"),
    ({"memory_bytes": 150 * MIB}, None),
    ({"memory_bytes": 200 * MIB}, "memory"),
    ({"stall_seconds": 0.05}, None),
    ({"stall_seconds": 0.051}, "stall"),
])
def test_ten_times_the_size_is_judged_by_the_limits(changes: dict, miss: str | None) -> None:
    large = Row("planted", 1, 1_000, "", dataclasses.replace(SMALL, **changes))
    misses = judge(large, Row("planted", 1, 100, "", SMALL))
    assert [found.text.startswith(miss or "") for found in misses] == [True] * bool(miss), misses


def test_a_payload_counts_once_when_it_is_whole_and_a_damaged_one_is_found() -> None:
    ledger = Ledger()
    serial, payload = ledger.new_payload(1_000)
    ledger.expect([serial], receivers=2)
    client = Client(Device("diver"), ledger, None)
    packet = mqtt.publish("kelp", payload, 1, 7, version=5)
    for byte in packet * 2:
        client.receive(bytes([byte]))
    assert ledger.due == {serial: 1} and ledger.deliveries == 2
    with pytest.raises(Incomplete, match="damaged"):
        client.receive(packet[:-1] + bytes([packet[-1] ^ 1]))


def serve_slowly(connection: socket.socket, burns_cpu: bool) -> None:
    """A broker that takes 200 ms for each PUBACK."""
    with connection, contextlib.suppress(ConnectionError):
        connection.recv(1_000)
        connection.sendall(b"\x20\x03\0\0\0")
        while connection.recv(1_000):
            until = time.thread_time() + 0.2
            while burns_cpu and time.thread_time() < until:
                pass
            time.sleep(0 if burns_cpu else 0.2)
            connection.sendall(mqtt.acknowledge(mqtt.PUBACK, 1))


@pytest.mark.long
@pytest.mark.parametrize("burns_cpu", [True, False])
def test_a_stall_is_cpu_time_and_not_waiting(burns_cpu: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept_bystanders() -> None:
            for _ in range(WORKERS):
                threading.Thread(target=serve_slowly, args=(listener.accept()[0], burns_cpu), daemon=True).start()

        threading.Thread(target=accept_bystanders, daemon=True).start()
        process = types.SimpleNamespace(pid=os.getpid())
        node = types.SimpleNamespace(host="127.0.0.1", port=listener.getsockname()[1], process=process)
        with contextlib.closing(Bystander([node])) as bystander:
            bystander.start(also_connects=False)
            stall = bystander.stop().stall_seconds
    assert 0.1 < stall < 0.25 if burns_cpu else stall < 0.02


@pytest.mark.long
def test_a_short_soak_completes_with_a_restart() -> None:
    rows = rows_of(program("soak.py", "--nodes", "1", "--seconds", "25"))
    assert len(rows) == 2 * len(TOLERANCES), rows


@pytest.mark.parametrize("name", TOLERANCES)
def test_the_soak_finds_steady_growth_but_not_a_cache_that_fills(name: str) -> None:
    filling = [dict.fromkeys(TOLERANCES, min(10.0 * wave, 100)) for wave in range(30)]
    assert all(level.is_level for level in levels_of(filling))
    leaking = [sample | {name: sample[name] + 3 * wave} for wave, sample in enumerate(filling)]
    assert [level.name for level in levels_of(leaking) if not level.is_level] == [name]
