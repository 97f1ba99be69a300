"""What a file of `holdfast apply` says about its mistakes, and URLs that are secrets."""

import codecs
import json
import re

import pytest
from access_api import administer
from broker import call, until
from export_and_apply import ROOT, apply, run, succeed
from http_target import Answer, HttpTarget
from integration_api import QUICK_RETRY, Integration, publish, running

pytestmark = pytest.mark.usefixtures("holdfast_only")
USERS = """# Users
[[users]]
user = "ann"
no_password = true

[[users]]
user = "bob"
no_password = true
role = ["device"]

[[users]]
user = "cy"
note = '''
two lines'''
no_password = "yes"

[[users]]
user = "dee"

[[users]]
user = "eve"
no_password = true
roles = ["devise"]

[roles.device]
rule = []
"""
MISTAKES = ["line 9: user bob: unknown field `role`", "line 15: user cy: `no_password`: invalid type",
            "line 17: user dee: it needs either", 'line 23: user eve: there is no role "devise"',
            "line 26: role device: rule: unknown field `rule`"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("node")) as node:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 17)
        yield node


@pytest.mark.parametrize(("mark", "encoding", "line_end"), [
    (b"", "utf-8", "\n"), (codecs.BOM_UTF8, "utf-8", "\r\n"), (codecs.BOM_UTF16_LE, "utf-16-le", "\r\n")])
def test_each_mistake_names_its_line(node, tmp_path, mark, encoding, line_end):
    def mistakes(text):
        file.write_bytes(mark + text.replace("\n", line_end).encode(encoding))
        code, output = run(node, "apply", file)
        assert code == 1 and "column" not in output, output
        return output

    file = tmp_path / "users.toml"
    output = mistakes(USERS)
    assert all(f"{file}: {mistake}" in output for mistake in MISTAKES), output
    output = mistakes(USERS.replace('user = "bob"', "user = 7").replace('"dee"', '"ann"'))
    assert "line 7: user number 2 needs a string" in output and f"line 17: user ann: {file} has it too, in line 2" in output
    assert "line 4: user ann: `roles`: invalid type" in mistakes('{"users": [\n{"user": "ann",\n"note": "",\n"roles": 1}]}')


def test_the_manual_lists_each_field_of_a_user(node):
    expected = apply(node, '[[users]]\nuser = "ann"\ncolour = 1')[1].split("expected one of")[1]
    section = (ROOT / "docs/guides/apply.md").read_text().split("## Users")[1].split("\n## ")[0]
    listed = re.findall(r"`(\w+)`", " ".join(row.split("|")[1] for row in section.splitlines() if row.startswith("|")))
    assert sorted(listed) == sorted(re.findall(r"`(\w+)`", expected))


def test_a_url_that_is_a_reference_reaches_its_target_and_is_printed_nowhere(node):
    def refuse(request):
        return Answer(403, f"Cannot POST {request.path}, or {request.path.replace('/', '&#x2F;')}".encode())

    hook = {"kind": "http", "topics": ["t/#"], "url": "${env:HOOK}", "retry": QUICK_RETRY, "headers": {"x-key": "${env:KEY}"}}
    file = {"integrations": {"hook": hook}, "providers": {"service": {"http": {"url": "${env:HOOK}"}, "enabled": False}}}
    with HttpTarget(refuse) as target:
        url = f"{target.url}/services/s3cr3t-path"
        printed = [apply(node, file, "--dry-run", HOOK=bad, KEY="k") for bad in ("", "htp://h/s3cr3t", f"{url} x")]
        assert [code for code, _ in printed] == [1, 1, 1] and "HOOK is not set, and no value is stored" in printed[0][1]
        plain = Integration(node, "hook").put(**hook | {"url": f"{url}?v=1", "headers": {}})
        publish(node, [1])
        code, text = apply(node, {"integrations": {"hook": hook}}, "--dry-run", HOOK=url, KEY="k")
        assert code == 3 and '- url = "***"' in text and "s3cr3t" not in text, text
        plain.call("DELETE")

        printed.append(apply(node, file, HOOK=url, KEY="k"))
        assert printed[-1][0] == 0, printed[-1]
        Integration(node, "hook").post("seek", to="earliest")
        status = Integration(node, "hook").wait(lambda status: any("***" in one["body"] for one in status["errors"]))
        assert "s3cr3t" not in json.dumps([one for one in status["errors"] if "***" in one["body"]])
        assert target.requests[-1].path == "/services/s3cr3t-path"

        export = succeed(node, "export")
        assert 'url = "${env:INTEGRATION_HOOK_URL}"' in export and 'url = "${env:PROVIDER_SERVICE_HTTP_URL}"' in export
        for unchanged in (export, file):
            assert apply(node, unchanged, "--dry-run") == (0, "2 unchanged, 0 changes to make\n")
        moved = {"integrations": {"hook": hook | {"proxy": target.url}}}
        assert "url: the variable HOOK is not set, and the stored value is for another server" in apply(node, moved, KEY="k")[1]
        printed.append(apply(node, file, HOOK=f"{url}-new"))
        assert '+ url = "***"' in printed[-1][1]
        target.wait(lambda: target.requests[-1].path == "/services/s3cr3t-path-new")
        commands = ["integration preview hook", "integration test hook --send", "integration list", "status", "audit", "events"]
        printed += [run(node, *command.split()) for command in commands]
        assert "s3cr3t" not in str([printed, export, call(node, "GET", "export"), node.lines])


def test_paths_queries_and_templates_are_secrets_until_they_are_marked_as_public(tmp_path):
    def repeat(request):
        return Answer(403, f"{request.path} {request.headers['x-key']} {request.body.decode()}".encode())

    template = {"key": "s3cr3t-template", "unit": None, "value": "${payload}"}
    with running(tmp_path) as node, HttpTarget(repeat) as target:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        url = f"{target.url}/T01/s3cr3t-path?k=s3cr3t-query"
        hook = Integration(node, "hook").put(kind="http", topics=["t/#"], url=url, template=template, retry=QUICK_RETRY,
                                             headers={"x-key": "s3cr3t-header"})
        Integration(node, "lines").put(kind="http", topics=["none"], url=target.url, format="ndjson", action={"s3cr3t": 1})
        Integration(node, "records").put(kind="kafka", topics=["none"], servers=[target.url.removeprefix("http://")], topic="t",
                                         template='{"key": "s3cr3t"}')
        publish(node, [1])
        status = hook.wait(lambda status: status["errors"])
        providers = {"service": {"enabled": False, "http": {"url": url, "body": {"key": "s3cr3t", "user": "${user}"}}},
                     "tokens": {"enabled": False, "jwt": {"jwks_url": url}}}
        assert apply(node, {"providers": providers})[0] == 0

        export = succeed(node, "export")
        assert f'url = "{target.url}/${{env:INTEGRATION_HOOK_URL_PATH}}?${{env:INTEGRATION_HOOK_URL}}"' in export
        assert apply(node, export, "--dry-run") == (0, "5 unchanged, 0 changes to make\n")
        values = {"INTEGRATION_HOOK_URL_PATH": "/T01/s3cr3t-path", "INTEGRATION_HOOK_TEMPLATE": json.dumps(template)}
        assert apply(node, export, "--dry-run", **values)[0] == 0
        changed = apply(node, export, "--dry-run", INTEGRATION_HOOK_TEMPLATE='{"s3cr3t": 1}', INTEGRATION_HOOK_URL_PATH="s3cr3t")
        assert changed[0] == 3 and '- template = "***"\n  + template = "***"' in changed[1], changed
        broken = apply(node, export, INTEGRATION_HOOK_TEMPLATE='{"s3cr3t"')
        assert broken[0] == 1 and "${env:INTEGRATION_HOOK_TEMPLATE} is not JSON" in broken[1], broken

        printed = [succeed(node, *command.split()) for command in ("export --json", "status", "audit", "events")]
        assert "s3cr3t" not in str([status, export, changed, broken, printed, node.lines])

        marked = json.loads(succeed(node, "export", "--json"))
        marked["integrations"]["hook"]["public"] = ["path", "template"]
        marked["providers"]["tokens"]["public"] = ["path", "query"]
        assert apply(node, marked, "--yes")[0] == 0
        shown = json.loads(succeed(node, "export", "--json"))
        assert shown["integrations"]["hook"]["url"] == f"{target.url}/T01/s3cr3t-path?${{env:INTEGRATION_HOOK_URL}}"
        assert shown["integrations"]["hook"]["template"] == template and shown["providers"]["tokens"]["jwt"]["jwks_url"] == url
        hook.wait(lambda status: any(error["body"].startswith("/T01/s3cr3t-path?*** *** ") for error in status["errors"]))
        marked["integrations"]["hook"]["public"] = ["headers"]
        assert "expected one of `path`, `query`, `template`" in apply(node, marked)[1]

        admin = {"HOLDFAST_TOKEN": administer(node)["Authorization"].split()[1]}
        token = json.loads(succeed(node, "token", "new", "v", "--role", "viewer", "--payloads", "--json", **admin))
        for name in ("hook", "lines", "records"):
            assert "s3cr3t" not in succeed(node, "integration", "show", name, HOLDFAST_TOKEN=token["token"])
