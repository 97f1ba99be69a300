"""Holdfast does what mosquitto does, apart from the accepted differences. node/tests/differential has the machinery."""

import re
import shlex
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from tools import installed, program

sys.path.append(str(Path(__file__).parents[2]))

from differential.accepted import ACCEPTED, MOSQUITTO_VERSION, PUBLISH, SUBSCRIBE
from differential.allowances import Allowances
from differential.brokers import mosquitto_version, start_brokers
from differential.catalogue import first_packets, later_packets
from differential.comparison import PATIENCE_SECONDS, compare
from differential.reference import record
from differential.steps import Connect, Open, Pipeline, Send, Will, parse_script

ROOT = Path(__file__).parents[4]
pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def brokers():
    with start_brokers(1) as started:
        yield started


def difference(brokers, script, without=None, **waits):
    allowances = Allowances(without)
    return compare(brokers.holdfast, record(brokers.mosquitto, script, allowances), allowances, **waits)


def differential(*arguments):
    program("mosquitto")
    installed("hypothesis")
    return subprocess.run([ROOT / "scripts/test/differential.sh", *map(str, arguments)], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


@pytest.mark.parametrize(("nodes", "scripts"), [(1, 200), (3, 50)])
def test_generated_scripts_have_the_same_results_on_both_brokers(nodes, scripts):
    # On an overloaded machine, a timeout of a node can cause a difference once.
    run = differential(f"seed={nodes}", "--scripts", scripts, "--nodes", nodes, "--allow-unrepeated")
    assert run.returncode == 0, run.stdout
    assert f"\n{scripts} scripts, " in run.stdout


@pytest.mark.parametrize("version", [4, 5])
def test_each_packet_of_the_catalogue_has_the_same_result_on_both_brokers(brokers, version):
    steps = [Send("a", name) for name in later_packets(version)]
    steps += [Open("a", name, version) for name in first_packets(version)]
    # Each script stays below the limit of connects with one client id.
    for first in range(0, len(steps), 50):
        found = difference(brokers, [Connect("a", version, will=Will("~/will")), *steps[first:first + 50]])
        assert not found, str(found)


@pytest.mark.parametrize("name", ACCEPTED)
def test_an_accepted_difference_covers_its_example(brokers, name):
    found = difference(brokers, ACCEPTED[name].example)
    assert not found, str(found)


@pytest.mark.parametrize("name", ACCEPTED)
def test_the_example_of_an_accepted_difference_still_differs(brokers, name):
    def differs(brokers):
        # A few examples depend on timing or on a hash, so they get many attempts.
        return any(difference(brokers, ACCEPTED[name].example, name, patience=0.5, linger=0.2) for _ in range(100))

    if mosquitto_version() != MOSQUITTO_VERSION:
        pytest.skip(f"the examples are for mosquitto {MOSQUITTO_VERSION}")
    # One example needs other settings.
    if name == "default-limits":
        with start_brokers(1, without=name) as own_brokers:
            assert differs(own_brokers)
    else:
        assert differs(brokers)


def test_the_migration_guide_has_the_differences_that_are_noticed():
    marked = re.findall(r"<!-- difference: (\S+) -->", (ROOT / "docs/reference/mosquitto-differences.md").read_text())
    assert set(marked) == {name for name, entry in ACCEPTED.items() if entry.is_noticed}


@pytest.mark.long
def test_a_planted_difference_is_found_and_shrunk_and_can_be_repeated(tmp_path):
    planted = ["--set", "mqtt.subscriptions_max=3"]
    arguments = ["seed=1", "--scripts", "200", "--nodes", "1", *planted]
    run = differential(*arguments)
    assert run.returncode == 1, run.stdout
    assert f"again with: ./just differential {shlex.join(arguments)}\n" in run.stdout
    script = re.search(r"The brokers differ\..*?^(\[$.*?^\])$", run.stdout, re.DOTALL | re.MULTILINE)[1]
    assert len(parse_script(script)) <= 5 and script.count("Filter(") == 4, script
    (tmp_path / "script").write_text(script)
    assert "The brokers differ." in differential("--play", tmp_path / "script", *planted).stdout
    assert differential("--play", tmp_path / "script").returncode == 0


@pytest.mark.parametrize("fault", ["lost", "surplus", "altered", "swapped"])
def test_a_planted_fault_of_delivery_is_a_difference(brokers, fault):
    allowances = Allowances()
    turns = record(brokers.mosquitto, [SUBSCRIBE, Pipeline("b", [PUBLISH, replace(PUBLISH, packet_id=2)])], allowances)
    assert not compare(brokers.holdfast, turns, allowances)
    *before, turn, _ = turns
    first, second = turn.inboxes["a"]
    expected = {"lost": [first, second, second], "surplus": [first], "altered": [first, second._replace(retain=True)],
                "swapped": [second, first]}[fault]
    assert turn.orders["a"] == [[first, second]]
    planted = replace(turn, inboxes=turn.inboxes | {"a": expected}, orders={"a": [expected]})
    patience = 0.5 if fault == "lost" else PATIENCE_SECONDS
    linger = PATIENCE_SECONDS if fault == "surplus" else 0
    assert compare(brokers.holdfast, [*before, planted], allowances, patience, linger)
