"""Once MQTT has access control, the admin API needs a credential too. Commands find the operator's key by themselves."""

import pytest
from access_api import add_user, bearer, put
from broker import call, holdfast, until
from tab import Tab, chromium, expect

from cluster import Cluster

pytestmark = pytest.mark.usefixtures("holdfast_only")

READS = ["retained", "messages", "clients", "health", "cluster", "login", "settings", "/mqtt"]
CHANGES = [("PUT", "admins/eve", {"role": "admin", "password": "kelp and seaweed"}),
           ("PUT", "access/users/eve", {"roles": []}), ("POST", "tokens", {"name": "eve", "role": "admin"})]


def check_closed(node):
    node.is_stranger = True
    for request in [("GET", path) for path in READS] + CHANGES:
        status, problem = call(node, *request)
        assert (status, problem["code"]) == (401, "no_administrator"), request
    assert "holdfast admin add NAME" in problem["detail"]
    assert call(node, "GET", "retained", headers=bearer("hf_guessed"))[0] == 401
    assert [call(node, "GET", path)[0] for path in ("/healthz", "/readyz", "/metrics", "/")] == [200] * 4


def test_rules_for_anonymous_clients_close_the_api_and_a_token_needs_no_administrator(own):
    own.is_stranger = True
    assert call(own, "GET", "retained")[0] == 200
    put(own, "roles/anonymous", {"rules": [{"allow": "publish", "topic": "#"}]})
    check_closed(own)
    token = holdfast("token", "new", "script", "--role", "viewer", "--http", own.http).strip()
    assert call(own, "GET", "clients", headers=bearer(token))[0] == 200


def add_user_without(absent, node):
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
    absent.stop()
    until(lambda: call(node, "PUT", "access/users/pump", {"roles": []})[0] < 300)


def test_a_node_that_has_missed_the_first_user_shows_no_messages_before_it_is_back(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        cluster.start()
        *others, absent = cluster.nodes
        add_user_without(absent, others[0])
        cluster.stop()
        absent.is_stranger = True
        absent.spawn()
        until(lambda: "no_lease" in str(absent.readiness()))
        status, problem = call(absent, "GET", "messages")
        assert (status, problem["code"]) == (503, "cut_off")
    finally:
        cluster.stop()


def test_whoever_adds_the_first_user_in_the_console_stays_in(own):
    until(lambda: call(own, "GET", "cluster")[1]["feature_level"] >= 18)
    with chromium() as browser:
        tab = Tab(browser, f"http://{own.http}/", user=None)
        tab.expected = {401}
        tab.open("access/users?edit=new").fill({"Name": "pump"})
        dialog = tab.page.get_by_role("dialog", name="Create an administrator first")

        def save():
            tab.click("Save")
            question = tab.button("Apply anyway")
            expect(dialog.or_(question)).to_be_visible()
            if question.count():
                question.click()

        save()
        dialog.get_by_role("button", name="Cancel").click()
        expect(tab.button("Save")).to_have_attribute("aria-disabled", "false")
        expect(tab.main.get_by_role("alert")).to_have_count(0)
        assert call(own, "GET", "access/users")[1]["items"] == []
        save()
        tab.fill({"Administrator's name": "ann", "Administrator's password": "kelp and seaweed"})
        assert not tab.violations()
        tab.click("Create it and save")
        tab.sees("It is shown only once")
        expect(tab.page.get_by_role("dialog")).to_have_count(0)
        tab.page.reload()
        expect(tab.row("pump")).to_be_visible()
        assert call(own, "GET", "retained")[0] == 401
        assert not tab.faults


def test_the_login_form_says_how_to_get_an_account(own):
    add_user(own, "pump")
    with chromium() as browser:
        page = Tab(browser, f"http://{own.http}/", user=None).page
        page.goto(f"http://{own.http}/")
        expect(page.get_by_role("dialog")).to_contain_text("holdfast admin add NAME")
