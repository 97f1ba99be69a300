"""`./just test` and `./just test-rest`. scripts/test/test.sh starts this file, and describes its arguments.

The phases overlap, so that no core is idle while a test waits for its nodes:

    Rust tests, those without replicas, some Python tests | the tests that need
    the other Python tests                                | the machine alone
    simulations, at the lowest priority: their time is virtual
"""

import os
import platform
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import times
from outputs import DoctestReader, NextestReader, PytestReader
from phases import Phase, Run
from prerequisites import Missing, to_skip
from selection import ESSENTIAL_TESTS, RustTest, Selection, build_and_list, without_python_tests

CORES = int(os.environ["TEST_CORES"])
# For one runner. Five or six tests at a time fill two cores. More would only bring each nearer to its time limits.
TESTS_AT_A_TIME = (3 * CORES + 1) // 2
# The Python tests of these folders follow the Rust tests. Then both rows of the drawing above take about as long.
LATE_FOLDERS = ["messages", "rules", "tooling"]
# The Python tests that need the machine alone, as files or as `FILE::TEST`.
ALONE_PYTHON_TESTS = [
    # It keeps a dozen pages open. On a crowded machine the next page can take a minute to load.
    "console/console_properties.py",
    # Its counts have a time limit and a low priority. On a crowded machine they can end early.
    "admin/harm.py::test_an_integration_counts_the_backlog_that_its_new_filters_leave_behind",
]
# The output that `NextestReader` expects.
NEXTEST_OUTPUT = {
    "CARGO_TERM_COLOR": "never",
    "NEXTEST_STATUS_LEVEL": "pass",
    "NEXTEST_FINAL_STATUS_LEVEL": "none",
    "NEXTEST_FAILURE_OUTPUT": "immediate",
}


def nextest(name: str, command: list[str], threads: int, after: list[Phase]) -> Phase:
    return Phase(name, command, NextestReader, NEXTEST_OUTPUT | {"NEXTEST_TEST_THREADS": str(threads)}, after)


def pytest(name: str, arguments: list[str], workers: int, after: list[Phase]) -> Phase:
    return Phase(name, ["scripts/test/clients.sh", "-n", str(workers), "--result-lines", *arguments], PytestReader, after=after)


def phases_of(is_essential: bool, selection: Selection, missing: list[Missing]) -> list[Phase]:
    part = selection.rust_filter() if is_essential else f"not ({selection.rust_filter()})"

    def selected(kind: str) -> list[str]:
        tests = f"({part}) & ({kind})" + "".join(f" - test({one.module})" for one in missing)
        return ["cargo", "nextest", "run", "--workspace", "-E", tests]

    python_part = selection.pytest_arguments(is_essential)
    if not is_essential:
        python_part += without_python_tests(ALONE_PYTHON_TESTS)
    ignored = [] if is_essential else without_python_tests(LATE_FOLDERS)
    python = pytest("python", [*python_part, *ignored], TESTS_AT_A_TIME, [])
    # The essential Python tests end early. The others last as long as the run.
    rust = nextest("rust", selected("not (binary(sim) | group(alone))"), TESTS_AT_A_TIME if is_essential else CORES, [])
    simulations = nextest("simulations", ["nice", "-n", "19", *selected("binary(sim)"), "--profile", "sim"], CORES, [])
    phases = [python, rust]
    if not is_essential:
        without_replicas = nextest("without-replicas", ["scripts/test/without-replicas.sh"], CORES, [rust])
        examples = Phase("examples", ["cargo", "test", "--workspace", "--doc"], DoctestReader, after=[without_replicas])
        # They wait for three quarters of their time, so more of them run at once than of the Rust tests.
        late_python = pytest("python-late", [*python_part, *LATE_FOLDERS], TESTS_AT_A_TIME, [examples])
        alone_python = pytest("python-alone", ALONE_PYTHON_TESTS, 1, [python, late_python])
        phases += [without_replicas, examples, late_python, alone_python]
    return [*phases, nextest("alone", selected("group(alone) - binary(sim)"), 1, phases), simulations]


def print_left(selection: Selection, tests: list[RustTest]) -> None:
    """Names what only `./just test-rest` runs."""
    rust = [test for test in tests if not selection.has(test)]
    simulations = sum(test.program.endswith("::sim") for test in rust)
    files = selection.other_python_files()
    print(f"Left to ./just test-rest: {len(rust) - simulations} Rust tests with real nodes, {simulations} groups of simulations, "
          "a run without local replicas, the examples in comments,")
    print(f"and {len(files)} files of client tests: {', '.join(sorted({file.parent.name for file in files}))}.")


def print_counts(run: Run, rust_skips: Counter[str]) -> bool:
    """Returns whether all tests have passed."""
    results = [phase.results for phase in run.phases]
    failed = [name for one in results for name in one.failed]
    skipped = sum((one.skipped for one in results), rust_skips)
    run.show("")
    for reason, count in skipped.most_common():
        print(f"skipped {count}: {reason}")
    for one in results:
        for name in one.failed:
            print(f"FAILED: {name}")
            # A service for CI may keep only the end of a long output.
            if cause := one.causes.get(name):
                print(f"        {cause}")
    for phase in run.phases:
        if (left := (phase.results.total or 0) - phase.results.finished()) > 0:
            print(f"NOT RUN: {left} tests of the phase {phase.name}")
    how = "were interrupted after" if run.is_interrupted else "took"
    print(f"The tests {how} {run.seconds()} s. Their output and their times are in {run.logs}.")
    print(f"{sum(one.passed for one in results)} passed, {len(failed)} failed, {skipped.total()} skipped")
    return not failed


def run_part(part: str) -> int:
    is_essential = part == "essential"
    selection = Selection.load()
    try:
        tests = build_and_list()
    except subprocess.CalledProcessError as error:
        return error.returncode
    if outdated := selection.outdated_entries(tests):
        sys.exit(f"{ESSENTIAL_TESTS} names tests that do not exist: {', '.join(outdated)}")
    missing = [] if is_essential else to_skip()
    logs = Path(os.environ["CARGO_TARGET_DIR"], "test-logs", part)
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    seconds = logs / "times.tsv"
    seconds.touch()
    os.environ["TEST_TIMES"] = str(seconds.absolute())
    # Cargo splits this at spaces, so it is relative.
    os.environ[f"CARGO_TARGET_{platform.machine().upper()}_UNKNOWN_LINUX_GNU_RUNNER"] = "scripts/test/timed.sh"
    print(f"Running the tests on {CORES} cores.", flush=True)
    run = Run(phases_of(is_essential, selection, missing), logs)
    run.wait()
    (logs / "times.txt").write_text(times.tables(seconds))
    has_passed = print_counts(run, Counter(one.reason for one in missing for test in tests if one.module in test.name))
    if is_essential:
        print_left(selection, tests)
    return 130 if run.is_interrupted else int(not has_passed)


def run_rust(arguments: list[str]) -> None:
    """Leaves the terminal to nextest."""
    skips = []
    for missing in to_skip():
        print(f"Tests in {missing.module} are skipped: {missing.reason}.", flush=True)
        skips += ["--skip", missing.module]
    separator = [] if "--" in arguments else ["--"]
    os.execvp("cargo", ["cargo", "nextest", "run", "--workspace", *arguments, *separator, *skips])


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["essential" | "rest" as chosen]:
            sys.exit(run_part(chosen))
        case ["rust", *others]:
            run_rust(others)
        case _:
            sys.exit("usage: scripts/test/test.sh essential | rest | rust [ARGUMENT...]")
