"""What a node holds after a wave of the soak, and whether that stays level."""

import contextlib
import statistics
from dataclasses import dataclass

from broker import Broker

from .usage import MIB, descriptors, memory_bytes
from .waves import Api


@dataclass(frozen=True)
class Tolerance:
    """A level may rise to `factor` times its earlier value, plus `noise`."""

    factor: float
    noise: float


TOLERANCES = {
    "memory, MiB": Tolerance(1.1, 4),
    "files, MiB": Tolerance(1.1, 8),
    "files": Tolerance(1.1, 8),
    "descriptors": Tolerance(1.1, 4),
    # Some series begin with the first event of their kind.
    "series": Tolerance(1, 4),
}
Sample = dict[str, float]


@dataclass(frozen=True)
class Level:
    """The medians of one quantity over the middle and the last third of the waves. The first third fills the caches."""

    name: str
    middle: float
    last: float

    @property
    def is_level(self) -> bool:
        tolerance = TOLERANCES[self.name]
        return self.last <= self.middle * tolerance.factor + tolerance.noise


def _sample_node(node: Broker, api: Api) -> Sample:
    file_bytes = []
    for path in (node.directory / "data").rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            file_bytes.append(path.stat().st_blocks * 512)
    return {
        "memory, MiB": memory_bytes(node.process.pid) / MIB,
        "files, MiB": sum(file_bytes) / MIB,
        "files": len(file_bytes),
        "descriptors": descriptors(node.process.pid),
        "series": sum(not line.startswith("#") for line in api("GET", "/metrics").splitlines()),
    }


def take_sample(nodes: list[Broker], headers: dict[str, str]) -> Sample:
    """The largest value of each quantity among the nodes."""
    samples = [_sample_node(node, Api(node, headers)) for node in nodes]
    return {name: max(sample[name] for sample in samples) for name in TOLERANCES}


def levels_of(samples: list[Sample]) -> list[Level]:
    third = len(samples) // 3
    parts = samples[-2 * third : -third], samples[-third:]
    return [Level(name, *(statistics.median(sample[name] for sample in part) for part in parts)) for name in TOLERANCES]
