"""A node that stops commits what its shared subscriptions have done."""

import pytest
from access_api import enter
from broker import call, until
from integration_api import TIME_LIMIT, running

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
JOBS = [f"jobs/{number}" for number in range(10)]


@pytest.mark.parametrize("dispatchers", [1, 2])
def test_a_stop_just_after_a_dead_letter_stores_none_twice(tmp_path, dispatchers):
    def dead_letters():
        return sorted(letter["topic"] for letter in call(node, "GET", "shared_dead_letters/crew")[1]["items"])

    with running(tmp_path, "partitions = 4\nsession_groups = 2\n") as node:
        policy = {"strategy": "round_robin", "dispatchers": dispatchers}
        until(lambda: call(node, "PUT", "shared_policies/crew", policy)[0] == 204)
        watcher = enter(node, "watcher").subscribe("$dead_letter_shared/crew/#", 1)
        member, publisher = enter(node, "member").subscribe("$share/crew/jobs/#", 2), enter(node, "")
        for job in JOBS:
            publisher.publish(job, b"job", 2)
        assert sorted(member.message().topic for _ in JOBS) == JOBS
        member.close()
        watcher.message()
        assert node.stop() == 0
        node.start()
        until(lambda: call(node, "GET", "shared_subscriptions"), lambda found: found[0] == 200 and not found[1]["items"])
        assert until(dead_letters, lambda found: set(found) >= set(JOBS), 20) == JOBS
