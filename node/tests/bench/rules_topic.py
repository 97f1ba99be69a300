"""The rate of QoS 1 pairs without topic rules, and with many of which one adds expiry and sender to every message.

HOLDFAST_CHAOS is the load generator, and HOLDFAST_BASE_BIN an optional earlier build.
The nodes take turns, so all have the same machine.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from unittest import mock

from access_api import add_user, put
from broker import Broker, binary, call

USER = "sensor"


@contextlib.contextmanager
def started(program: str) -> Iterator[Broker]:
    """A node with a user, so that a rule has a name to add."""
    with tempfile.TemporaryDirectory() as directory:
        node = Broker(directory)
        with mock.patch.dict(os.environ, HOLDFAST_BIN=program):
            node.start()
        try:
            (node.directory / "password").write_text(add_user(node, USER)[1])
            yield node
        finally:
            node.kill()


def add_rules(node: Broker, count: int, added: list[str]) -> None:
    """A node takes 20 changes a second. The other filters share levels with the load, so that matching has work to do."""
    put(node, "topic_rules/load", {"filter": "load/#", "expiry": "10m", "add": added})
    for number in range(1, count):
        put(node, f"topic_rules/other-{number}", {"filter": f"load/+/{number}/command", "require": "payload.speed <= 100"})


def rate(node: Broker, args: argparse.Namespace) -> float:
    load = f"load p2p --qos 1 --durable --quiet --warmup 1 --duration {args.seconds} --mqtt {args.mqtt} --port {node.port}"
    command = [os.environ["HOLDFAST_CHAOS"], *load.split(), "--user", USER, "--password-file", str(node.directory / "password")]
    return float(json.loads(subprocess.check_output(command))["delivered_per_second"])


def report(label: str, rates: list[float], references: list[float]) -> None:
    ratios = sorted(one / reference for one, reference in zip(rates, references, strict=True))
    spread = f"{ratios[0]:.2f} to {ratios[-1]:.2f}"
    print(f"{label}: {statistics.median(rates):,.0f} messages/s, ratio {statistics.median(ratios):.2f} ({spread})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rules", type=int, default=1000)
    parser.add_argument("--add", default="user,client_id,time", help="the properties that the rule adds")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--mqtt", type=int, default=5, help="protocol level; only subscribers of 5 get the added properties")
    args = parser.parse_args()
    programs = {"before": os.environ.get("HOLDFAST_BASE_BIN"), "plain": binary(), "rules": binary()}
    with contextlib.ExitStack() as stack:
        nodes = {name: stack.enter_context(started(program)) for name, program in programs.items() if program}
        add_rules(nodes["rules"], args.rules, args.add.split(",") if args.add else [])
        rates: dict[str, list[float]] = {name: [] for name in nodes}
        for number in range(args.rounds):
            for name in sorted(nodes, reverse=number % 2 == 1):
                rates[name].append(rate(nodes[name], args))
        stored = call(nodes["rules"], "GET", "messages?filter=load/%23&from=first&limit=1")[1]
        assert stored["items"][0]["expires"], f"the rule did not apply to the load: {stored}"
    if "before" in rates:
        report("without rules, against the build before", rates["plain"], rates["before"])
    report(f"with {args.rules:,} rules, against none", rates["rules"], rates["plain"])


if __name__ == "__main__":
    main()
