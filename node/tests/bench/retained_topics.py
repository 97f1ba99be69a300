#!/usr/bin/env python3
"""Measures one node with many retained topics, and with large ones: memory, restart, and delivery to a new subscriber."""

import argparse
import contextlib
import pathlib
import random
import re
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

# Topics, bytes of a payload, and settings. Each case also runs with a tenth of its topics.
CASES = {"many": (1_000_000, 100, ""), "large": (10_000, 1_000_000, 'memory_max = "1GiB"')}
READS = 5


def packet(first: int, body: bytes) -> bytes:
    header, rest = [first], len(body)
    while rest >= 128:
        header.append(rest % 128 | 128)
        rest //= 128
    return bytes([*header, rest]) + body


def topic(number: int) -> bytes:
    return b"\0\x14device/%07d/state" % number


def discard(client: socket.socket, count: int) -> None:
    buffer = bytearray(min(count, 1 << 20))
    while count:
        received = client.recv_into(buffer, min(count, len(buffer)))
        if not received:
            raise SystemExit("the node has closed the connection")
        count -= received


def connect(port: int) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), 120)
    client.sendall(packet(0x10, b"\0\4MQTT\4\2\0\0\0\0"))
    discard(client, 4)
    return client


@contextlib.contextmanager
def node(program: str, folder: pathlib.Path) -> Iterator[tuple[int, int]]:
    """Process id and port of a node that is ready. It is killed at the end."""
    addresses = [f"--{name}=127.0.0.1:0" for name in ("mqtt", "http", "cluster")]
    command = [program, "start", f"--data-dir={folder}/data", f"--config={folder}/settings.toml", *addresses]
    log = folder / "log"
    with log.open("w") as errors, subprocess.Popen(command, stderr=errors, stdout=subprocess.DEVNULL) as process:
        try:
            while not (ready := re.search(r'ready.* mqtt="?[0-9.]+:(\d+)\D', log.read_text())):
                if process.poll() is not None:
                    raise SystemExit(log.read_text())
                time.sleep(0.01)
            yield process.pid, int(ready[1])
        finally:
            process.kill()


def memory(pid: int, field: str) -> int:
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) * 1024


def fill(port: int, count: int, size: int) -> None:
    """MQTT 3.1.1 at QoS 1, so a refusal ends the connection. Payloads cannot be compressed."""
    chance, window = random.Random(1), max(4, 100_000 // size)
    noise = chance.randbytes(size + (1 << 24))
    with connect(port) as client:
        for first in range(0, count, window):
            batch = []
            for packet_id, number in enumerate(range(first, min(count, first + window)), 1):
                start = chance.getrandbits(24)
                batch.append(packet(0x33, topic(number) + packet_id.to_bytes(2, "big") + noise[start : start + size]))
            client.sendall(b"".join(batch))
            discard(client, 4 * len(batch))


def read_all(port: int, count: int, size: int) -> float:
    with connect(port) as client:
        began = time.monotonic()
        client.sendall(packet(0x82, b"\0\1\0\1#\0"))
        discard(client, 5 + count * len(packet(0x31, topic(0) + bytes(size))))
        return time.monotonic() - began


def measure(program: str, folder: pathlib.Path, count: int, size: int) -> str:
    with node(program, folder) as (pid, port):
        empty, began = memory(pid, "RssAnon"), time.monotonic()
        fill(port, count, size)
        stored, peak = time.monotonic() - began, memory(pid, "VmHWM")
        # The node frees its caches of the log after an idle minute.
        time.sleep(75 if size < 1000 else 0)
        idle = memory(pid, "RssAnon") - empty
    began = time.monotonic()
    with node(program, folder) as (pid, port):
        started = time.monotonic() - began
        read = statistics.median(read_all(port, count, size) for _ in range(READS if size < 1000 else 1))
        peak = max(peak, memory(pid, "VmHWM"))
    each = f"{idle / count:.0f}" if size < 1000 else ""
    return f"| {count:,} | {size:,} | {each} | {peak >> 20} | {stored:.1f} | {started:.1f} | {read:.2f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the holdfast to measure")
    parser.add_argument("--only", choices=CASES, help="one case; `large` needs 30 GB in the temporary folder")
    arguments = parser.parse_args()
    print("| topics | payload, B | memory of each, B | peak, MiB | store, s | restart, s | read all, s |")
    print("| ---: " * 7 + "|")
    for count, size, settings in [CASES[arguments.only]] if arguments.only else CASES.values():
        for topics in (count // 10, count):
            with tempfile.TemporaryDirectory() as folder:
                pathlib.Path(folder, "settings.toml").write_text(settings)
                print(measure(arguments.program, pathlib.Path(folder), topics, size), flush=True)


if __name__ == "__main__":
    main()
