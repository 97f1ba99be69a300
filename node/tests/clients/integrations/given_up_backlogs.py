"""An integration that gives up a backlog leaves an event, and the seek in that event brings the backlog back."""

import re
import shlex

import pytest
from broker import holdfast
from integration_api import TIME_LIMIT, Integration, assert_arrive, publish, running, target

__all__ = ["target"]
pytestmark = [pytest.mark.usefixtures("holdfast_only"), TIME_LIMIT]


def test_the_command_that_an_event_prints_brings_the_backlog_back(tmp_path, target):
    def command(*arguments):
        return holdfast(*arguments, "--http", node.http)

    with running(tmp_path) as node:
        out = Integration(node).to_http(target)
        out.post("pause")
        publish(node, range(40))
        command("integration", "seek", "out", "now")
        out.post("resume")
        out.wait_counts(delivered=0)
        command(*shlex.split(re.search("`holdfast (integration seek [^`]+)`", command("events"))[1]))
        assert_arrive(target, range(40))
