"""Starts one node or a cluster in a temporary directory."""

import contextlib
import pathlib
import resource
import tempfile
from collections.abc import Iterator

from broker import Broker, holdfast

from cluster import Cluster

# Several thresholds count for each worker, so the number of workers must not depend on the machine.
WORKERS = 2


def raise_file_limit() -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _listener_settings(kind: str, directory: pathlib.Path) -> str:
    if kind == "mqtt":
        return ""
    settings = f'listeners.{kind} = "127.0.0.1:0"\n'
    if kind == "mqtts":
        holdfast("cert", "server", "--out", directory)
        settings += f'tls.cert = ["{directory}/server.pem"]\ntls.key = ["{directory}/server.key"]\n'
    return settings


@contextlib.contextmanager
def running_cluster(count: int, config: str = "", listener: str = "mqtt") -> Iterator[Cluster]:
    """Nodes whose leaders stay. `config` has settings with dotted keys, and `listener` is the kind of a further listener."""
    with tempfile.TemporaryDirectory(prefix="holdfast-sizes-") as directory:
        cluster = Cluster(directory, count)
        config = f"workers = {WORKERS}\n{_listener_settings(listener, pathlib.Path(directory))}{config}"
        for node in cluster.nodes:
            node.config = config
            node.arguments = node.arguments if count > 1 else []
        try:
            cluster.start()
            cluster.wait_for_preferred_leaders()
            yield cluster
        finally:
            for node in cluster.nodes:
                if node.process:
                    node.kill()


def pids_of(nodes: list[Broker]) -> list[int]:
    return [node.process.pid for node in nodes]
