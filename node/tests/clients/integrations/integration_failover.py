"""Integrations while nodes are killed, frozen and stopped."""

import signal
import threading
import time

from broker import WAIT_SECONDS, until
from integration_api import FULL_SIZE, TIME_LIMIT, Integration, assert_arrive, node, numbers, publish, running_cluster, sized, target

pytestmark = TIME_LIMIT


def accept_below(target, limit):
    """The target takes numbers below `limit` and is unavailable for the others, so that some are unfinished."""
    target.script = lambda request: 200 if max(numbers(request)) < limit else 503


def epoch(request):
    return int(request.headers["Holdfast-Epoch"])


def runner_and_other(nodes):
    """The status, the node that runs the integration, and the integration as another node shows it."""
    status = Integration(nodes[1]).wait(lambda status: status["epoch"])
    return status, nodes[status["node"]], Integration(nodes[status["node"] % 3 + 1])


def test_an_integration_loses_nothing_over_five_kills(node, target):
    part = sized(400, 20_000)
    Integration(node).to_http(target, window=sized(100, 8_192))
    for kills in range(5):
        target.script = lambda request: 200 if len(target.accepted) < (kills + 0.9) * part else 503
        publish(node, range(kills * part, (kills + 1) * part))
        target.wait(lambda: len(target.accepted) > (kills + 0.5) * part, WAIT_SECONDS)
        node.restart()
    target.script = lambda request: 200
    assert_arrive(target, range(5 * part))
    assert len({epoch(request) for request in target.requests}) == 6


def test_another_node_continues_when_the_runner_is_killed_or_stopped(tmp_path, target, holdfast_only):
    count = sized(400, 8_000)
    with running_cluster(tmp_path) as nodes:
        own_api = {"kind": "http", "topics": ["t"], "url": f"http://{nodes[1].http}/"}
        until(lambda: "belongs to this cluster" in str(Integration(nodes[3]).post("test", settings=own_api)))
        Integration(nodes[1]).to_http(target)
        accept_below(target, count // 2)
        publish(nodes[2], range(count))
        target.wait(lambda: any(request.status == 503 for request in target.requests[-8:]))
        old, runner, out = runner_and_other(nodes)
        runner.kill()
        killed_at = time.monotonic()
        accept_below(target, count)
        target.wait(lambda: epoch(target.requests[-1]) > old["epoch"])
        print(f"continued after {time.monotonic() - killed_at:.2f} s")
        assert_arrive(target, range(count))
        assert out.wait_state("running")["node"] != old["node"]
        runner.start()
        publish(runner, range(count, 2 * count))
        _, runner, out = runner_and_other(nodes)
        accept_below(target, 2 * count)
        target.wait(lambda: numbers(target.accepted[-1])[0] >= count)
        assert runner.stop() == 0
        assert_arrive(target, range(2 * count))
        assert sum(number >= count for number in numbers(target)) == count or not FULL_SIZE


def test_a_frozen_runner_sends_and_commits_nothing_when_it_continues(tmp_path, target, holdfast_only):
    frozen = threading.Event()
    target.script = lambda request: frozen.wait(WAIT_SECONDS) and 200
    with running_cluster(tmp_path) as nodes:
        Integration(nodes[1]).to_http(target, timeout="5m")
        publish(nodes[2], range(200))
        target.wait(lambda: len(target.requests) >= 8)
        old, runner, out = runner_and_other(nodes)
        seen = len(out.node.lines)
        runner.process.send_signal(signal.SIGSTOP)
        try:
            frozen.set()
            assert_arrive(target, range(200))
            until(lambda: any("the lease of a node has expired" in line for line in out.node.lines[seen:]))
            time.sleep(sized(0, 14))
            out.wait(lambda status: status["epoch"] and not status["lag"]["messages"])
            before, seen = len(target.requests), len(runner.lines)
        finally:
            runner.process.send_signal(signal.SIGCONT)
        until(lambda: any("stops serving" in line for line in runner.lines[seen:]) and runner.get("/readyz")[0] == 200)
        # A new run begins at the committed cursor.
        out.post("resume")
        publish(out.node, range(200, 208))
        assert_arrive(target, range(208))
        assert all(epoch(request) > old["epoch"] and numbers(request)[0] >= 200 for request in target.requests[before:])
