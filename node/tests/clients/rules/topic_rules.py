"""Topic rules with the commands and the console. The rules themselves are tested on the testbed."""

import shlex
import subprocess

import pytest
from access_api import add_user
from broker import binary, call, holdfast
from integration_api import TIME_LIMIT, running_cluster
from tab import Tab, chromium
from target_node import examples

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("rules")) as started:
        yield list(started.values())


def test_the_commands_of_the_manual(nodes, tmp_path):
    (tmp_path / "commands.toml").write_text(examples("rules.md", "toml")[0], encoding="utf-8-sig", newline="\r\n")
    expected = ["refused: the topic rule draft", "is saved", "holdfast-user=ann", "plant/+/command", "is removed"]
    for line, text in zip(examples("rules.md", "sh")[0].splitlines(), expected, strict=True):
        command = [binary(), *shlex.split(line)[1:], "--http", nodes[0].http]
        assert text in subprocess.check_output(command, cwd=tmp_path, text=True)
    assert "topic_rule: commands removed" in holdfast("audit", "--http", nodes[0].http)


def test_the_console_saves_and_tests_a_rule(nodes):
    with chromium() as browser:
        tab = Tab.of_operator(browser, nodes[0])
        tab.open("rules?new=1").fill({"Name": "form", "Topic filter": "<b>/#", "Expiry": "10m", "Condition": "payload < 5"})
        tab.field("Add the authenticated user (holdfast-user)").check()
        tab.fill({"Topic": "<b>", "Payload": "7"})
        tab.click("Test")
        tab.sees("This rule refuses")
        tab.click("Save")
        tab.sees("<b>/#")
        assert [call(node, "POST", "publish", {"topic": "<b>", "payload": "7"})[0] for node in nodes] == [400] * 3
        tab.row("form").get_by_role("link", name="3", exact=True).wait_for()
        for payload, text in [("7", "form refuses"), ("4", "holdfast-user: <i>ann")]:
            tab.fill({"Topic": "<b>", "Payload": payload, "User": "<i>ann"})
            tab.click("Test")
            tab.sees(text)
        tab.open("rules?name=form").click("Remove", "Remove it")
        tab.sees("no rules yet")
        assert not tab.faults


def test_the_command_that_tests_access_takes_the_flags_of_a_message(own):
    def verdict(*flags):
        return holdfast("access", "test", "--user", "strict", "--publish", "t", *flags, "--http", own.http).splitlines()[0]

    denied = [{"deny": ["publish"], "topic": "t", **flag} for flag in ({"retain": True}, {"qos": [1, 2]})]
    add_user(own, "strict", rules=[], first_match=[*denied, {"allow": ["publish"], "topic": "#"}])
    assert verdict().startswith("allowed") and verdict("--qos", "1").startswith("refused")
    assert '"retain":true' in verdict("--retain")
