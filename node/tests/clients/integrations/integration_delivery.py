"""Large backlogs of an integration. The rules of retries and dead letters are tests of the testbed."""

import pathlib
import re
import threading
import statistics
import time

from broker import WAIT_SECONDS, call, until
from http_target import HttpTarget
from integration_api import FULL_SIZE, TIME_LIMIT, Integration, assert_arrive, node, publish, running, sized, target

pytestmark = TIME_LIMIT


def test_a_slow_target_delays_neither_another_one_nor_a_subscriber(node, target, connect):
    done, count = threading.Event(), sized(400, 20_000)
    with HttpTarget(lambda request: [done.wait(sized(WAIT_SECONDS, 290)), 200][1]) as slow:
        Integration(node, "slow").to_http(slow, window=50, timeout="5m")
        Integration(node).to_http(target)
        reader = connect(broker=node)
        reader.subscribe("t/#", 1)
        publish(node, range(count))
        assert_arrive(target, range(count))
        assert len(set(reader.payloads(count))) == count
        assert until(lambda: slow.requests) and not slow.accepted
        done.set()
        assert_arrive(slow, range(count))


def memory(node):
    """Bytes of the process that are no file."""
    return int(re.search(r"RssAnon:\s+(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def test_a_target_that_is_down_costs_disk_and_no_memory(tmp_path, target, holdfast_only):
    count, size, step = sized((1_200, 20_000, 100), (1_200_000, 100, 200))

    def measure():
        """Median memory of the last quarter, and the 99th percentile of the time until PUBACK, at 20,000 messages a second."""
        times, sizes, start = [], [], time.monotonic()
        for first in range(0, count, step):
            time.sleep(max(0, start + first / 20_000 - time.monotonic()))
            began = time.monotonic()
            publish(node, range(first, first + step), size=size)
            times.append(time.monotonic() - began)
            sizes.append(memory(node))
        return statistics.median(sizes[len(sizes) * 3 // 4:]), sorted(times)[len(times) * 99 // 100]

    with running(tmp_path, 'storage.memory = "64MiB"\n') as node:
        target.stop()
        # The first pass fills memtables and caches, which is no cost of the integration.
        before = FULL_SIZE and measure() and measure()
        out = Integration(node).to_http(target, batch={"messages_max": 1_000}, fields=["id", "topic", "payload"])
        after = measure()
        print(f"bytes of memory and p99: without {before}, with {after}")
        assert not before or after[0] < before[0] + (32 << 20)
        for _ in range(2):
            out.wait(lambda status: status["state"] == "retrying" and status["lag"]["messages"] == count)
            out.post("resume")
        unfinished = call(node, "GET", "clients/$integration%2Fout")[1]["inflight"]
        assert 0 < unfinished <= min(8_192, (16 << 20) // size + 1)
        target.start()
        assert_arrive(target, range(count))


def test_more_messages_than_packet_identifiers_pass_one_that_stays_unfinished(node, target, connect):
    target.script = lambda request: 500 if b'"t/stuck"' in request.body else 200
    out = Integration(node).to_http(target, batch={"messages_max": 2_000}, fields=["topic"], retry={"delay": "1h", "delay_max": "1h"})
    connect(broker=node).publish("t/stuck", "", 1)
    out.wait_state("retrying")
    publish(node, range(70_000))
    out.wait(lambda status: status["messages"]["delivered"] == 70_000 and status["lag"]["messages"] == 1)
    target.script = lambda request: 200
    out.post("resume")
    assert target.wait_messages(70_001)[70_000:] == [{"topic": "t/stuck"}]
