"""Disk and CPU time of a node or cluster whose absent devices are each owed one command, among much other traffic.

The same traffic goes to a set-up without sessions, to one with a tenth of them, and to one with all. They run side by side, so
all have the same machine. Afterwards every device returns to the killed nodes, and to a restored backup.
"""

import argparse
import contextlib
import os
import pathlib
import socket
import statistics
import struct
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import raw as mqtt
from access_api import metric
from broker import Broker, holdfast

from cluster import Cluster

CONFIG = 'retention.node_bytes = "256MiB"\n'
MIB = 1 << 20
# Devices that are connected at a time.
BATCH = 500
TICKS_PER_SECOND = 20
# Messages that a publisher has unacknowledged.
WINDOW = 50


@dataclass
class Figures:
    sessions: int
    cpu_seconds: float
    directory_bytes: int
    round_seconds: float
    round_bytes: float


def connected_batches(nodes: list[Broker], count: int) -> Iterator[dict[int, mqtt.Raw]]:
    """The durable sessions of all devices, some at a time. Each batch disconnects afterwards."""
    for first in range(0, count, BATCH):
        numbers = range(first, min(first + BATCH, count))
        devices = {
            number: mqtt.Raw(nodes[number % len(nodes)]).send(mqtt.connect(f"device-{number}", clean=False)) for number in numbers
        }
        for device in devices.values():
            device.socket.settimeout(60)
            assert device.expect(mqtt.CONNACK)[1] == 0
        yield devices
        for device in devices.values():
            # A reset frees the port at once.
            device.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            device.close()


def subscribe(nodes: list[Broker], count: int) -> None:
    for devices in connected_batches(nodes, count):
        for number, device in devices.items():
            device.send(mqtt.subscribe(f"device/{number}/#", 2))
        for device in devices.values():
            assert device.expect(mqtt.SUBACK)[-1] == 2


def check_commands(nodes: list[Broker], count: int) -> float:
    """Each device gets its command, and nothing else. Returns the CPU seconds of the nodes."""
    before = cpu_seconds(nodes)
    for devices in connected_batches(nodes, count):
        for number, device in devices.items():
            command = device.message()
            assert (command.payload, command.qos) == (b"%d" % number, 2), (number, command)
            device.acknowledge(mqtt.PUBREC, command.packet_id)
        for device in devices.values():
            device.send(mqtt.acknowledge(mqtt.PUBCOMP, int.from_bytes(device.expect(mqtt.PUBREL))) + mqtt.PING)
        for device in devices.values():
            device.expect(mqtt.PINGRESP)
    return cpu_seconds(nodes) - before


def publish_all(client: mqtt.Raw, messages: list[tuple[str, bytes]], qos: int) -> None:
    for first in range(0, len(messages), WINDOW):
        window = dict(enumerate(messages[first : first + WINDOW], 1))
        client.send(b"".join(mqtt.publish(topic, payload, qos, number) for number, (topic, payload) in window.items()))
        for number in window:
            client.expect(mqtt.PUBREC if qos == 2 else mqtt.PUBACK, number)
        if qos == 2:
            client.send(b"".join(mqtt.acknowledge(mqtt.PUBREL, number) for number in window))
            for number in window:
                client.expect(mqtt.PUBCOMP, number)


def publish(nodes: list[Broker], options: argparse.Namespace) -> list[tuple[float, float]]:
    """Spreads commands and pictures evenly. Returns seconds and bytes of the first node's rounds, sampled every ten seconds."""
    commander, camera = (mqtt.Raw(node).send(mqtt.connect("")) for node in (nodes[0], nodes[-1]))
    for client in (commander, camera):
        client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.socket.settimeout(60)
        client.expect(mqtt.CONNACK)
    picture = os.urandom(options.payload)
    ticks = options.seconds * TICKS_PER_SECOND
    rounds = []
    began = time.monotonic()
    for tick in range(ticks):
        commands, pictures = (
            range(total * tick // ticks, total * (tick + 1) // ticks)
            for total in (options.devices, options.bytes // options.payload)
        )
        publish_all(commander, [(f"device/{number}/command", b"%d" % number) for number in commands], 2)
        publish_all(camera, [(f"camera/{number % 100}", picture) for number in pictures], 1)
        if tick > ticks // 3 and tick % (10 * TICKS_PER_SECOND) == 0:
            rounds.append(
                (metric(nodes[0], "holdfast_cleaning_round_seconds"), metric(nodes[0], "holdfast_cleaning_round_memory_bytes"))
            )
        time.sleep(max(began + (tick + 1) / TICKS_PER_SECOND - time.monotonic(), 0))
    print(f"the traffic took {time.monotonic() - began:.0f} s", flush=True)
    return rounds


def cpu_seconds(nodes: list[Broker]) -> float:
    stats = (pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split() for node in nodes)
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def directory_bytes(node: Broker) -> int:
    """Allocated blocks, as `du` counts them."""
    total = 0
    for path in (node.directory / "data").rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def measure(nodes: list[Broker], sessions: int, options: argparse.Namespace) -> Figures:
    before = cpu_seconds(nodes)
    seconds, sizes = zip(*publish(nodes, options), strict=True)
    time.sleep(options.quiet)
    return Figures(
        sessions, cpu_seconds(nodes) - before, max(map(directory_bytes, nodes)), statistics.median(seconds), max(sizes)
    )


def start(stack: contextlib.ExitStack, directory: pathlib.Path, count: int) -> Cluster:
    cluster = Cluster(directory, count)
    stack.callback(cluster.stop)
    for node in cluster.nodes:
        node.config = CONFIG
        node.arguments = node.arguments if count > 1 else []
    cluster.start()
    cluster.wait_for_preferred_leaders()
    return cluster


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in {
        "nodes": 1,
        "devices": 100_000,
        "bytes": 2_000_000_000,
        "payload": 10_000,
        "seconds": 300,
        "quiet": 120,
    }.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        root = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        clusters = {
            sessions: start(stack, root / str(sessions), options.nodes)
            for sessions in (0, options.devices // 10, options.devices)
        }
        for sessions, cluster in clusters.items():
            subscribe(cluster.nodes, sessions)
        print("the devices have subscribed", flush=True)
        with ThreadPoolExecutor() as pool:
            rows = list(pool.map(lambda sessions: measure(clusters[sessions].nodes, sessions, options), clusters))
        print("| sessions | CPU seconds | largest data directory, MiB | median round, s | its claims, MiB |")
        print("| ---: | ---: | ---: | ---: | ---: |")
        for row in rows:
            print(f"| {row.sessions:,} | {row.cpu_seconds:.1f} | {row.directory_bytes / MIB:.0f} ", end="")
            print(f"| {row.round_seconds:.2f} | {row.round_bytes / MIB:.1f} |", flush=True)

        full = clusters[options.devices]
        (root / "restored/node-0").mkdir(parents=True)
        holdfast("backup", "--out", root / "restored/node-0/data", "--http", full.nodes[0].http)
        for node in (node for cluster in clusters.values() for node in cluster.nodes):
            node.kill()
        full.start()
        seconds = check_commands(full.nodes, options.devices)
        print(f"after kill -9 each device got its command once, for {seconds:.1f} CPU seconds", flush=True)
        full.stop()
        seconds = check_commands(start(stack, root / "restored", 1).nodes, options.devices)
        print(f"after a restore each device got its command once, for {seconds:.1f} CPU seconds")


if __name__ == "__main__":
    main()
