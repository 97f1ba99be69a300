"""Lateness of 10,000 delayed messages that are due in one second, and the memory of those that wait meanwhile."""

import argparse
import pathlib
import random
import struct
import tempfile
import time

import raw as mqtt
from access_api import enter, metric
from broker import Broker, until

from cluster import Cluster

DELAY_SECONDS = 4
BURST = 100
PAYLOAD_BYTES = 1000


def memory_mib(node: Broker) -> float:
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) / 1024


def send(client: mqtt.Raw, messages: list[tuple[str, bytes]], first_id: int = 1) -> None:
    numbered = enumerate(messages, first_id)
    client.send(b"".join(mqtt.publish(topic, payload, 1, number, version=5) for number, (topic, payload) in numbered))


def await_acknowledgements(client: mqtt.Raw, count: int) -> None:
    for _ in range(count):
        if reason := client.expect(mqtt.PUBACK)[2:]:
            raise SystemExit(f"a message was refused with 0x{reason.hex()}")


def fill(nodes: list[Broker], count: int) -> None:
    """Stores messages that wait for a day, and prints what they cost."""
    node = nodes[0]
    empty = memory_mib(node)
    writer = enter(node, "filler")
    chance = random.Random(1)
    for first in range(0, count, 1000):
        numbers = range(first, min(first + 1000, count))
        send(writer, [(f"$delayed/86400/later/{number}", chance.randbytes(PAYLOAD_BYTES)) for number in numbers])
        await_acknowledgements(writer, len(numbers))
    full = memory_mib(node)
    node.stop()
    start = time.monotonic()
    node.start()
    seconds = time.monotonic() - start
    until(lambda: sum(metric(each, "holdfast_delayed_messages") for each in nodes) == count)
    print(f"{count:,} waiting with {PAYLOAD_BYTES} bytes each: {empty:.0f} MiB before, {full:.0f} MiB after storing them,")
    print(f"  and {memory_mib(node):.0f} MiB after a restart of {seconds:.1f} s")


def measure(nodes: list[Broker], count: int, topics: int) -> None:
    """Lateness counts from the sending plus the delay to the arrival, so it includes both commits and this script."""
    reader = enter(nodes[-1], "reader").subscribe("due/#", 1)
    writer = enter(nodes[0], "writer")
    start = time.monotonic()
    for first in range(0, count, BURST):
        time.sleep(max(0, start + first / count - time.monotonic()))
        payload = struct.pack("d56x", time.monotonic() + DELAY_SECONDS)
        numbers = range(first, min(first + BURST, count))
        send(writer, [(f"$delayed/{DELAY_SECONDS}/due/{number % topics}", payload) for number in numbers], first + 1)
    await_acknowledgements(writer, count)
    span = time.monotonic() - start
    lateness = []
    for _ in range(count):
        message = reader.message()
        lateness.append(1000 * (time.monotonic() - struct.unpack("d56x", message.payload)[0]))
        reader.acknowledge(mqtt.PUBACK, message.packet_id)
    lateness.sort()
    print(f"{count:,} due within {span:.2f} s, topics: {topics:,}; lateness in ms: least {lateness[0]:.0f},", end=" ")
    print(f"median {lateness[count // 2]:.0f}, p99 {lateness[count * 99 // 100]:.0f}, most {lateness[-1]:.0f}")
    if lateness[0] < 0:
        raise SystemExit("a message was early")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--due", type=int, default=10_000, help="messages that are due in one second, up to 65,535")
    parser.add_argument("--waiting", type=int, default=0, help="messages that wait meanwhile; a million need 3 GB per node")
    parser.add_argument("--nodes", type=int, default=1, choices=[1, 3])
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(directory, arguments.nodes)
        for node in cluster.nodes:
            node.config = "mqtt.delayed_publish = true\n"
        try:
            cluster.start()
            if arguments.waiting:
                fill(cluster.nodes, arguments.waiting)
            cluster.wait_for_preferred_leaders()
            for topics in (arguments.due, 1):
                measure(cluster.nodes, arguments.due, topics)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
