"""Changes of access that are valid and probably mistakes."""

import json
import signal
import subprocess

import pytest
from access_api import EVERYTHING, administer, bearer, findings, put
from broker import binary, call, until
from integration_api import TIME_LIMIT, running, running_cluster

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


def test_a_filter_that_looks_like_a_slip_is_saved_with_a_warning(own):
    put(own, "roles/device", {})
    for topic, word in [("plant//#", "empty level"), ("plant/", "empty level"), ("/#", "empty level"), ("plant/*", "wildcards"),
                        ("plant.>", "wildcards"), ("plant ", "white space")]:
        text = warnings(own, "role", "set", "device", "--allow", topic)
        assert text.startswith(f'warning: the filter "{topic}"') and word in text
        assert call(own, "GET", "access/roles/device")[1]["rules"][0]["topic"] == topic
    assert not warnings(own, "role", "set", "device", "--allow", "plant/${user}/#", "--allow", "/plant/+")
    rules = [{"deny": ["publish"], "topic": "a/*"}, {"allow": ["publish"], "topic": "b/.*", "compare": "pattern"}]
    [line] = warnings(own, "role", "set", "device", "--file", document={"first_match": rules}).splitlines()
    assert "a/*" in line


def test_a_command_names_the_restrictions_that_it_overwrites(own):
    role = {"rules": [*EVERYTHING, {"deny": "both", "topic": "valves/%u"}], "mount_point": "t/", "quotas": {"sessions": 1}}
    put(own, "roles/device", role)
    assert not warnings(own, "role", "set", "device", "--file", document=role)
    text = warnings(own, "role", "set", "device", "--allow", "#", "--yes")
    assert 'its mount point, its quotas and its deny rule for "valves/${user}"' in text
    assert not warnings(own, "block", "add", "user", "eve")
    assert "lasted longer" in warnings(own, "block", "add", "user", "eve", "--until", "1h")
    assert not warnings(own, "block", "add", "user", "eve", "--until", "2h")
    put(own, "providers/scram", {"scram": {}, "enabled": False})
    assert "was disabled" in warnings(own, "provider", "set", "scram", document={"scram": {}})
    assert 'no role "devise"' in warnings(own, "cert-rule", "set", "all", document={"common_name": ".*", "roles": ["devise"]})


def test_the_removal_of_a_role_names_who_has_it(own):
    for role in ("device", "unused"):
        put(own, f"roles/{role}", {"rules": EVERYTHING})
    # The only user with the role is not on the first page.
    lines = "\n".join(json.dumps({"user": f"a{number}", "no_password": True}) for number in range(300))
    assert own.get("/api/v1/access/import", "POST", lines.encode())[2]["written"] == 300
    put(own, "users/zoe", {"roles": ["device"]})
    put(own, "providers/tokens", {"roles": ["device"], "jwt": {"secret_file": "key"}})
    put(own, "certificates/pumps", {"common_name": ".*", "roles": ["device"]})
    assert call(own, "PUT", "kafka/views/plant", {"topics": ["#"], "readers": ["role:device"]})[0] == 204
    admin = administer(own)
    call(own, "POST", "tokens", {"name": "erp", "role": "operator", "topic_roles": ["device"]}, admin)
    operator = bearer(call(own, "POST", "tokens", {"name": "shift", "role": "operator"}, admin)[1]["token"])
    assert call(own, "POST", "access/warnings", {"path": "roles/device"}, operator) == (200, {"warnings": []})
    assert not warnings(own, "role", "remove", "unused")
    text = warnings(own, "role", "remove", "device")
    assert "by provider tokens, certificate rule pumps, token erp, view plant and user zoe." in text
    assert call(own, "GET", "access/roles", headers=admin)[1]["items"] == []


def test_a_secret_that_another_node_lacks_is_a_warning_and_a_finding_until_it_is_there(tmp_path):
    def with_secrets(node):
        (node.directory / "secrets").mkdir()
        if node.directory.name != "node-2":
            (node.directory / "secrets/key").write_text("kelp" * 8)
        return f'access.secrets_dir = "{node.directory}/secrets"\n'

    with running_cluster(tmp_path, with_secrets) as nodes:
        (_, asked), _, (number, lacking) = nodes.items()
        put(asked, "roles/device", {})
        provider, fault = {"jwt": {"secret_file": "key"}}, f'tokens cannot be used on node {number}: there is no file "key"'
        assert fault in warnings(asked, "provider", "set", "tokens", document=provider)
        for node in nodes.values():
            assert fault in until(lambda node=node: findings(node).get("provider_unusable"))["detail"]
        (lacking.directory / "secrets/key").write_text("kelp" * 8)
        lacking.process.send_signal(signal.SIGHUP)
        until(lambda: "provider_unusable" not in findings(asked))
        assert not warnings(asked, "provider", "set", "tokens", document=provider)


def test_a_missing_secret_of_single_sign_on_is_named_at_the_start(tmp_path):
    with running(tmp_path, f'oidc.client_secret_file = "{tmp_path}/absent"') as node:
        assert any("oidc.client_secret_file: single sign-on fails" in line for line in node.lines)
