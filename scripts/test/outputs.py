"""Reads the results of tests from the output of their runners, line by line. Only the exit code says that a runner has passed."""

import json
import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass
class Results:
    """The results of one phase so far."""

    # Number of its tests; None until the runner has named it.
    total: int | None = None
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    # The first line of the error, by the name of the failed test. Only pytest reports it.
    causes: dict[str, str] = field(default_factory=dict)
    # Numbers of tests by the reason.
    skipped: Counter[str] = field(default_factory=Counter)

    def finished(self) -> int:
        return self.passed + len(self.failed) + self.skipped.total()


class Reader:
    """Counts into `results`, and gives the text of each failure to `show`."""

    def __init__(self, results: Results, show: Callable[[str], None]) -> None:
        self.results = results
        self.show = show

    def read(self, line: str) -> None:
        raise NotImplementedError


class NextestReader(Reader):
    START = re.compile(r"\s+Starting (\d+) tests? across")
    # For example `        PASS [   0.012s] (  7/120) holdfast-codec::all decode::a_name`.
    STATUS = re.compile(r" *([A-Z][A-Z0-9 +-]*) \[[^]]*\] (?:\([^)]*\) )?(holdfast.*)")
    is_in_failure = False

    def read(self, line: str) -> None:
        if start := self.START.match(line):
            self.results.total = int(start[1])
        elif status := self.STATUS.match(line):
            self.is_in_failure = status[1] not in ("PASS", "LEAK", "SLOW", "TERMINATING")
            if self.is_in_failure:
                self.results.failed.append(status[2])
            elif status[1] in ("PASS", "LEAK"):
                self.results.passed += 1
        elif line.lstrip().startswith("Summary ["):
            self.is_in_failure = False
        if self.is_in_failure:
            self.show(line)


class PytestReader(Reader):
    """Reads the lines of node/tests/clients/helpers/result_lines.py."""

    def read(self, line: str) -> None:
        if not line.startswith("RESULT {"):
            return
        result = json.loads(line.removeprefix("RESULT "))
        match result["outcome"]:
            case "collected":
                self.results.total = result["count"]
            case "passed":
                self.results.passed += 1
            case "skipped":
                self.results.skipped[result["text"]] += 1
            case _:
                self.results.failed.append(result["name"])
                self.results.causes[result["name"]] = result["cause"]
                self.show(f"        FAIL {result['name']}\n{result['text']}")


class DoctestReader(Reader):
    STATUS = re.compile(r"test (.*) \.\.\. (ok|FAILED|ignored)")
    is_in_failures = False

    def read(self, line: str) -> None:
        self.is_in_failures = line == "failures:" or (self.is_in_failures and not line.startswith("test result:"))
        if self.is_in_failures:
            self.show(line)
        if not (status := self.STATUS.match(line)):
            return
        if status[2] == "ok":
            self.results.passed += 1
        elif status[2] == "ignored":
            self.results.skipped["the example is marked as ignored"] += 1
        else:
            self.results.failed.append(status[1])
