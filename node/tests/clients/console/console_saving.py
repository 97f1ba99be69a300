"""What the console saves is what it has shown, and what the operator has meant. The browser is at one of three nodes.

FORM_SEED chooses another order of the clicks.
"""

import json
import os
import random
import re
import shlex
import types

import pytest
from access_api import EVERYTHING, administer, attempt, enter, put
from broker import call, holdfast, until
from form_actions import form_of, shown, submit
from http_target import HttpTarget
from integration_api import LOOPBACK
from tab import ROOT, Tab, chromium, expect, quoted

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
SEED = os.environ.get("FORM_SEED", "7")
PASSWORD = "kelp and seaweed"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("saving"))
    for node in cluster.nodes:
        (node.directory / "secrets").mkdir()
        (node.directory / "secrets/key").write_text("0123456789abcdef0123456789abcdef")
        node.config = LOOPBACK + "partitions = 1\nsession_groups = 1\nworkers = 1\n"
        node.config += f'access.secrets_dir = "{node.directory}/secrets"\n'
        node.arguments.append("--allow-anonymous")
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        first, _, last = cluster.nodes
        put(first, "roles/all", {"rules": EVERYTHING})
        put(first, "users/crew", {"password": PASSWORD, "roles": ["all"]})
        put(first, "providers/passwords", {"basic": {}})
        administer(first)
        with chromium() as browser:
            yield types.SimpleNamespace(nodes=cluster.nodes, browser=browser, tab=Tab.of_operator(browser, first),
                                        api=lambda method, path, body=None: call(last, method, path, body, last.operator())[1])
    finally:
        cluster.stop()


@pytest.fixture
def tab(site):
    site.tab.expected = {404}
    yield site.tab.open("account")
    faults, site.tab.faults = site.tab.faults, []
    assert not faults


def form(file, route, values, target, stored, opener=None, button="Save", reopened=None, detours=None):
    """After `values` are typed, `stored` is in the answer of `target`. `detours` are typed first, and must not stay."""
    return types.SimpleNamespace(**locals())


def document(file, page, target, values, stored, **more):
    name = target.rsplit("/", 1)[1]
    return form(file, f"{page}?new=1", {"Name": name, **values}, target, stored, reopened=f"{page}?name={name}", **more)


def integration(name, values, stored, **more):
    return form("integrations/editor", "integrations?edit=1", {"Name": name, **values}, f"integrations/{name}", stored,
                reopened=f"integrations/{name}?edit=1", **more)


URL = "http://127.0.0.1:9/in"
FORMS = {
    "http": integration("hook", {"Kind": "HTTP", "Topic filters": "n/a\nn/b", "Condition": "qos > 0", "URL": URL,
                                 "Headers 1: name": "X-Key",
                                 "Headers 1: value": "v", "Authentication": "bearer", "Token file": "key",
                                 "Advanced settings": '{\n  "format": "ndjson"\n}'},
                        {"topics": ["n/a", "n/b"], "when": "qos > 0", "url": URL, "headers": {"X-Key": "v"}, "format": "ndjson",
                         "auth": {"kind": "bearer", "token_file": "key"}}, detours={"Authentication": "basic", "User": "left"}),
    "postgres": integration("table", {"Kind": "PostgreSQL", "Topic filters": "n/a", "URL": "postgres://u@127.0.0.1:9/d",
                                      "Table": "t"},
                            {"kind": "postgres", "table": "t", "url": "postgres://u@127.0.0.1:9/d", "when": None},
                            detours={"Condition": "qos > 0"}),
    "influx": integration("series", {"Kind": "InfluxDB", "Topic filters": "n/a", "URL": URL, "InfluxDB version": "3",
                                     "Database": "d",
                                     "Measurement": "m"},
                          {"api": 3, "database": "d", "bucket": None}, detours={"Kind": "InfluxDB", "Bucket": "left"}),
    "kafka": integration("stream", {"Kind": "Kafka", "Topic filters": "n/a", "Servers": "127.0.0.1:9", "Kafka topic": "t",
                                    "Use TLS": True},
                         {"servers": ["127.0.0.1:9"], "topic": "t", "tls": {}}),
    "mqtt": integration("bridge", {"Kind": "MQTT bridge", "Server": "mqtt://127.0.0.1:9", "Client id on the remote broker": "c",
                                   "Outgoing QoS 0": "skip"}, {"server": "mqtt://127.0.0.1:9", "client_id": "c", "qos0": "skip"}),
    "republish": integration("copy", {"Kind": "Republish", "Topic filters": "n/a", "Publish to": "m/a",
                                      "Retain the new messages": True},
                             {"publish": {"topic": "m/a", "retain": True}}),
    "provider": document("access/providers", "access/providers", "access/providers/tokens",
                         {"Kind": "jwt", "Position": "5", "Or a shared secret file": "key", "JWKS URL": "",
                          "Required claims 1: name": "aud",
                          "Required claims 1: value": "us", "Roles for authenticated clients": "all"},
                         {"position": 5, "roles": ["all"], "jwt": {"secret_file": "key", "claims": {"aud": "us"}}},
                         detours={"Kind": "jwt", "JWKS URL": "https://127.0.0.1:9/", "HTTP proxy": "http://127.0.0.1:9"}),
    "role": document("access/roles", "access/roles", "access/roles/pumps",
                     {"Rule 1: effect": "deny", "Rule 1: action": "publish", "Rule 1: topic": "p/#",
                      "May replay earlier messages of the topics that it may subscribe to": True},
                     {"rules": [{"deny": "publish", "topic": "p/#"}], "replay": True}),
    "certificate": document("access/certificates", "access/certificates", "access/certificates/buoys",
                            {"Common Name": "buoy-.*", "Roles": "all", "Position": "3"},
                            {"common_name": "buoy-.*", "client_id": "${cn}", "roles": ["all"], "position": 3}),
    "topic rule": document("rules/topic-rules", "rules", "access/topic_rules/speed",
                           {"Topic filter": "v/#", "Expiry": "10m", "Condition": "qos > 0", "Add the time (holdfast-time)": True},
                           {"filter": "v/#", "expiry": "10m", "require": "qos > 0", "add": ["time"]}),
    "policy": document("shared/policies", "shared/policies", "shared_policies/jobs",
                       {"Deadline": "5m", "Attempts": "3", "Strategy": "sticky"},
                       {"ack_timeout": "5m", "attempts_max": 3, "strategy": "sticky"}),
    "view": document("kafka/views", "kafka/views", "kafka/views/all",
                     {"Topic filters": "n/a\nn/b", "Readers": "*", "Add MQTT properties as record headers": False},
                     {"topics": ["n/a", "n/b"], "readers": ["*"], "headers": False}),
    "administrator": form("admins", "admins?new=1", {"Name": "bob", "Role": "operator", "May read payloads": True,
                                                     "Password": PASSWORD},
                          "admins/bob", {"role": "operator", "payloads": True}),
    "user": form("access/user", "access/users?edit=new", {"Name": "ida", "all": True, "Allowed client ids": "a, b",
                                                          "Note": "night"},
                 "access/users/ida", {"roles": ["all"], "client_ids": ["a", "b"], "note": "night"},
                 reopened="access/users?user=ida&edit=roles"),
    "block": form("access/blocks", "access/blocks",
                  {"Kind": "user", "Value": "eve", "Reason": "lost", "Duration": "",
                   "Discard the will messages of these clients": True},
                  "access/blocks/user/eve", {"reason": "lost", "until": None, "discard_will": True}, "New block",
                  "Block and disconnect"),
    "token": form("tokens", "tokens", {"Name": "ci", "Valid for": "", "Role": "operator", "May read payloads": True},
                  "tokens", {"name": "ci", "role": "operator", "payloads": True, "expires": None}, button="Create the token"),
    "limit": form("settings", "settings?key=limits.client.subscribes", {"New value": "500/s, 9000/m"},
                  "access/limits", {"client": {"subscribes": ["500/s", "9000/m"]}}, "Change", "Set on all nodes"),
    "subscription": form("client/subscriptions", "clients/listener", {"Topic filter": "s/#", "QoS": "2"},
                         "clients/listener/subscriptions", {"filter": "s/#", "qos": 2}, "Add a subscription", "Subscribe"),
    "message": form("topics/detail", "topics/door", {"Payload": " open ", "retain": True},
                    "retained?filter=door", {"payload": "IG9wZW4g"}, "Publish", "Publish with QoS 1"),
}
# Forms that only ask the node, and those whose effect another test sees: a login, a position and a reshape.
OTHER_FORMS = {"access/provider-test", "rules/message-test", "request", "test", "test/settings", "test/publish", "client/trace",
               "account",
               "cluster/reshape"}


def set_value(fields, label, value, dice):
    """Sets a control, and leaves it. A pasted line has a space at its end, and a click may be repeated."""
    control = fields.get_by_label(label, exact=True)
    kind = control.evaluate("(one) => one.type ?? 'choice'")
    if kind == "choice":
        control.get_by_role("button", name=value, exact=True).click()
    elif kind == "checkbox":
        control.set_checked(value)
    elif kind == "select-one":
        control.select_option(value)
    else:
        control.fill(value + " " if kind == "text" and dice.random() < 0.5 else value)
        control.blur()


def fill_in_any_order(fields, values, dice):
    """Goes on until the form shows all values: a choice may clear or hide other fields."""
    for _ in range(5 * len(values)):
        now = shown(fields)
        wrong = [label for label, value in values.items() if label in now and now[label] != value]
        if not wrong:
            break
        label = dice.choice(wrong)
        set_value(fields, label, values[label], dice)
    # A click on what is chosen already changes nothing.
    for pressed in fields.locator("[aria-pressed=true]").all():
        pressed.click()
    for label in values.keys() & {"Kind", "Authentication"}:
        set_value(fields, label, values[label], dice)
    assert values.items() <= shown(fields).items()


def in_any_order(values):
    """The node sorts the rows of names and values, and the keys of JSON."""
    rows = {label: value for label, value in values.items() if re.search(r"\d: (name|value)$", label)}
    pairs = sorted((value, rows[label.replace(": name", ": value")]) for label, value in rows.items() if label.endswith("name"))
    others = {label: value for label, value in values.items() if label not in rows}
    return pairs, others | {"Advanced settings": json.loads(others.get("Advanced settings", "{}"))}


@pytest.mark.parametrize("name", FORMS)
def test_each_form_saves_what_it_shows_whatever_the_order_of_the_clicks(site, tab, name):
    case, dice = FORMS[name], random.Random(SEED + name)
    with enter(site.nodes[1], "listener", ("crew", PASSWORD), durable=True).socket:
        tab.open(case.route).click(*filter(None, [case.opener]))
        fields = form_of(tab, case.button)
        for label, value in (case.detours or {}).items():
            set_value(fields, label, value, dice)
        fill_in_any_order(fields, case.values, dice)
        before = shown(fields)

        def is_stored():
            found = site.api("GET", case.target)
            found = (found["items"] or [{}])[-1] if "items" in found else found
            return {key: found.get(key) for key in case.stored}

        submit(tab, case.button, (lambda: "shown only once" in tab.main.inner_text()) if name == "token" else None)
        until(is_stored, lambda found: found == case.stored, 20)
    if case.reopened:
        after = shown(form_of(tab.open(case.reopened), "Save"))
        assert in_any_order(after) == in_any_order({label: before.get(label) for label in after})
    if case.target.startswith("integrations/"):
        site.api("DELETE", case.target)


def test_no_form_is_left_out():
    pages = ROOT / "node/web/src/pages"
    with_form = {str(file.relative_to(pages).with_suffix("")) for file in pages.rglob("*.js")
                 if re.search(r"<(form|\$\{(Form|DocumentForm|DocumentEditor)\})", file.read_text())}
    assert with_form == {case.file for case in FORMS.values()} | OTHER_FORMS


def test_a_form_keeps_what_it_does_not_show_and_refuses_what_it_would_drop(site, tab):
    kept = {"enabled": False, "http": {"url": URL}, "public": ["path"]}
    site.api("PUT", "access/providers/service", kept)
    site.api("PUT", "access/users/odd", {"client_ids": ["a,b"]})
    for route, target, stored in [("access/providers?name=service", "access/providers/service", kept),
                                  ("access/users?user=odd&edit=roles", "access/users/odd", {"client_ids": ["a,b"]})]:
        tab.open(route).fill({"Position" if "provider" in route else "Note": "8"})
        submit(tab)
        assert stored.items() <= site.api("GET", target).items()

    tab.open("integrations?edit=1").fill({"Name": "twice", "Topic filters": "a", "URL": URL,
                                          "Advanced settings": '{"url": "http://b"}'})
    tab.click("Save")
    tab.sees('"URL" is set in the form above')
    for values in [{"Headers 1: value": "nameless"}, {"Headers 1: name": "a", "Headers 2: name": "a"}]:
        tab.fill(values)
        expect(tab.main.locator("input:invalid")).to_have_count(1)


def test_errors_name_labels_and_a_cancelled_question_is_no_failure(site, tab):
    tab.expected = {400}
    for route, values, text in [("shared/policies?new=1", {"Deadline": "soon"}, '"Deadline"'),
                                ("rules?new=1", {"Topic filter": "a", "Condition": "1 +"}, '"Condition"'),
                                ("kafka/views?new=1", {"Topic filters": "a", "Maximum backlog age": "old"},
                                 '"Maximum backlog age"'),
                                ("integrations?edit=1", {"Topic filters": "a", "URL": URL, "Condition": "1 +"}, '"Condition"')]:
        tab.open(route).fill({"Name": "wrong", **values})
        tab.click("Save")
        expect(tab.main.get_by_role("alert")).to_contain_text(text)
    for route, label in [("integrations?edit=1", "Topic filters"), ("kafka/views?new=1", "Topic filters"),
                         ("rules?new=1", "Topic filter")]:
        tab.open("account").open(route).fill({"Name": "list", label: "n/a, n/b"})
        tab.fill({"integrations?edit=1": {"URL": URL}, "rules?new=1": {"Expiry": "1h"}}.get(route, {}))
        tab.click("Save")
        question = tab.page.get_by_role("dialog")
        expect(question).to_contain_text('The filter "n/a, n/b" is one filter')
        question.get_by_role("button", name="Cancel").click()
        expect(tab.button("Save")).to_have_attribute("aria-disabled", "false")
        expect(tab.main.get_by_role("alert")).to_have_count(0)


def test_a_block_shows_what_it_matches_and_asks_about_a_wildcard(site, tab):
    pump = enter(site.nodes[1], "pump-1", ("crew", PASSWORD))
    tab.open("access/blocks").click("New block")
    tab.field("Kind").select_option("pattern")
    tab.fill({"Value": "pump-*"})
    tab.sees("It matches no client.")
    tab.click("Block and disconnect")
    expect(tab.page.get_by_role("dialog")).to_contain_text("write .* for any characters")
    tab.page.get_by_role("dialog").get_by_role("button", name="Cancel").click()
    tab.fill({"Value": "pump-.*"})
    tab.sees("It matches 1 client: pump-1")
    assert not tab.violations()
    submit(tab, "Block and disconnect")
    pump.expect_closed()
    assert attempt(site.nodes[2], "pump-1", ("crew", PASSWORD))[1] == 0x8A
    assert site.api("GET", "access/refusals?contains=pattern/pump")["items"][0]["user"] == "crew"
    tab.row("pump-.*").get_by_text("Matches").click()
    tab.sees("It matches 1 client: pump-1")


def test_a_message_that_fails_on_an_idle_queue_is_made_a_dead_letter(site, tab):
    def join():
        return enter(site.nodes[1], "worker", ("crew", PASSWORD), durable=True)

    def letters():
        return site.api("GET", "shared_dead_letters/idle")["items"]

    site.api("PUT", "shared_policies/idle", {"attempts_max": 2})
    member = join().subscribe("$share/idle/work", 1)
    for number, is_held in enumerate([False, True]):
        site.api("POST", "publish", {"topic": "work", "payload": "bad"})
        for returns in (1, 2):
            member.message()
            member.close()
            until(lambda: site.api("GET", "clients/worker")["state"] != "connected")
            member = join() if is_held or returns == 1 else None
        until(lambda: [one for one in site.api("GET", "shared_subscriptions")["items"] if one["failing_message"]])
        if is_held:
            member.message()
            assert "becomes a dead letter" in holdfast("shared", "give-up", "$share/idle/work", "--http", site.nodes[2].http)
            member.close()
        else:
            tab.open(f"shared?name={quoted('$share/idle/work')}", "on an idle queue").click("Make it a dead letter", "Give it up")
        assert until(letters, lambda found, count=number + 1: len(found) == count)[-1]["reason"] == "operator"
        member = join()
    site.api("POST", "publish", {"topic": "work", "payload": "good"})
    assert member.message().payload == b"good"


def test_an_integration_is_tested_from_the_node_that_runs_it(site):
    with HttpTarget() as target:
        site.api("PUT", "integrations/far", {"kind": "http", "topics": ["far"], "url": target.url,
                                             "auth": {"kind": "bearer", "token_file": "key"}})
        number = until(lambda: site.api("GET", "integrations/far/status").get("node"))
        by_number = {call(node, "GET", "cluster", None, node.operator())[1]["node_id"]: node for node in site.nodes}
        runner, other = by_number.pop(number), by_number.popitem()[1]

        def test():
            return call(other, "POST", "integrations/far/test", {"send": True}, other.operator())[1]

        assert (test()["node"], len(target.requests)) == (number, 1)
        key = runner.directory / "secrets/key"
        key.rename(key.with_name("gone"))
        assert "key" in str(until(test, lambda found: not found.get("ok")))
        key.with_name("gone").rename(key)
        site.api("DELETE", "integrations/far")


def test_the_audit_log_says_what_changed_and_is_filtered(site, tab):
    for method, body in [("PUT", {}), ("PATCH", {"disabled": True}), ("PATCH", {"disabled": False}),
                         ("PATCH", {"generate_password": True})]:
        site.api(method, "access/users/audited", body)
    site.api("DELETE", "tokens/" + site.api("POST", "tokens", {"name": "audited-job", "role": "viewer"})["id"])
    changes = tab.open("access/audit?contains=audited").main.locator("tbody td:last-child")
    tokens = ["removed API token audited-job", "added API token audited-job"]
    expect(changes).to_have_text([*tokens, "changed the password of user audited", "enabled user audited",
                                  "disabled user audited", "added user audited"])
    tab.click("Kind", "API token")
    expect(changes).to_have_text(tokens)
    lines = holdfast("audit", "--kind", "credential", "--contains", "disabled", "--http", site.nodes[0].http).splitlines()
    assert len(lines) == 2 and lines[1].endswith("credential: audited changed (disabled)")


def test_a_changed_password_is_no_expired_login(site):
    site.api("PUT", "admins/eva", {"role": "viewer", "password": "a long password"})
    until(lambda: call(site.nodes[0], "GET", "admins/eva", None, site.nodes[0].operator())[0] == 200)
    tab = Tab(site.browser, site.tab.base, user="eva").open("account")
    tab.fill({"Current password": "a long password", "New password": PASSWORD, "Repeat the new password": PASSWORD})
    tab.click("Change the password")
    expect(tab.page.get_by_role("dialog", name="Your password was changed")).to_be_visible()
    tab.context.close()


def test_the_steps_for_a_new_node_are_whole_and_a_removal_says_beforehand_what_is_left(site, tab):
    first = site.nodes[0]
    tab.open("cluster").click("Add a node")
    tab.sees(f"--config {first.directory}/holdfast.toml")
    tab.sees(f"{first.directory}/secrets access.secrets_dir")
    # The program takes the command, and with --help it starts nothing.
    words = shlex.split(tab.main.locator("pre").inner_text().replace("\\\n", ""))
    assert "--allow-anonymous" in words and "Usage:" in holdfast(*words[words.index("start"):], "--help")
    assert not tab.violations()
    harm = site.api("POST", "harm", {"request": {"method": "DELETE", "path": "cluster/nodes/2"}})
    assert harm["effects"][1].startswith("shrinks the cluster to 2 nodes, too few for 3 replicas, so no node may fail")
