"""What a shared subscription has promised outlasts the end of its nodes: dead letters, and an operator's reset."""

import contextlib
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from access_api import enter
from broker import call, holdfast, until
from integration_api import TIME_LIMIT, publish_all, running, running_cluster

from cluster import Node, wait_for_preferred_leaders

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
SHARE = "$share/crew/jobs/#"
JOBS = [b"%d" % number for number in range(10)]
LETTERS = [f"$dead_letter_shared/crew/jobs/{job.decode()}" for job in JOBS]


def shared(node, *words):
    return holdfast("shared", *words, "--http", node.http)


def set_policy(node, dispatchers):
    """A new cluster raises its feature level first."""
    policy = {"strategy": "round_robin", "dispatchers": dispatchers}
    until(lambda: call(node, "PUT", "shared_policies/crew", policy), lambda found: found[0] == 204, 20)


def hold_jobs(node):
    """A member with a clean session that has got each job at QoS 2, and completes none."""
    member, publisher = enter(node, "member").subscribe(SHARE, 2), enter(node, "")
    for job in JOBS:
        publisher.publish(f"jobs/{job.decode()}", job, 2)
    assert sorted(member.message().payload for _ in JOBS) == JOBS
    return member


def dead_letters(node):
    """Their topics, when the subscription is gone and each job has one."""
    def topics():
        return sorted(letter["topic"] for letter in json.loads(shared(node, "dead-letters", "crew", "--json"))["items"])

    until(lambda: call(node, "GET", "shared_subscriptions"), lambda found: found[0] == 200 and not found[1]["items"])
    return until(topics, lambda found: set(found) >= set(LETTERS), 20)


@pytest.mark.parametrize("dispatchers", [1, 2])
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_the_jobs_of_the_only_member_are_dead_letters_after_a_restart(tmp_path, end, dispatchers):
    with running(tmp_path, "partitions = 4\nsession_groups = 2\n") as node:
        set_policy(node, dispatchers)
        with contextlib.closing(hold_jobs(node)):
            getattr(node, end)()
        node.start()
        assert dead_letters(node) == LETTERS


@pytest.mark.parametrize("dispatchers", [1, 2])
def test_a_stop_just_after_a_dead_letter_stores_none_twice(tmp_path, dispatchers):
    with running(tmp_path, "partitions = 4\nsession_groups = 2\n") as node:
        set_policy(node, dispatchers)
        watcher = enter(node, "watcher").subscribe("$dead_letter_shared/crew/#", 1)
        hold_jobs(node).close()
        watcher.message()
        assert node.stop() == 0
        node.start()
        assert dead_letters(node) == LETTERS


def test_the_jobs_of_the_only_member_are_dead_letters_after_the_kill_of_three_nodes(tmp_path):
    with running_cluster(tmp_path) as nodes, ThreadPoolExecutor(len(nodes)) as pool:
        wait_for_preferred_leaders(nodes.values())
        set_policy(nodes[1], dispatchers=2)
        with contextlib.closing(hold_jobs(nodes[2])):
            list(pool.map(Node.kill, nodes.values()))
        list(pool.map(Node.start, nodes.values()))
        # A leader that moves may store a letter a second time.
        assert set(dead_letters(nodes[3])) == set(LETTERS)


@pytest.mark.parametrize("dispatchers", [1, 4])
def test_a_reset_that_has_returned_outlasts_a_kill(tmp_path, dispatchers):
    def received(count):
        with contextlib.closing(enter(node, "member", durable=True)) as member:
            return sorted(member.message().payload for _ in range(count))

    with running(tmp_path, "partitions = 4\nsession_groups = 2\n") as node:
        set_policy(node, dispatchers)
        enter(node, "member", durable=True).subscribe(SHARE, 1).send(b"\xe0\0").end()
        publish_all(node, [(f"jobs/{job.decode()}", job) for job in JOBS])
        # The first reset also has to start the dispatchers.
        node.restart()
        shared(node, "reset", SHARE, "now")
        node.restart()
        assert call(node, "GET", "shared_subscriptions")[1]["items"][0]["behind"] == 0
        publish_all(node, [(f"jobs/{job.decode()}", b"new") for job in JOBS])
        assert received(len(JOBS)) == [b"new"] * len(JOBS)
        shared(node, "reset", SHARE, "first")
        node.restart()
        assert received(2 * len(JOBS)) == JOBS + [b"new"] * len(JOBS)


def test_a_reset_through_another_node_outlasts_the_kill_of_its_dispatcher(tmp_path):
    def status():
        return until(lambda: call(asked, "GET", "shared_subscriptions"), lambda found: found[0] == 200)[1]["items"][0]

    with running_cluster(tmp_path) as nodes:
        wait_for_preferred_leaders(nodes.values())
        asked = nodes[1]
        enter(asked, "member", durable=True).subscribe(SHARE, 1).send(b"\xe0\0").end()
        publish_all(asked, [(f"jobs/{job.decode()}", job) for job in JOBS])
        dispatcher = nodes.pop(status()["node"])
        asked = next(iter(nodes.values()))
        until(lambda: status()["behind"] == len(JOBS))
        shared(asked, "reset", SHARE, "now")
        dispatcher.kill()
        assert status()["behind"] == 0
