"""Divides the tests between `./just test` and `./just test-rest`. The second is the complement of the first."""

import json
import re
import subprocess
import tomllib
from dataclasses import dataclass
from pathlib import Path

ESSENTIAL_TESTS = Path(".config/essential-tests.toml")
CLIENT_TESTS = Path("node/tests/clients")
# A Rust test in a module such as `needs_mount` needs more than the README lists.
NEEDS_MORE = "(^|::)needs_[a-z]+::"


@dataclass(frozen=True)
class RustTest:
    program: str
    name: str


@dataclass(frozen=True)
class Selection:
    """The essential tests."""

    # By test program: the beginnings of the names. Of all other programs every test is essential.
    rust_prefixes: dict[str, list[str]]
    # Files, or single tests as `FILE::TEST`.
    python_tests: list[str]

    @staticmethod
    def load() -> "Selection":
        content = tomllib.loads(ESSENTIAL_TESTS.read_text())
        return Selection(content["rust"], content["python"]["tests"])

    def rust_filter(self) -> str:
        """The filter set of nextest that matches them."""
        left_out = [f"(binary_id(={program}) - test(/^({'|'.join(prefixes)})/))"
                    for program, prefixes in self.rust_prefixes.items()]
        return f"not ({' | '.join(left_out)} | test(/{NEEDS_MORE}/))"

    def has(self, test: RustTest) -> bool:
        prefixes = self.rust_prefixes.get(test.program, [""])
        return test.name.startswith(tuple(prefixes)) and not re.search(NEEDS_MORE, test.name)

    def outdated_entries(self, tests: list[RustTest]) -> list[str]:
        """The entries that name no test."""
        rust = [f"{program} {prefix}" for program, prefixes in self.rust_prefixes.items() for prefix in prefixes
                if not any(test.program == program and test.name.startswith(prefix) for test in tests)]
        return rust + [entry for entry in self.python_tests if not names_python_test(entry)]

    def pytest_arguments(self, is_essential: bool) -> list[str]:
        if is_essential:
            return ["--forbid-tools", *self.python_tests]
        return [f"--deselect={entry}" if "::" in entry else f"--ignore={entry}" for entry in self.python_tests]

    def other_python_files(self) -> list[Path]:
        files = (path.relative_to(CLIENT_TESTS) for path in CLIENT_TESTS.glob("*/*.py") if path.parent.name != "helpers")
        return sorted(file for file in files if str(file) not in self.python_tests)


def names_python_test(entry: str) -> bool:
    """pytest deselects by the beginning of a name, so no other test of the file may begin with the name of a single test."""
    file, _, test = entry.partition("::")
    path = CLIENT_TESTS / file
    return path.is_file() and (not test or path.read_text().count(f"def {test}") == 1)


def build_and_list() -> list[RustTest]:
    """Compiles all Rust tests, with cargo's progress on standard error. Raises CalledProcessError if that fails."""
    listing = subprocess.check_output(["cargo", "nextest", "list", "--workspace", "--message-format", "json"])
    suites = json.loads(listing)["rust-suites"]
    return [RustTest(program, name) for program, suite in suites.items()
            for name, case in suite["testcases"].items() if not case["ignored"]]
