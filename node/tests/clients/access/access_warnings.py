"""The commands print warnings about changes that are valid and probably mistakes. Their rules are tested on the testbed."""

import json
import subprocess

import pytest
from broker import binary
from integration_api import TIME_LIMIT, running

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def warnings(node, *arguments, document=None):
    """What a command that succeeds prints on standard error."""
    if document:
        (path := node.directory / "document.json").write_text(json.dumps(document))
        arguments += (path,)
    command = [binary(), *arguments, "--json", "--http", node.http, "--data-dir", node.directory / "data"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True)
    assert "warning" not in done.stdout
    return "".join(line for line in done.stderr.splitlines(True) if not line.startswith("harm: "))


def test_each_command_prints_the_warnings_about_its_change(own):
    assert warnings(own, "role", "set", "device", "--allow", "plant//#").startswith('warning: the filter "plant//#"')
    assert not warnings(own, "block", "add", "user", "eve")
    assert "lasted longer" in warnings(own, "block", "add", "user", "eve", "--until", "1h")
    republish = {"kind": "republish", "topics": ["a"], "publish": {"topic": "b"}}
    for noun, document, text in [
        ("provider", {"jwt": {"secret_file": "key"}, "roles": ["device"]}, 'there is no file "key"'),
        ("cert-rule", {"common_name": ".*", "roles": ["devise"]}, 'no role "devise"'),
        ("topic-rule", {"filter": "plant/*", "expiry": "1h"}, "the wildcards of MQTT"),
        ("integration", republish | {"when": r"user.matches(r'^[\w-]{1,32}$')"}, "0-9"),
    ]:
        assert text in warnings(own, noun, "set", "one", document=document)
    assert "in use by provider one" in warnings(own, "role", "remove", "device")


def test_a_missing_secret_of_single_sign_on_is_named_at_the_start(tmp_path):
    with running(tmp_path, f'oidc.client_secret_file = "{tmp_path}/absent"') as node:
        assert any("oidc.client_secret_file: single sign-on fails" in line for line in node.lines)
