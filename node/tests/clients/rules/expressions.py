"""The errors of conditions in the commands and the console. Their rules are tested on the testbed."""

import pytest
from access_api import findings
from broker import holdfast, until
from integration_api import TIME_LIMIT, Integration, publish_all
from tab import Tab, chromium

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def republish(node, **settings):
    return Integration(node).put(kind="republish", topics=["t"], publish={"topic": "out"}, **settings)


def command(node, verb, *flags):
    return holdfast("integration", verb, "out", *flags, "--http", node.http).strip()


def test_errors_of_a_condition_are_previewed(own):
    republish(own, when="payload.t > 10", when_error="skip")
    publish_all(own, [("t", b'{"t":"21.5"}')] * 50)
    until(lambda: "integration_when_errors" in findings(own))
    preview = command(own, "preview")
    assert "error: " in preview and '{"t":"21.5"}' in preview
    with chromium() as browser:
        tab = Tab.of_operator(browser, own).open("integrations/out", "The condition keeps failing")
        tab.click("Preview")
        tab.sees("would be skipped")
        assert not tab.faults


def test_the_commands_list_and_retry_the_dead_letters_of_a_condition(own):
    out = republish(own, when="payload.t > 10")
    publish_all(own, [("t", b'{"t":"12"}')])
    out.wait_counts(dead_letter=1)
    republish(own, when="double(payload.t) > 10")
    assert command(own, "retry") == "1 sent again"
    assert command(own, "retry").startswith("0 sent again; 1 retried before")
    [letter] = out.call("GET", "/dead_letters")["items"]
    assert all(letter[field] in command(own, "dead-letters") for field in ("topic", "error", "retried"))
    for flags in (["--again"], ["--from", letter["position"], "--to", letter["position"]]):
        assert command(own, "retry", *flags) == "1 sent again"
