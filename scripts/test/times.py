"""The wall and CPU time of each test of a run, and their sums by module. The longest come last."""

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


def table(title: str, rows: Mapping[str, Seconds]) -> str:
    ordered = sorted(rows.items(), key=lambda row: row[1].wall)
    lines = (f"{seconds.wall:8.2f} {seconds.cpu:8.2f}  {name}\n" for name, seconds in ordered)
    return f"  wall s    CPU s  {title}\n" + "".join(lines)


def tables(path: Path) -> str:
    """`path` is the file to which the tests have appended their times."""
    tests: defaultdict[str, Seconds] = defaultdict(Seconds)
    modules: defaultdict[str, Seconds] = defaultdict(Seconds)
    for line in path.read_text().splitlines():
        wall, cpu, name = line.split("\t", 2)
        for seconds in (tests[name], modules[module_of(name)], modules["all tests"]):
            seconds.wall += float(wall)
            seconds.cpu += float(cpu)
    long_modules = {name: seconds for name, seconds in modules.items() if seconds.wall >= MODULE_SECONDS_MIN}
    return table("test", tests) + "\n" + table("module", long_modules)
