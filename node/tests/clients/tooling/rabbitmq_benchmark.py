"""The benchmark measures quorum queues of RabbitMQ, keeps its nodes on loopback, and leaves nothing behind."""

import contextlib
import json
import os
import subprocess
from pathlib import Path

import pytest
import tools

ROW = "qos1 p2p 50 durable"
# As /proc/net writes 127.0.0.1 and ::1, and the state of a TCP socket that listens.
LOOPBACK = {"0100007F", "00000000000000000000000001000000"}
LISTEN = "0A"


def processes_at_home_below(folder: Path) -> list[Path]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"\0HOME={folder}/".encode() in (process / "environ").read_bytes():
                found.append(process)
    return found


def listening_addresses(processes: list[Path]) -> set[str]:
    files = set()
    for process in processes:
        with contextlib.suppress(OSError):
            files.update(os.readlink(file) for file in (process / "fd").iterdir())
    rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    return {row[1] for row in rows if row[3] == LISTEN and f"socket:[{row[9]}]" in files}


@pytest.mark.long
@pytest.mark.timeout(600)
def test_rabbitmq_is_measured_with_quorum_queues_on_one_node_and_on_three(tmp_path: Path) -> None:
    server = tools.installed("rabbitmq-server/bin/rabbitmq-server")
    holdfast = Path(os.environ["HOLDFAST_BIN"])
    data = tmp_path / "data"
    data.mkdir()
    command = [holdfast.with_name("holdfast-chaos"), "bench", "--holdfast", holdfast, "--rabbitmq", server, "--nodes", "3",
               "--only", ROW, "--quick", "--duration", "2", "--dir", data, "--json", tmp_path / "figures.json"]
    addresses: set[str] = set()
    with subprocess.Popen(command) as bench:
        try:
            while bench.poll() is None:
                addresses |= listening_addresses(processes_at_home_below(data))
                with contextlib.suppress(subprocess.TimeoutExpired):
                    bench.wait(0.5)
        finally:
            bench.terminate()
    assert bench.returncode == 0

    rounds = json.loads((tmp_path / "figures.json").read_text())[ROW]
    for name in ("rabbitmq", "rabbitmq, 3 nodes"):
        [figures] = rounds[name]
        assert isinstance(figures, dict), figures
        assert figures["quorum_queues"] == 50
    # Each of the four nodes listens for clients and for other nodes.
    assert len(addresses) >= 8
    assert {address.partition(":")[0] for address in addresses} <= LOOPBACK
    assert processes_at_home_below(data) == []
    assert list(data.iterdir()) == []
