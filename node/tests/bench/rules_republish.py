"""Republish with a CEL value: messages per CPU second of the whole node. The argument is the number of messages of a round."""

import os
import pathlib
import statistics
import sys
import tempfile

from broker import Broker
from integration_api import Integration, publish_all, running

MESSAGES = int(sys.argv[1]) if len(sys.argv) > 1 else 200_000
ROUNDS = 3


def cpu_seconds(node: Broker) -> float:
    fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def rate(node: Broker, rule: Integration) -> float:
    """The time includes receiving and storing the source messages."""
    goal = rule.status()["messages"]["delivered"] + MESSAGES
    before = cpu_seconds(node)
    payload = b'{"temperature": %.1f, "humidity": 40, "battery": 97}'
    publish_all(node, ((f"sensors/room-{n % 1000}/state", payload % (n % 400 / 10)) for n in range(MESSAGES)))
    rule.wait(lambda status: status["messages"]["delivered"] == goal)
    return MESSAGES / (cpu_seconds(node) - before)


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, running(directory) as node:
        for retain in (False, True):
            publish = {"topic": "house/${topic.2}/celsius", "value": "payload.temperature", "retain": retain}
            rule = Integration(node).put(kind="republish", topics=["sensors/+/state"], publish=publish)
            rates = [rate(node, rule) for _ in range(ROUNDS)]
            name = "republish with a CEL value" + (", retained" if retain else "")
            spread = f"{min(rates):,.0f} to {max(rates):,.0f}"
            print(f"{name}: {statistics.median(rates):,.0f} messages per CPU second ({spread})", flush=True)


main()
