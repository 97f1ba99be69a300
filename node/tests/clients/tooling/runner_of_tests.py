"""scripts/test counts each test once, shows failures, and calls nothing passed that has not run."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

CLIENTS = Path(__file__).parents[1]
sys.path.append(str(CLIENTS.parents[2] / "scripts/test"))

import budgets  # noqa: E402
import times  # noqa: E402
from outputs import NextestReader, PytestReader, Results  # noqa: E402
from phases import Phase, Run  # noqa: E402

PLANTED = """
import subprocess

import pytest

@pytest.fixture
def breaks_at_the_end():
    yield
    raise OSError("the end has failed")

def test_passes(): pass
def test_fails(): assert "kelp" == "reef"
def test_fails_late(breaks_at_the_end): pass
def test_starts_a_tool(): subprocess.run(["/nowhere/haproxy"])
def test_has_a_tool_in_a_script(): subprocess.run(["/bin/sh", "-c", "echo | mosquitto_rr"])
"""


def read(reader, text):
    results, shown = Results(), []
    reading = reader(results, shown.append)
    for line in text.splitlines():
        reading.read(line)
    return results, "\n".join(shown)


def planted_run(folder, *options, **variables):
    shutil.copy(CLIENTS / "conftest.py", folder)
    (folder / "test_planted.py").write_text(PLANTED)
    environment = {"PATH": "/nowhere", "PYTHONPATH": f"{os.environ['PYTHONPATH']}:{CLIENTS}/helpers", **variables}
    command = [sys.executable, "-B", "-m", "pytest", "-q", "-n1", "--result-lines", *options]
    return read(PytestReader, subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True).stdout)


def test_a_missing_tool_is_a_counted_skip(tmp_path):
    results, shown = planted_run(tmp_path)
    assert (results.total, results.passed) == (5, 1)
    assert results.failed == ["test_planted.py::test_fails", "test_planted.py::test_fails_late"]
    assert results.skipped == {"haproxy is not installed": 1, "mosquitto_rr is not installed": 1}
    assert "'kelp' == 'reef'" in shown and "the end has failed" in shown
    assert list(results.causes.values()) == ["AssertionError: assert 'kelp' == 'reef'", "OSError: the end has failed"]


@pytest.mark.parametrize("options, variables, text", [
    ([], {"CI": "true"}, "haproxy is not installed"), (["--forbid-tools"], {}, "does not install haproxy")])
def test_it_is_a_failure_in_ci_and_among_the_essential_tests(tmp_path, options, variables, text):
    results, shown = planted_run(tmp_path, *options, **variables)
    assert (len(results.failed), results.skipped.total()) == (4, 0) and text in shown


def test_of_the_output_of_nextest_only_that_of_failures_is_shown():
    results, shown = read(NextestReader, """
    Starting 4 tests across 2 binaries (9 tests skipped)
        PASS [   0.012s] (1/4) holdfast-chaos::sim finds_a_fault
    the backtrace of a planted fault
        SLOW [> 30.000s] (---) holdfast-log hangs
        FAIL [   0.100s] (2/4) holdfast-log breaks
    its panic
        LEAK [   0.100s] (3/4) holdfast-log leaves_a_child
     TIMEOUT [ 600.001s] (4/4) holdfast-log hangs
     Summary [ 600.002s] 4 tests run: 2 passed, 1 failed, 1 timed out, 9 skipped
""")
    assert (results.total, results.passed, results.failed) == (4, 2, ["holdfast-log breaks", "holdfast-log hangs"])
    assert "its panic" in shown and "planted" not in shown


@pytest.mark.parametrize("command", [["sh", "-c", "echo cannot begin; exit 3"], ["/nowhere/runner"]])
def test_a_runner_that_fails_without_naming_a_test_is_a_failure_and_others_go_on(tmp_path, monkeypatch, command):
    monkeypatch.setattr("signal.signal", lambda *_: None)
    first = Phase("first", command, NextestReader)
    second = Phase("second", ["echo", "PASS [ 0.1s] holdfast-log passes"], NextestReader)
    Run([[first, second]], tmp_path).wait()
    assert (len(first.results.failed), second.results.passed) == (1, 1)


def test_a_phase_has_the_cpu_time_of_its_own_processes_also_of_those_that_it_starts(tmp_path, monkeypatch):
    monkeypatch.setattr("signal.signal", lambda *_: None)
    burn = "import time\nwhile time.process_time() < 0.5: pass"
    busy = Phase("busy", ["sh", "-c", '"$0" -c "$1"; true', sys.executable, burn], NextestReader)
    idle = Phase("idle", ["true"], NextestReader)
    Run([[busy, idle]], tmp_path).wait()
    assert idle.cpu_seconds < 0.4 < busy.cpu_seconds


def test_only_a_suite_over_its_budget_gets_a_warning(tmp_path, monkeypatch):
    monkeypatch.setattr(budgets, "BUDGETS", tmp_path / "budgets.toml")
    budgets.BUDGETS.write_text("rest = {rust = 10, python = 10}")
    _, rust, python = budgets.table("rest", {"rust": 10, "python": 15}).splitlines()
    assert rust.endswith("rust") and "python: 50% OVER ITS BUDGET" in python


def test_the_dearest_files_are_summed_over_runs_and_ordered_by_cpu_time(tmp_path):
    (tmp_path / "one").write_text("90\t3\twaits.py::a\n1\t2\tworks.py::a\n" + "".join(f"1\t1\t{n}.py::a\n" for n in range(30)))
    (tmp_path / "two").write_text("1\t2\tworks.py::b\n")
    rows = [line.split() for line in times.dearest_files(tmp_path.iterdir()).splitlines()[1:]]
    assert (rows[:2], len(rows)) == ([["2.00", "4.00", "works.py"], ["90.00", "3.00", "waits.py"]], 20)
