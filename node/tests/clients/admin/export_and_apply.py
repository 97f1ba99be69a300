"""`holdfast export` and `holdfast apply` as a pipeline uses them, and saving what is stored already."""

import contextlib
import copy
import json
import os
import pathlib
import re
import subprocess
import tomllib

import pytest
from access_api import administer, attempt, enter, put
from broker import binary, call, until
from http_target import HttpTarget
from integration_api import Integration, running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
ROOT = pathlib.Path(__file__).parents[4]
SECRETS = {
    "INTEGRATION_ORDERS_AUTH_TOKEN": "s3cr3t-token",
    "INTEGRATION_ORDERS_HEADERS_X_KEY": "s3cr3t-header",
    "INTEGRATION_ORDERS_URL": "key=s3cr3t-query",
    "INTEGRATION_ORDERS_URL_PATH": "in",
}
CLUSTER = {
    "views": {"sensors": {"topics": ["plant/#"], "readers": ["role:reader"]}},
    "limits": {"sessions_max": 5000},
    "blocks": {"address/203.0.113.0/24": {"reason": "scanner \"a\"\n\u00fc", "until": "2999-01-01T00:00:00Z"}},
    "topic_rules": {"commands": {"filter": "plant/+/command", "require": "payload.speed <= 100"}},
    "shared_policies": {"crew": {}, "erp": {"attempts_max": 3}},
    "roles": {"device": {"rules": [{"allow": "both", "topic": "plant/%u/#"}]},
              "reader": {"rules": [{"allow": "subscribe", "topic": "#"}]}},
    "certificate_rules": {"pumps": {"common_name": "pump-.*", "roles": ["device"]}},
    "providers": {"passwords": {"basic": {}}, "certificates": {"certificate": {}, "position": 1}},
    "integrations": {"orders": {
        "kind": "http", "topics": ["plant/+/order"], "role": "reader",
        "url": "http://127.0.0.1:9/in?${env:INTEGRATION_ORDERS_URL}",
        "headers": {"x-key": "${env:INTEGRATION_ORDERS_HEADERS_X_KEY}"},
        "auth": {"kind": "bearer", "token": "${env:INTEGRATION_ORDERS_AUTH_TOKEN}"},
    }},
}


def run(node, *arguments, **variables):
    command = [binary(), *map(str, arguments), "--http", node.http]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
                          env=os.environ | variables)
    return done.returncode, done.stdout if done.returncode in (0, 3) else done.stdout + done.stderr


def succeed(node, *arguments, **variables):
    code, text = run(node, *arguments, **variables)
    assert code == 0, text
    return text


def apply(node, content, *flags, **variables):
    file = node.directory / "input"
    file.write_text(content if isinstance(content, str) else json.dumps(content))
    return run(node, "apply", file, *flags, **variables)


def wait_for_level(node):
    until(lambda: call(node, "POST", "apply", {"resources": []})[0] == 200)
    return node


@contextlib.contextmanager
def with_key(directory, config=""):
    directory.mkdir(exist_ok=True)
    (directory / "key").write_bytes(os.urandom(32))
    with running(directory, f'access.key_file = "{directory}/key"\n{config}') as node:
        yield wait_for_level(node)


@pytest.fixture
def node(tmp_path):
    with with_key(tmp_path) as node:
        code, text = apply(node, CLUSTER, **SECRETS)
        assert code == 0 and "12 changes made" in text, text
        yield node


def changes(node):
    return [record for record in call(node, "GET",
                                      "audit?limit=1000")[1]["items"] if record["changes"][0]["kind"] not in ("export", "apply")]


def test_an_export_has_no_secret_and_gives_the_same_text_on_another_cluster(node, tmp_path):
    login = "ann", put(node, "users/ann", {"roles": ["device"]})["password"]
    put(node, "users/bob/client_ids/b", {"password": "kelp", "scram": True, "disabled": True})
    put(node, "client_ids/c", {"note": "spare"})
    assert "password_hash" not in succeed(node, "export")
    text = succeed(node, "export", "--users")
    assert "s3cr3t" not in text and "sealed" not in text
    assert tomllib.loads(text) == json.loads(succeed(node, "export", "--users", "--json"))
    assert apply(node, text, "--dry-run", "--prune") == (0, "15 unchanged, 0 changes to make\n")
    with with_key(tmp_path / "other") as other:
        empty = succeed(other, "export", "--users")
        code, refusal = apply(other, text)
        assert code == 1 and "is not set, and no value is stored" in refusal and succeed(other, "export", "--users") == empty
        assert apply(other, text, **SECRETS)[0] == 0
        assert succeed(other, "export", "--users") == text
        enter(other, "pump", login).publish("plant/ann/state")
    assert {"kind": "export", "name": "all resources and users", "before": None, "after": None} in [
        record["changes"][0] for record in call(node, "GET", "audit")[1]["items"]]


def test_a_dry_run_shows_the_difference_without_secrets_and_changes_nothing(node):
    wanted = copy.deepcopy(CLUSTER)
    wanted["shared_policies"] = {"erp": {"attempts_max": 4}, "new": {}}
    before = changes(node)
    code, text = apply(node, wanted, "--dry-run", "--prune", INTEGRATION_ORDERS_AUTH_TOKEN="s3cr3t-new")
    assert (code, text.splitlines()) == (3, [
        "update shared policy erp", "  - attempts_max = 3", "  + attempts_max = 4", "create shared policy new",
        "update integration orders", '  - auth.token = "***"', '  + auth.token = "***"',
        "remove shared policy crew", "9 unchanged, 4 changes to make"])
    assert changes(node) == before


def test_all_mistakes_are_named_before_anything_is_changed(node):
    wanted = copy.deepcopy(CLUSTER)
    wanted["shared_policies"]["good"] = {}
    wanted["roles"]["reader"] = {"rules": []}
    wanted["views"]["sensors"]["topics"] = ["other/#"]
    wanted["certificate_rules"]["pumps"]["roles"] = ["devise"]
    wanted["integrations"]["moved"] = wanted["integrations"]["orders"] | {"role": "device"}
    before = changes(node)
    code, text = apply(node, wanted)
    for cause in ["view sensors: `topics`", 'pumps: there is no role "devise"', '`role`: the role "reader" may not',
                  "moved: url: the variable"]:
        assert code == 1 and cause in text, text
    moved = copy.deepcopy(CLUSTER)
    moved["integrations"]["orders"]["url"] = "http://127.0.0.1:10/in"
    assert "the stored value is for another server" in apply(node, moved)[1]
    for content, cause in [("", "has no resources"), ("[role.a]", "`role` is no kind"),
                           ("[roles]\nrules = []", "must be a table"),
                           ("[[users]]\nroles = []", "user number 1"), ("[roles.a]\nrule = []", "unknown field `rule`"),
                           ("[roles", "line 1")]:
        code, text = apply(node, content)
        assert code == 1 and cause in text, text
    assert changes(node) == before


def test_a_reference_is_resolved_refused_or_warned_about_and_no_error_shows_its_value(node):
    def with_fields(**fields):
        return {"integrations": {"orders": CLUSTER["integrations"]["orders"] | fields}}

    for content, cause in [(with_fields(auth={"kind": "bearer", "token": "${T}"}), "a reference is written"),
                           (with_fields(headers={"x-key": "Bearer ${env:T}"}), "whole value of a header"),
                           (with_fields(topics=["${ENV:T}"]), "whole value of a header"),
                           (with_fields(headers={"x-key": "${env:T}"}), "${***}"),
                           ('{"roles": {"a": {}}, "roles": {"b": {}}}', "duplicate field `roles`")]:
        code, text = apply(node, content, T="pa${s3cr3t}ss")
        assert code == 1 and cause in text and "s3cr3t" not in text, text
    wanted = with_fields() | {"topic_rules": {"odd": {"filter": "plant/*", "expiry": "1m"}}}
    warnings = subprocess.run([binary(), "apply", "-", "--http", node.http], input=json.dumps(wanted), capture_output=True,
                              text=True,
                              check=True).stderr
    assert "${env:INTEGRATION_ORDERS_URL} has no value, so the stored one stays" in warnings and "topic rule odd: " in warnings


def test_prune_takes_no_role_from_a_user_or_a_view_that_the_input_does_not_name(node):
    put(node, "roles/limited", {"rules": [{"deny": "both", "topic": "plant/main"}]})
    put(node, "users/ann", {"roles": ["reader", "limited"]})
    code, text = apply(node, {"roles": {"device": CLUSTER["roles"]["device"]}}, "--prune")
    assert code == 1 and 'user ann: it has the role "limited"' in text and 'view sensors: it has the role "reader"' in text, text


def test_prune_removes_only_named_kinds_asks_for_backlogs_and_opens_nothing(node):
    put(node, "roles/anonymous", {"rules": []})
    assert apply(node, "[roles]\n[integrations]", "--prune", "--yes")[0] == 1
    code, text = apply(node, {"roles": {"reader": CLUSTER["roles"]["reader"]}}, "--prune")
    assert code == 1 and 'certificate rule pumps: it has the role "device"' in text, text
    wanted = {"roles": {"other": {}}, "certificate_rules": {}, "providers": {}, "integrations": {}, "views": {}}
    code, text = apply(node, wanted, "--prune")
    assert code == 1 and "--yes" in text, text
    assert "removes the integration orders" in text and "removes the view sensors" in text, text
    code, text = apply(node, wanted, "--prune", "--yes")
    assert code == 0 and text.index("removed integration orders") < text.index("removed role reader"), text
    left = json.loads(succeed(node, "export", "--json"))
    assert [sorted(left[kind]) for kind in wanted] == [["anonymous", "other"], [], ["certificates", "passwords"], [], []]
    assert left["blocks"] and left["limits"] and attempt(node, "nobody")[1] != 0
    removals = [{"kind": "providers", "name": name, "document": None} for name in left["providers"]]
    assert call(node, "POST", "apply", {"resources": removals})[1]["code"] == "last_provider"


def test_a_directory_with_files_of_secrets_reaches_the_target_and_spares_integrations_of_files(tmp_path):
    for name in ("of-node", "git/.git", "git/team"):
        (tmp_path / name).mkdir(parents=True)
    with HttpTarget() as target:
        (tmp_path / "of-node/filed.toml").write_text(f'kind = "http"\ntopics = ["none"]\nurl = "{target.url}"\n')
        (tmp_path / "git/.git/x.json").write_text("broken")
        (tmp_path / "git/rules.JSON").write_text('{"shared_policies": {"crew": {}}}', "utf-16")
        (tmp_path / "git/team/token").write_text("\ufeffs3cr3t\r\n")
        (tmp_path / "git/team/out.toml").write_text(
            f'\ufeff[integrations.out]\r\nkind = "http"\r\ntopics = ["t"]\r\nurl = "{target.url}"\r\n'
            'headers.x-key = "${file:token}"\r\n[blocks."user/old"]\r\nuntil = 2001-01-01T00:00:00Z\r\n')
        with with_key(tmp_path, f'integrations.dir = "{tmp_path}/of-node"') as node:
            assert "1 unchanged, 2 changes made" in succeed(node, "apply", tmp_path / "git", "--prune")
            enter(node, "").publish("t")
            target.wait_accepted(1)
            assert target.requests[0].headers["x-key"] == "s3cr3t"
            assert "filed" not in succeed(node, "export") and Integration(node, "filed").call("GET")["source"] == "file"
            (tmp_path / "git/twice.toml").write_text("[shared_policies.crew]")
            assert "has it too" in run(node, "apply", tmp_path / "git")[1]


def test_the_example_of_the_manual_applies(node):
    examples = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/guides/apply.md").read_text(), re.S)
    (node.directory / "alarms.json").write_text('{"text": "${payload}"}')
    code, text = apply(node, "\n".join(examples), ERP_KEY="k", INTEGRATION_ALARMS_URL_PATH="T01/key")
    assert code == 0, text


def test_set_takes_what_show_prints_and_saving_it_changes_nothing(node, tmp_path):
    put(node, "users/ann", {"roles": ["device"], "password": "kelp", "scram": True})
    client, before = enter(node, "pump", ("ann", "kelp")), changes(node)
    for kind, *name in [("role", "device"), ("provider", "passwords"), ("cert-rule", "pumps"), ("topic-rule", "commands"),
                        ("view", "sensors"),
                        ("shared-policy", "erp"), ("integration", "orders"), ("block", "address", "203.0.113.0/24")]:
        assert name[-1] in succeed(node, kind, "list")
        (tmp_path / "shown").write_text(succeed(node, kind, "show", *name))
        succeed(node, kind, "set", *name, tmp_path / "shown")
    put(node, "users/ann", {"roles": ["device"], "password": "kelp", "scram": True})
    (tmp_path / "shown").write_text(succeed(node, "limits", "show"))
    succeed(node, "limits", "set", tmp_path / "shown")
    assert call(node, "PUT", "access/limits", CLUSTER["limits"])[0] == 200
    assert changes(node) == before
    assert call(node, "PUT", "access/providers/passwords", {"basic": {}}, {"If-None-Match": "*"})[0] == 412
    client.publish("plant/ann/state")
    put(node, "users/ann", {"roles": ["device"], "password": "seaweed"})
    assert client.end() == 0x87
    succeed(node, "limits", "remove")
    assert json.loads(succeed(node, "export", "--json"))["limits"] == {}


def test_many_users_and_roles_are_applied_in_parts(node):
    users = [{"user": f"u{number}", "no_password": True, "roles": [f"r{number % 600}"]} for number in range(1_200)]
    roles = CLUSTER["roles"] | {f"r{number}": {} for number in range(600)}
    assert apply(node, {"users": users, "roles": roles})[1].endswith("2 unchanged, 1,800 changes made\n")
    assert apply(node, {"users": users[:5]}, "--prune")[1].endswith("5 unchanged, 1,195 changes made\n")
    left = json.loads(succeed(node, "export", "--users", "--json"))
    assert (left["users"], len(left["roles"])) == (users[:5], 602)


def test_a_refusal_is_an_exit_code_with_check_and_only_an_admin_exports(node):
    put(node, "users/ann", {"roles": ["device"]})
    for command, good, bad in [(["access", "test", "--user", "ann", "--publish"], "plant/ann/a", "plant/bob/a"),
                               (["topic-rule", "test", "plant/7/command"], '{"speed": 1}', '{"speed": 120}')]:
        assert [run(node, *command, *rest)[0] for rest in ([good, "--check"], [bad, "--check"], [bad])] == [0, 3, 0]
    administer(node)
    token = succeed(node, "token", "new", "ci", "--role", "operator", "--data-dir", node.directory / "data").split()[0]
    for code, text in (run(node, "export", HOLDFAST_TOKEN=token), apply(node, CLUSTER, "--dry-run", HOLDFAST_TOKEN=token)):
        assert code == 1 and "`admin`" in text, text
