"""The wall and CPU time of each test of a run, and their sums by module.

    python3 scripts/test/times.py TIMES.tsv...    prints the test files that took most CPU time
"""

import sys
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

# Modules below this wall time are left out of the sums. Unit: seconds.
MODULE_SECONDS_MIN = 30
DEAREST_COUNT = 20


@dataclass
class Seconds:
    wall: float = 0.0
    cpu: float = 0.0


def module_of(test: str) -> str:
    """The file of a Python test, or the program and module of a Rust test."""
    return test.partition("::")[0] if ".py::" in test else test.rpartition("::")[0]


def sums(paths: Iterable[Path], group_of: Callable[[str], str]) -> list[tuple[str, Seconds]]:
    """The times by group, the longest last. `paths` are the files to which the tests have appended their times."""
    groups: defaultdict[str, Seconds] = defaultdict(Seconds)
    for path in paths:
        for line in path.read_text().splitlines():
            wall, cpu, name = line.split("\t", 2)
            seconds = groups[group_of(name)]
            seconds.wall += float(wall)
            seconds.cpu += float(cpu)
    return sorted(groups.items(), key=lambda row: row[1].wall)


def table(title: str, rows: Iterable[tuple[str, Seconds]]) -> str:
    lines = (f"{seconds.wall:8.2f} {seconds.cpu:8.2f}  {name}\n" for name, seconds in rows)
    return f"  wall s    CPU s  {title}\n" + "".join(lines)


def tables(path: Path) -> str:
    """All tests of a run, and its long modules."""
    modules = [row for row in sums([path], module_of) if row[1].wall >= MODULE_SECONDS_MIN]
    return table("test", sums([path], str)) + "\n" + table("module", modules + sums([path], lambda _: "all tests"))


def dearest_files(paths: Iterable[Path]) -> str:
    modules = sorted(sums(paths, module_of), key=lambda row: row[1].cpu, reverse=True)
    return table("test file", modules[:DEAREST_COUNT])


if __name__ == "__main__":
    print(dearest_files(map(Path, sys.argv[1:])), end="")
