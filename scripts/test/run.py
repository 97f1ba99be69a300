"""`./just test` and `./just test-rest`. scripts/test/test.sh starts this file, and describes its arguments.

The phases follow each other: the Rust tests, some of them again without replicas, the example of the codec, the Python tests.
Beside them the simulations get the CPU time that is left, for their time is virtual. So no core is idle while tests wait.
"""

import os
import platform
import shutil
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import budgets
import times
from outputs import DoctestReader, NextestReader, PytestReader
from phases import Phase, Run
from prerequisites import Missing, to_skip
from selection import ESSENTIAL_TESTS, RustTest, Selection, build_and_list

CORES = int(os.environ["TEST_CORES"])
# So many fill the cores. More would only bring each nearer to its time limits.
RUST_TESTS_AT_A_TIME = 3 * CORES
# They wait for three quarters of their time.
PYTHON_TESTS_AT_A_TIME = 4 * CORES
# That of a node's thread `history`. Among tests with a higher priority, its counts and traces would get no CPU time.
NICENESS = 10
# The output that `NextestReader` expects.
NEXTEST_OUTPUT = {
    "CARGO_TERM_COLOR": "never",
    "NEXTEST_STATUS_LEVEL": "pass",
    "NEXTEST_FINAL_STATUS_LEVEL": "none",
    "NEXTEST_FAILURE_OUTPUT": "immediate",
}


def nextest(name: str, command: list[str], threads: int) -> Phase:
    return Phase(name, command, NextestReader, NEXTEST_OUTPUT | {"NEXTEST_TEST_THREADS": str(threads)})


def rows_of(is_essential: bool, selection: Selection, missing: list[Missing]) -> list[list[Phase]]:
    part = selection.rust_filter() if is_essential else f"not ({selection.rust_filter()})"

    def selected(kind: str) -> list[str]:
        tests = f"({part}) & ({kind})" + "".join(f" - test({one.module})" for one in missing)
        return ["cargo", "nextest", "run", "--workspace", "-E", tests]

    rust = [nextest("rust", selected("not binary(sim)"), RUST_TESTS_AT_A_TIME)]
    if not is_essential:
        rust.append(nextest("without-replicas", ["scripts/test/without-replicas.sh"], RUST_TESTS_AT_A_TIME))
        # No other crate has an example in its comments. Without the second package, libraries would be compiled again.
        examples = ["cargo", "test", "--doc", "-p", "holdfast-codec", "-p", "holdfast-workspace-hack"]
        rust.append(Phase("examples", examples, DoctestReader))
    pytest = ["scripts/test/clients.sh", "-n", str(PYTHON_TESTS_AT_A_TIME), "--result-lines"]
    pytest += selection.pytest_arguments(is_essential)
    simulations = ["nice", "-n", "19", *selected("binary(sim)"), "--profile", "sim"]
    return [[*rust, Phase("python", pytest, PytestReader)], [nextest("simulations", simulations, CORES)]]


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
    began = time.monotonic()
    try:
        tests = build_and_list()
    except subprocess.CalledProcessError as error:
        return error.returncode
    used = os.times()
    print(f"The build took {time.monotonic() - began:.0f} s, and {used.children_user + used.children_system:.0f} s of CPU time.")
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
    os.nice(max(NICENESS - os.nice(0), 0))
    run = Run(rows_of(is_essential, selection, missing), logs)
    run.wait()
    (logs / "times.txt").write_text(times.tables(seconds))
    costs = budgets.table(part, {phase.name: phase.cpu_seconds for phase in run.phases})
    (logs / "budgets.txt").write_text(costs)
    run.show("\n" + costs.rstrip())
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
