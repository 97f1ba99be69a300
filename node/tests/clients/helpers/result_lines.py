"""A plugin of pytest that prints each result at once, as a line of JSON for scripts/test/outputs.py."""

import json


def say(**result):
    # The dots of pytest end with no line break.
    print("\nRESULT " + json.dumps(result), flush=True)


class ResultLines:
    def __init__(self):
        # Each worker reports the same problems of the collection.
        self.uncollected = set()
        # By test: its outcome so far. The end of its fixtures may still fail.
        self.open = {}

    def pytest_xdist_node_collection_finished(self, ids):
        say(outcome="collected", count=len(ids) + len(self.uncollected))

    def pytest_collectreport(self, report):
        if not report.passed and report.nodeid not in self.uncollected:
            self.uncollected.add(report.nodeid)
            result = described(report)
            say(**result | {"text": result["text"] + " (whole files)" * report.skipped})

    def pytest_runtest_logreport(self, report):
        earlier = self.open.get(report.nodeid, {"outcome": "passed"})
        if report.failed and earlier["outcome"] != "failed":
            say(**described(report))
        self.open[report.nodeid] = earlier if report.passed else described(report)
        if report.when == "teardown" and (last := self.open.pop(report.nodeid))["outcome"] != "failed":
            say(**last)


def described(report):
    if report.skipped:
        text = report.longrepr[2].removeprefix("Skipped: ")
    else:
        text = "\n".join([report.longreprtext, *(f"-- {title}\n{content}" for title, content in report.sections)])
    # A failed collection and a crashed worker have only a text.
    crash = getattr(report.longrepr, "reprcrash", None)
    cause = crash.message.partition("\n")[0] if crash else ""
    return {"outcome": report.outcome, "name": report.nodeid, "text": text, "cause": cause}
