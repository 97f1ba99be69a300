#!/usr/bin/env python3
"""Measures the CPU time of a stored message with few and with many workers.

Each device has a command topic, and one consumer gets the data of all.
"""

import argparse
import collections
import contextlib
import pathlib
import socket
import tempfile
import time

from retained_topics import discard, node, packet
from sizing.usage import thread_seconds

DEVICES = 384
PAYLOAD = b"x" * 100


def string(text: str) -> bytes:
    return len(text).to_bytes(2, "big") + text.encode()


def subscriber(port: int, client_id: str, topic: str, is_durable: bool) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), 120)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client.sendall(packet(0x10, b"\0\4MQTT\4" + bytes([0 if is_durable else 2, 0, 0]) + string(client_id)))
    discard(client, 4)
    client.sendall(packet(0x82, b"\0\1" + string(topic) + b"\1"))
    discard(client, 5)
    return client


def publish(devices: list[socket.socket], consumer: socket.socket, rate: int, seconds: int) -> None:
    """The devices publish in turn, and each message is acknowledged twice before the next one."""
    began = time.monotonic()
    for number in range(rate * seconds):
        time.sleep(max(0, began + number / rate - time.monotonic()))
        device = devices[number % DEVICES]
        message = packet(0x32, string(f"data/{number % DEVICES:03}") + b"\0\1" + PAYLOAD)
        device.sendall(message)
        discard(device, 4)
        discard(consumer, len(message) - len(PAYLOAD) - 2)
        packet_id = consumer.recv(1) + consumer.recv(1)
        discard(consumer, len(PAYLOAD))
        consumer.sendall(packet(0x40, packet_id))


def measure(args: argparse.Namespace, workers: int) -> dict[str, float]:
    """Milliseconds of CPU time for a message, by the name of the thread."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "settings.toml").write_text(f"workers = {workers}\n")
        pid, port = stack.enter_context(node(args.program, folder))
        devices = [
            stack.enter_context(subscriber(port, f"device-{number}", f"command/{number}", args.durable))
            for number in range(DEVICES)
        ]
        consumer = stack.enter_context(subscriber(port, "consumer", "data/#", args.durable))
        publish(devices, consumer, args.rate, 2)
        before = thread_seconds([pid])
        publish(devices, consumer, args.rate, args.seconds)
        times: dict[str, float] = collections.defaultdict(float)
        for thread, seconds in thread_seconds([pid]).items():
            times[thread.name.rstrip("-0123456789")] += (seconds - before.get(thread, 0)) * 1000 / (args.rate * args.seconds)
        return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the holdfast binary")
    parser.add_argument("--workers", type=int, nargs="+", default=[2, 96])
    parser.add_argument("--rate", type=int, default=DEVICES, help="messages per second")
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--durable", action="store_true", help="give all clients durable sessions")
    args = parser.parse_args()
    print("| workers | CPU ms per message | in workers | in the hub | against the first row |")
    print("| ---: | ---: | ---: | ---: | ---: |")
    totals = []
    for workers in args.workers:
        times = measure(args, workers)
        totals.append(sum(times.values()))
        print(f"| {workers} | {totals[-1]:.3f} | {times['worker']:.3f} | {times['hub']:.3f} | {totals[-1] / totals[0]:.2f} |")


if __name__ == "__main__":
    main()
