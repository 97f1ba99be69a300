"""No text of a client acts in a terminal or in the log."""

import json
import re
import urllib.parse

import pytest
from access_api import attempt, enter, put
from broker import Broker, holdfast, started, until

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
TEXT = "a\x1b]0;b\x07\x9b\u202e\nforged"
SHOWN = r"a\u001b]0;b\u0007\u009b\u202e\nforged"
ACTS = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]|\nforged")


def test_commands_and_the_log_show_control_characters(tmp_path):
    node = Broker(tmp_path, config="allow_anonymous = true\nmqtt.allow_control_characters = true")
    node.environment = {"HOLDFAST_LOG": "info,holdfast_node=debug"}
    with started(node):
        enter(node, TEXT, durable=True).subscribe(TEXT, 1).close()
        enter(node, "publisher").publish(TEXT, TEXT.encode(), retain=True)
        for path in ("users", "blocks/user"):
            put(node, f"{path}/{urllib.parse.quote(TEXT)}", {})
            attempt(node, TEXT, (TEXT, "wrong"))
        for command in (["clients"], ["topics"], ["messages"], ["trace", TEXT, TEXT], ["user", "list"], ["block", "list"]):
            shown = until(lambda command=command: holdfast(*command, "--http", node.http), lambda text: "forged" in text)
            assert SHOWN in shown and not ACTS.search(shown), command
        shown = holdfast("user", "show", TEXT, "--http", node.http)
        assert json.loads(shown)["user"] == TEXT and not ACTS.search(shown)
    assert "forged" in "".join(node.lines) and not ACTS.search("".join(node.lines))
