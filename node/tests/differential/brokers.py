"""Starts mosquitto and Holdfast with settings under which they should behave alike."""

import contextlib
import functools
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from broker import MOSQUITTO, Broker

from cluster import Cluster

from .connection import Address

# It removes the accepted difference "default-limits".
MOSQUITTO_ALIGNMENT = """
max_topic_alias 32
max_inflight_messages 1000
max_packet_size 8388608
"""
# `user` matters only to root, who would otherwise lose access to the directory.
MOSQUITTO_SETTINGS = """
allow_anonymous true
allow_duplicate_messages true
connection_messages false
sys_interval 0
log_dest stderr
user root
"""
# No script crashes a node, so it need not wait for the disk. The timeouts keep leaders in place on an overloaded machine.
HOLDFAST_SETTINGS = """
workers = 2
partitions = 4
session_groups = 3
storage.fsync = "unsafe-none"
storage.commit_interval = "0s"
cluster.election_timeout_min = "3s"
cluster.election_timeout_max = "4s"
cluster.lease = "1m"
"""


@dataclass(frozen=True)
class Brokers:
    mosquitto: Address
    holdfast: list[Address]


def mosquitto_program() -> str:
    return shutil.which("mosquitto") or MOSQUITTO


@functools.cache
def mosquitto_version() -> str:
    usage = subprocess.run([mosquitto_program(), "-h"], capture_output=True, text=True).stdout
    return re.findall(r"version (\S+)", usage)[0]


class Mosquitto(Broker):
    """It listens on a Unix socket, because it cannot pick a free port."""

    def __init__(self, directory: Path, config: str) -> None:
        super().__init__(directory, config=config)
        self.is_mosquitto = True
        self.path = str(directory / "mosquitto.socket")

    def _mosquitto(self) -> list[str]:
        config = self.directory / "mosquitto.conf"
        config.write_text(f"listener 0 {self.path}{self.config}")
        return [mosquitto_program(), "-c", str(config)]


@contextlib.contextmanager
def start_brokers(nodes: int, settings: Sequence[str] = (), without: str | None = None) -> Iterator[Brokers]:
    """`settings` add or replace lines of Holdfast's configuration. The difference `without` is not removed by a setting."""
    lines = {line.partition("=")[0].strip(): line for line in (*HOLDFAST_SETTINGS.splitlines(), *settings)}
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="differential-")))
        mosquitto = Mosquitto(directory, MOSQUITTO_SETTINGS + ("" if without == "default-limits" else MOSQUITTO_ALIGNMENT))
        mosquitto.start()
        stack.callback(mosquitto.kill)
        cluster = Cluster(directory, nodes)
        for node in cluster.nodes:
            node.config = "\n".join(lines.values())
            if nodes == 1:
                node.arguments = []
            stack.callback(lambda node=node: node.process and node.kill())
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield Brokers(mosquitto.path, [(node.host, node.port) for node in cluster.nodes])
