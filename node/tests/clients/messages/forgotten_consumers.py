"""A consumer that is going to fill the disk is named early, with the time that is left and the command that ends it."""

import random
import re
import shlex
import time

import pytest
from access_api import durable, enter, findings, leave
from broker import call, holdfast, until
from integration_api import running
from tab import Tab, chromium, expect

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
SMALL = 'partitions = 2\nsession_groups = 2\nstorage.bytes_max = "100MiB"\n'
BYTES_PER_SECOND = 1_000_000


def warning_about(node, client_id, topic_filter):
    """Leaves a session behind, and publishes for it until a finding has the command that ends it."""
    leave(durable(node, client_id).subscribe(topic_filter, 1))
    publisher, chance, began = enter(node, ""), random.Random(1), time.monotonic()
    for number in range(400):
        time.sleep(max(0, began + number * 100_000 / BYTES_PER_SECOND - time.monotonic()))
        publisher.publish(f"orders/{number}", chance.randbytes(100_000))
        if number % 5 == 0 and (finding := findings(node).get("backlog_fills_disk", {})).get("consumers"):
            return finding
    raise AssertionError(f"no warning at 40 % of the space: {findings(node)}")


@pytest.mark.parametrize(
    ("topic_filter", "subject"), [("orders/#", "-old 'app'"), ("$share/crew/orders/#", "$share/crew/orders/#")]
)
def test_the_finding_has_the_time_that_is_left_and_a_command_that_ends_it(tmp_path, topic_filter, subject):
    with running(tmp_path, SMALL) as node:
        finding = warning_about(node, "-old 'app'", topic_filter)
        assert finding["subject"] == subject and "disk_low" not in findings(node)
        count, unit = re.search(r"in about (\d+) (s|min) it is full", finding["detail"]).groups()
        # 60 to 95 MB are left. A busy machine publishes more slowly.
        assert 30 < int(count) * (60 if unit == "min" else 1) < 600, finding
        program, *words = shlex.split(re.search("`(.*)`", finding["advice"])[1])
        assert program == "holdfast"
        holdfast(*words[:2], "--http", node.http, *words[2:])
        until(lambda: call(node, "GET", "retention")[1]["owed_bytes"] == 0 and "backlog_fills_disk" not in findings(node))


def test_the_console_has_the_button(tmp_path):
    with running(tmp_path, SMALL) as node, chromium() as browser:
        warning_about(node, "billing", "orders/#")
        tab = Tab(browser, f"http://{node.http}/", user=None).open("")
        tab.page.get_by_role("button", name="Remove session billing").click()
        tab.page.get_by_role("button", name="Remove it").click()
        expect(tab.page.get_by_text("Session billing holds")).to_have_count(0)
        assert call(node, "GET", "clients/billing")[0] == 404
        assert not tab.faults
