"""An operator accepts a finding for a while."""

import json
import re

import pytest
from access_api import findings, metric
from broker import call, holdfast, run, until
from integration_api import running_cluster
from tab import Tab, chromium, expect

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
MUTED = 'holdfast_findings_muted{code="few_zones"}'


def test_a_muted_finding_passes_the_check_on_all_nodes_is_shown_and_comes_back(tmp_path):
    with running_cluster(tmp_path, lambda node: 'cluster.zone = "a"') as nodes:
        until(lambda: "few_zones" in findings(nodes[2]))
        assert run(nodes[2], "status", "--check")[0] == 1
        for flags in ([], ["--check"]):
            assert re.search(r"\ncodes of the findings: .*few_zones.*\n$", run(nodes[2], "status", *flags)[1])
        until(lambda: run(nodes[1], "mute", "few_zones", "--for", "30d")[0] == 0)
        _, text = until(lambda: run(nodes[2], "status", "--check"), lambda result: result[0] == 0)
        assert text.startswith("All is well.") and "few_zones is muted until 2" in text and "1 zone for 3 replicas" in text
        until(lambda: metric(nodes[3], MUTED) == 1)
        assert metric(nodes[3], 'holdfast_findings{code="few_zones"}') == 1
        assert "mute: few_zones until 2" in holdfast("audit", "--http", nodes[3].http)
        with chromium() as browser:
            page = Tab.of_operator(browser, nodes[2]).page
            page.goto(f"http://{nodes[2].http}/")
            expect(page.get_by_text("Muted until")).to_be_visible()
            page.goto(f"http://{nodes[2].http}/#/access/audit")
            expect(page.get_by_text("muted the finding few_zones until 2")).to_be_visible()
        for code, cause in [("disk_full", "threatens data"), ("moves", "fails no check"), ("few_zone", "these can be muted")]:
            status, text = run(nodes[1], "mute", code, "--for", "1h")
            assert status == 1 and cause in text, text
        assert "366 days" in run(nodes[1], "mute", "few_zones", "--for", "400d")[1]
        assert [run(nodes[3], "mute", "few_zones", "--end")[0] for _ in range(2)] == [0, 1]
        assert "few_zones" in findings(nodes[2])
        assert json.loads(holdfast("mute", "few_zones", "--for", "1s", "--json", "--http", nodes[1].http))["code"] == "few_zones"
        until(lambda: not call(nodes[2], "GET", "health")[1]["muted"] and "few_zones" in findings(nodes[2]))
