"""Hooks of pytest that start the longest files first, and append the times of each test to the file that TEST_TIMES names."""

import contextlib
import os
import time

import psutil
import pytest

# The files that take longest, in this order. One that began last would keep the run waiting.
# `times.txt` in the logs has their times. The files of the console lie apart, because a browser needs most CPU time.
LONGEST_FILES = [
    "api_description", "console_pages", "against_mosquitto",
    "console_remedies", "import_database", "released_data", "released_clusters", "retained_order",
    "outages", "console_properties", "import_bridges", "integration_exactly_once",
    "integration_delivery", "console_guidance", "stalls", "clock_jumps", "database_certificates", "kafka_groups", "bad_night",
    "integration_failover", "console_saving", "owed_messages", "integration_kafka", "retained_storage", "integration_bridge",
    "three_machines", "link_key", "console_forms", "names_and_addresses", "forgotten_consumers", "balancing",
    "single_sign_on",
]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    ranks = {name: rank for rank, name in enumerate(LONGEST_FILES)}
    items.sort(key=lambda item: ranks.get(item.path.stem, len(ranks)))


def cpu_seconds():
    """CPU time of this process and of all that descend from it, whether they still run or not."""
    own = psutil.Process()
    total = 0.0
    for process in [own, *own.children(recursive=True)]:
        # A process that has just ended counts for its parent.
        with contextlib.suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    path = os.environ.get("TEST_TIMES")
    if not path:
        return (yield)
    cpu_before = cpu_seconds()
    began = time.monotonic()
    result = yield
    wall = time.monotonic() - began
    cpu = max(cpu_seconds() - cpu_before, 0.0)
    with open(path, "a") as file:
        file.write(f"{wall:.2f}\t{cpu:.2f}\t{item.nodeid}\n")
    return result
