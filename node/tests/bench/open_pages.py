"""Measures three nodes under a steady load, in turns without and with twenty open pages of the console.

The browser gets the lowest priority, because it runs on other machines in real life.
"""

import argparse
import contextlib
import itertools
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import time

from broker import binary, call
from cluster import Cluster
from farm import make_sessions
from tab import Tab, chromium

ROUTES = ["overview", "clients", "clients/buoy-000001", "messages", "topics", "overview", "cluster", "access/refusals", "shared",
          "clients?order=backlog"]
FIGURES = ["messages_per_second", "messages_per_broker_cpu_second", "latency_p50_us", "latency_p99_us", "lost_deliveries",
           "requests_of_pages"]
COUNT_REQUESTS = """([from, to]) => performance.getEntriesByType('resource')
    .map((entry) => performance.timeOrigin + entry.startTime).filter((time) => time >= from && time <= to).length"""


def load(nodes, args):
    """Runs the load once. Returns its figures."""
    command = [pathlib.Path(binary()).with_name("holdfast-chaos"), "load", "p2p", "--qos", 1, "--port", nodes[0].port,
               "--rate", args.rate, "--duration", args.seconds, "--pid", ",".join(str(node.process.pid) for node in nodes)]
    result = subprocess.run(list(map(str, command)), check=True, capture_output=True)
    return {**json.loads(result.stdout), "requests_of_pages": 0}


def load_with_pages(nodes, args):
    """All pages are open on the node that has the load."""
    with chromium() as browser:
        routes = itertools.islice(itertools.cycle(ROUTES), args.pages)
        tabs = [Tab(browser, f"http://{nodes[0].http}/", user=None).open(route) for route in routes]
        for tab in tabs:
            tab.page.locator("header").get_by_text("Healthy").wait_for()
        for process in browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")["processInfo"]:
            lower_priority(process["id"])
        # A browser that gets no processor time asks nothing, and the measurement would be empty.
        began = time.time() * 1000
        figures = load(nodes, args)
        period = [began, time.time() * 1000]
        figures["requests_of_pages"] = sum(tab.page.evaluate(COUNT_REQUESTS, period) for tab in tabs)
        assert all(tab.page.evaluate("!document.hidden") and not tab.faults for tab in tabs), [tab.faults for tab in tabs]
        return figures


def lower_priority(pid):
    # With autogroups, Linux shares the processor between sessions first. The browser has a session of its own.
    with contextlib.suppress(OSError):
        if os.getsid(pid) == pid:
            pathlib.Path(f"/proc/{pid}/autogroup").write_text("19")
    for thread in pathlib.Path(f"/proc/{pid}/task").glob("*"):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setscheduler(int(thread.name), os.SCHED_IDLE, os.sched_param(0))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in {"pages": 20, "sessions": 20_000, "rate": 10_000, "seconds": 20, "rounds": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(folder)
        try:
            cluster.start()
            # All clients leave at the end of each load, and the pages wait for a healthy cluster.
            assert call(cluster.nodes[0], "PUT", "health/mutes/mass_disconnect", {"seconds": 86_400})[0] == 200
            make_sessions(cluster.nodes[0], [f"buoy-{number:06}" for number in range(args.sessions)])
            rounds = [(load(cluster.nodes, args), load_with_pages(cluster.nodes, args)) for _ in range(args.rounds)]
        finally:
            cluster.stop()
    print(f"| median (lowest to highest) | no page | {args.pages} pages |\n| --- | ---: | ---: |")
    for figure in FIGURES:
        columns = [[run[figure] for run in runs] for runs in zip(*rounds)]
        cells = [f"{statistics.median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})" for values in columns]
        print(f"| {figure} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
