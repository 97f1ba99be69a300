#!/usr/bin/env python3
"""Prints the wall and CPU time of each test in a file of `./just test`, and then their sums by module. The longest come last."""

import sys
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

# Modules below this wall time are left out of the sums. Unit: seconds.
MODULE_SECONDS_MIN = 30


@dataclass
class Seconds:
    wall: float = 0.0
    cpu: float = 0.0


def module_of(test: str) -> str:
    """The file of a Python test, or the program and module of a Rust test."""
    return test.partition("::")[0] if ".py::" in test else test.rpartition("::")[0]


def print_table(title: str, rows: Mapping[str, Seconds]) -> None:
    print(f"\n  wall s    CPU s  {title}")
    for name, seconds in sorted(rows.items(), key=lambda row: row[1].wall):
        print(f"{seconds.wall:8.2f} {seconds.cpu:8.2f}  {name}")


def main(path: Path) -> None:
    tests: defaultdict[str, Seconds] = defaultdict(Seconds)
    modules: defaultdict[str, Seconds] = defaultdict(Seconds)
    for line in path.read_text().splitlines():
        wall, cpu, name = line.split("\t", 2)
        for seconds in (tests[name], modules[module_of(name)], modules["all tests"]):
            seconds.wall += float(wall)
            seconds.cpu += float(cpu)
    print_table("test", tests)
    print_table("module", {name: seconds for name, seconds in modules.items() if seconds.wall >= MODULE_SECONDS_MIN})


if __name__ == "__main__":
    main(Path(sys.argv[1]))
