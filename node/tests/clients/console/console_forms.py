"""Setting up integrations and providers in the console, and its time range."""

import re

import pytest
from access_api import attempt, enter, put, store
from broker import call, until
from database_servers import PASSWORD, Postgres
from http_target import HttpTarget
from integration_api import TIME_LIMIT
from tab import Tab, expect
from target_node import TargetNode

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with TargetNode(tmp_path_factory.mktemp("forms"), {"db": PASSWORD, "token": "t0k"}) as node:
        yield node


@pytest.fixture
def tab(browser, node, faultless):
    return faultless(Tab.of_operator(browser, node))


def test_a_database_is_tested_and_saved_as_target_and_as_provider(tab, node):
    with Postgres(node.secrets) as db:
        tab.open("integrations?edit=1").click("PostgreSQL")
        tab.field("Use custom TLS certificates").check()
        tab.fill({"Name": "db", "Topic filters": "t/#", "URL": db.url, "Password file": "db", "Table": "t",
                  "CA certificate file": "ca.pem", "Columns 4: name": "qos", "Columns 4: value": "${qos}"})
        tab.click("Test the connection")
        tab.sees("CREATE TABLE")
        assert not tab.violations()
        db.sql(re.search("CREATE TABLE.*;", tab.main.inner_text())[0])
        tab.click("Save")
        tab.sees("Last errors")
        node.publish_all([("t/a", b"7")])
        until(lambda: db.rows("SELECT payload, qos FROM t") == [("7", 1)])
        node.api("DELETE", "db")

        db.sql("CREATE EXTENSION pgcrypto", "postgres")
        tab.open("access/providers?new=1").field("Kind").select_option("postgres")
        tab.fill({"Name": "db", "URL": db.url, "Password file": "db", "User": "ann",
                  "Query": "SELECT crypt(${user}, gen_salt('bf', 4)) AS password_hash, 'device' AS roles"})
        for password, answer in [("wrong", "does not match"), ("ann", "As the user ann, with the roles device")]:
            tab.fill({"Password or token": password})
            tab.click("Test")
            tab.sees(answer)
        assert not tab.violations()
        tab.click("Save")
        expect(tab.row("PostgreSQL")).to_be_visible()
        assert [attempt(node, "a", ("ann", password))[1] for password in ("ann", "wrong")] == [0, 0x87]
        call(node, "DELETE", "access/providers/db")


@pytest.mark.parametrize(("kind", "fields", "header"), [
    ("HTTP", {"Headers 1: name": "X-Key", "Headers 1: value": "${secret:token}"}, ("X-Key", "t0k")),
    ("InfluxDB", {"Bucket": "b", "Measurement": "m"}, ("Authorization", "Token t0k"))])
def test_login_and_headers_have_fields_and_saving_again_changes_nothing(tab, node, kind, fields, header):
    def saved():
        tab.click("Save")
        tab.sees("Last errors")
        return node.api("GET", kind)[1] | {"version": 0, "changed": 0}

    with HttpTarget() as target:
        tab.open("integrations?edit=1").click(kind)
        tab.field("Authentication").select_option("basic")
        tab.fill({"User": "left behind"})
        tab.field("Authentication").select_option("bearer")
        tab.fill({"Name": kind, "Topic filters": "x", "URL": target.url, "Token file": "token", **fields})
        tab.click("Send a test message")
        tab.sees("The test passed")
        assert target.requests[0].headers[header[0]] == header[1]
        first = saved()
        tab.open(f"integrations/{kind}?edit=1", "Advanced settings")
        assert saved() == first and first["auth"] == {"kind": "bearer", "token_file": "token"}


def test_raw_line_breaks_of_influx_are_switched_on_and_off(tab, node):
    with HttpTarget() as target:
        node.save("lines", kind="influx", url=target.url, database="d", measurement="m", fields={"s": "${payload}"})
        for stored in (True, None):
            tab.open("integrations/lines?edit=1", "Advanced settings")
            tab.field("Keep line breaks in fields (never for VictoriaMetrics)").click()
            tab.click("Save")
            tab.sees("Last errors")
            assert node.api("GET", "lines")[1].get("raw_line_breaks") is stored
        node.api("DELETE", "lines")


def test_a_republish_integration_is_previewed_and_saved(tab, node):
    assert call(node, "POST", "publish", {"topic": "rooms/attic", "payload": '{"c": "<b>21</b>"}'})[0] == 204
    tab.open("integrations?edit=1").click("Republish")
    tab.fill({"Name": "celsius", "Topic filters": "rooms/+", "Publish to": "house/${topic.2}", "Value": "payload.c"})
    tab.field("Retain the new messages").click()
    tab.click("Preview")
    tab.sees("house/attic (QoS 1, retained)")
    tab.sees("<b>21</b>")
    tab.click("Save")
    tab.sees("Last errors")
    assert node.api("GET", "celsius")[1]["publish"] == {"topic": "house/${topic.2}", "value": "payload.c", "retain": True}
    node.api("DELETE", "celsius")


def test_the_form_of_a_bridge_sets_its_options_and_keeps_the_others(tab, node):
    kept = {"kind": "mqtt", "server": f"mqtt://127.0.0.1:{node.port}", "client_id": "form", "out": [{"filter": "form"}],
            "mqtt_version": 4, "try_private": False, "packet_bytes_max": 2000, "qos0": "forward"}
    assert node.api("PUT", "bridge", kept)[0] < 300
    tab.open("integrations/bridge?edit=1", "Advanced settings")
    tab.field("Exchange retained messages at each reconnect").click()
    tab.field("Publish the connection state").select_option("local")
    tab.click("Save")
    tab.sees("Last errors")
    assert (kept | {"resend_retained": True, "notifications": "local"}).items() <= node.api("GET", "bridge")[1].items()
    node.api("DELETE", "bridge")


def test_a_link_keeps_range_and_zoom_and_ticks_are_on_their_minutes(tab):
    tab.open("overview").page.get_by_role("link", name="6 h").click()
    tab.sees("Last 6 h")
    box, mouse = tab.page.locator(".plot").first.bounding_box(), tab.page.mouse
    for share, act in [(0.5, mouse.down), (0.75, mouse.up)]:
        mouse.move(box["x"] + share * box["width"], box["y"] + 20, steps=3)
        act()
    expect(tab.page).to_have_url(re.compile("since=.*until="))
    tab.page.reload()
    tab.sees(re.compile(r"1 h (29|30|31) min"))
    tab.open("overview?since=2020-01-01T10:00:30Z&until=2020-01-01T10:05:30Z", ", 5 min")
    expect(tab.page.locator(".axis span").first).to_have_attribute("style", re.compile("left: 10%"))


def test_a_client_is_found_by_a_part_of_its_id_and_unblocked(tab, node):
    client = enter(node, "pump-07", durable=True)
    store(client, "plant/7/state")
    put(node, "blocks/client_id/pump-07", {})
    attempt(node, "pump-07")
    tab.open("overview").fill({"Find a client, user or topic": "07"})
    tab.page.locator(".popup a").click()
    for text in ("Blocked", "it is blocked", "plant/7/state"):
        tab.sees(text)
    tab.click("Unblock", "Unblock it")
    expect(tab.button("Block")).to_be_visible()
    assert attempt(node, "pump-07")[1] == 0
    tab.open("access/refusals", "pump-07").fill({"Client, user, address or reason": "valve"})
    tab.sees('No refusal contains "valve"')
    tab.open("overview").page.get_by_role("link", name="Events").click()
    expect(tab.row("pump-07 was removed")).to_be_visible()


def test_an_absent_client_has_no_empty_charts(tab, node, connect):
    client = connect("sleeper", node, session=True)
    client.subscribe("quiet", 1)
    client.disconnect()
    step = {"time": "2020-01-01T10:00:00Z", "behind": 0, "waiting": 0, "delivered": 0}
    rates = call(node, "GET", "clients/sleeper/rates")[1] | {"steps": [step] * 9, "sentence": "It sleeps."}
    tab.page.route("**/clients/sleeper/rates", lambda route: route.fulfill(json=rates))
    tab.open("clients/sleeper", "It sleeps.").sees("offline")
    expect(tab.page.locator(".timeline svg")).to_have_count(0)


def test_users_and_topics_are_found_by_a_part_and_stored_secrets_have_a_test(tab, node):
    node.publish_all([("hall/valve-42/state", b"")])
    put(node, "roles/valves", {"rules": []})
    put(node, "users/valve-42", {"password": "open sesame", "roles": ["valves"], "scram": True})
    put(node, "certificates/valves", {"common_name": "valve-.*", "roles": ["valves"]})
    until(lambda: call(node, "GET", "topics?contains=42")[1]["items"])
    tab.open("overview").fill({"Find a client, user or topic": "ve-42"})
    expect(tab.page.locator(".popup code")).to_have_text(["valve-42", "hall/valve-42/state"])
    tab.press("Escape")
    for kind, field, right in [("basic", "Password or token", "open sesame"), ("scram", "Password or token", "open sesame"),
                               ("certificate", "Common Name", "valve-42")]:
        tab.open("access/providers?new=1").field("Kind").select_option(kind)
        for value, answer in [("wrong", "Not recognized."), (right, "with the roles valves")]:
            tab.fill({field: value} | ({} if kind == "certificate" else {"User": "valve-42"}))
            tab.click("Test")
            tab.sees(answer)


def test_replay_and_the_claims_of_tokens_are_given_in_the_forms(tab, node):
    put(node, "roles/analytics", {"rules": [{"allow": "subscribe", "topic": "a"}]})
    tab.open("access/roles?name=analytics").field("May replay earlier messages of the topics that it may subscribe to").check()
    tab.click("Save")
    until(lambda: call(node, "GET", "access/roles/analytics")[1].get("replay"))
    settings = {"secret_file": "token", "roles_claim": True, "rules_claims": ["pub"]}
    put(node, "providers/signed", {"jwt": settings})
    try:
        expect(tab.open("access/providers?name=signed").field("Claim with the roles")).to_have_value("roles")
        tab.field("pub").uncheck()
        tab.field("acl").check()
        assert not tab.violations()
        tab.click("Save", "Apply anyway")
        until(lambda: call(node, "GET", "access/providers/signed")[1]["jwt"] == settings | {"rules_claims": ["acl"]})
    finally:
        for name in ("signed", "basic-implied"):
            call(node, "DELETE", f"access/providers/{name}")


@pytest.mark.parametrize("before, choice, after", [("client_id", None, "client_id"), ("client_id", "the user", None),
                                                   (None, "the client id", "client_id")])
def test_the_form_of_a_service_keeps_and_changes_its_identity(tab, node, before, choice, after):
    with HttpTarget() as service:
        put(node, "providers/fleet", {"enabled": False, "identity": before, "http": {"url": service.url}})
    try:
        identity = tab.open("access/providers?name=fleet").field("A session belongs to")
        expect(identity).to_have_value(before or "")
        if choice:
            identity.select_option(label=choice)
        assert not tab.violations()
        tab.fill({"Position": "7"})
        tab.click("Save")
        stored = until(lambda: call(node, "GET", "access/providers/fleet")[1], lambda found: found.get("position") == 7, 20)
        assert stored.get("identity") == after
    finally:
        for name in ("fleet", "basic-implied"):
            call(node, "DELETE", f"access/providers/{name}")


def test_saving_a_role_keeps_and_changes_its_replaceable_sessions(tab, node):
    label, kept = "Roles that may replace its offline sessions", {"quotas": {"sessions": 2}, "kafka_groups": "read"}
    for role in ("pumps", "east,west"):
        put(node, f"roles/{role}", {})
    put(node, "roles/factory", {"rules": [{"allow": "both", "topic": "a"}], "replaceable_sessions": ["east,west"], **kept})
    for values, buttons, names in [({"Rule 1: topic": "a/#"}, ["Save"], ["east,west"]),
                                   ({label: "pumps, factory"}, ["Save", "Apply anyway"], ["pumps", "factory"])]:
        tab.open("access/roles?name=factory").fill(values)
        assert not tab.violations()
        tab.click(*buttons)
        expect(tab.field(label)).to_have_count(0)
        saved = call(node, "GET", "access/roles/factory")[1]
        assert saved["replaceable_sessions"] == names and kept.items() <= saved.items()
    put(node, "users/line-1", {"roles": ["factory"]})
    tab.open("access/users?user=line-1", f"{label}: pumps, factory")


def test_the_console_asks_before_it_saves_a_role_with_a_warning(tab, node):
    tab.open("access/roles?new=1").fill({"Name": "slip", "Rule 1: topic": "<b>plant/*"})
    tab.click("Save")
    dialog = tab.page.get_by_role("dialog")
    expect(dialog).to_contain_text('The filter "<b>plant/*" matches')
    assert not tab.violations()
    dialog.get_by_role("button", name="Cancel").click()
    expect(tab.button("Save")).to_have_attribute("aria-disabled", "false")
    assert call(node, "GET", "access/roles/slip")[0] == 404
    tab.click("Save", "Apply anyway")
    until(lambda: call(node, "GET", "access/roles/slip")[0] == 200)
