"""The speed of the Kafka listener on one node, with payloads of 100 bytes. Each figure is the median of five rounds."""

import contextlib
import multiprocessing
import pathlib
import selectors
import statistics
import tempfile
import time

from access_api import enter, store
from integration_api import publish_all, running
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire, advance, fetch_request

MESSAGES, PARTITIONS, ROUNDS = 500_000, range(16), range(5)


def cpu_seconds(node, prefix=""):
    nanoseconds = 0
    for thread in pathlib.Path(f"/proc/{node.process.pid}/task").iterdir():
        # The threads of the start end while the node serves already.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith(prefix):
                nanoseconds += int((thread / "schedstat").read_text().split()[0])
    return nanoseconds / 1e9


def read_all(node, view):
    wire, offsets, count = Wire(node), dict.fromkeys(PARTITIONS, 0), 0
    while True:
        parts = wire.fetch(view, offsets)
        count += advance(offsets, parts)
        if all(offsets[at] == part.end for at, part in parts.items()):
            return count, offsets


def rate(node, view, expected):
    before = cpu_seconds(node)
    assert read_all(node, view)[0] == expected
    return MESSAGES / (cpu_seconds(node) - before)


def p99_ms(action):
    def timed():
        time.sleep(0.005)
        start = time.perf_counter()
        action()
        return 1000 * (time.perf_counter() - start)

    return statistics.quantiles([timed() for _ in range(400)], n=100)[98]


def latency(node):
    wire, pump, offsets = Wire(node), enter(node, ""), read_all(node, "narrow")[1]

    def exchange():
        store(pump, "narrow/1", bytes(100))
        assert advance(offsets, wire.fetched()) == 1
        wire.send(fetch_request("narrow", offsets, wait=5000))

    wire.send(fetch_request("narrow", offsets, wait=5000))
    return p99_ms(exchange)


def idle_percent(node):
    frame, waiting = fetch_request("bare", read_all(node, "narrow")[1], wait=500), selectors.DefaultSelector()
    for _ in range(100):
        wire = Wire(node).send(frame)
        waiting.register(wire.socket, selectors.EVENT_READ, wire)
        time.sleep(0.005)
    before, start = cpu_seconds(node, "kafka"), time.monotonic()
    while time.monotonic() < start + 3:
        for key, _ in waiting.select():
            assert key.data.receive()
            key.data.send(frame)
    return 100 * (cpu_seconds(node, "kafka") - before) / (time.monotonic() - start)


def read_for_ever(node):
    while True:
        read_all(node, "headers")


def puback_ms(node):
    pump, reader = enter(node, ""), multiprocessing.get_context("fork").Process(target=read_for_ever, args=[node])
    alone = p99_ms(lambda: store(pump, "other", bytes(100)))
    reader.start()
    beside = p99_ms(lambda: store(pump, "other", bytes(100)))
    assert reader.is_alive()
    reader.kill()
    return alone, beside


def row(name, figures, digits=2):
    print(f"| {name} | {statistics.median(figures):,.{digits}f} |", flush=True)


def main():
    with tempfile.TemporaryDirectory() as directory, running(directory, LISTENER) as node:
        put_view(node, "bare", "#", headers=False)
        put_view(node, "headers", "#")
        put_view(node, "narrow")
        publish_all(node, ((f"plant/pump-{number % 1000}/temperature", bytes(100)) for number in range(MESSAGES)))
        for source, prepare in [("just written", lambda: None), ("after a restart", lambda: (node.stop(), node.start()))]:
            for view, expected in [("bare", MESSAGES), ("headers", MESSAGES), ("narrow", 0)]:
                row(f"{view}, {source}: records per CPU second", [(prepare(), rate(node, view, expected))[1] for _ in ROUNDS], 0)
        row("from PUBLISH to the answer of a waiting fetch, p99, ms", [latency(node) for _ in ROUNDS])
        row("100 idle consumers, % of a core", [idle_percent(node) for _ in ROUNDS])
        alone, beside = zip(*[puback_ms(node) for _ in ROUNDS], strict=True)
        row("PUBACK alone, p99, ms", alone)
        row("PUBACK beside a consumer of old records, p99, ms", beside)


main()
