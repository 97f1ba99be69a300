"""The audit log of the console calls each action by its name."""

import re

import pytest
from broker import call, holdfast, until
from integration_api import Integration, node, publish
from tab import ROOT, Tab, chromium, expect

__all__ = ["node"]
pytestmark = pytest.mark.usefixtures("holdfast_only")


def test_each_kind_of_record_has_words(node):
    kinds = call(node, "GET", "openapi.json")[1]["components"]["schemas"]["AuditedChange"]["properties"]["kind"]["enum"]
    page = (ROOT / "node/web/src/pages/access/audit.js").read_text()
    named_as_stored = {"setting", "role", "block"}
    assert [kind for kind in set(kinds) - named_as_stored if not re.search(rf"\b{kind}[:']", page)] == []


def test_a_backup_is_a_backup_and_a_command_is_no_change(node, tmp_path):
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 17)
    holdfast("backup", "--out", str(tmp_path / "night.backup"), "--http", node.http)
    holdfast("export", "--http", node.http)
    out = Integration(node).put(kind="http", url="http://127.0.0.1:9/", topics=["t/#"])
    out.post("pause")
    publish(node, range(3))
    out.post("seek", to="now")
    with chromium() as browser:
        page = Tab.of_operator(browser, node).page
        page.goto(f"http://{node.http}/#/access/audit")
        for words in [r"made a backup to \S*night\.backup", "exported all resources", "added integration out",
                      "paused the integration out", "moved the cursor of the integration out, which gave up 1 backlog"]:
            expect(page.get_by_text(re.compile(f"^{words}$"))).to_be_visible()
        page.goto(f"http://{node.http}/#/events")
        expect(page.get_by_text("holdfast integration seek out")).to_be_visible()
