"""The web console in Chromium, against three nodes with traffic.

Each test also fails by an exception in the page, an error in its log, a failed request, or a request to another host.
"""

import json
import os
import re
import subprocess
import sys

import pytest
from access_api import enter
from broker import until
from farm import ADMIN, PASSWORD, Farm, make_sessions
from http_target import HttpTarget
from matrix import node as nodejs
from reading import set_hidden
from reverse_proxy import below_a_path
from tab import PAGES, Tab, expect, quoted
from tools import installed

pytestmark = pytest.mark.timeout(900)
SESSIONS = int(os.environ.get("CONSOLE_SESSIONS", 1000))
MARKUP = '<img src=x onerror="alert(1)">'


@pytest.fixture(scope="module")
def farm(tmp_path_factory):
    with Farm(tmp_path_factory.mktemp("farm")) as farm:
        until(lambda: farm.api("GET", "messages?filter=kelp/north/0417/oxygen")["items"][1:])
        yield farm


@pytest.fixture(scope="module")
def proxied(farm, tmp_path_factory):
    with below_a_path(farm.nodes[0], tmp_path_factory.mktemp("nginx")) as url:
        yield url


@pytest.fixture
def new_tab(browser, farm, faultless):
    return lambda base=None, **options: faultless(Tab(browser, base or farm.url(), **options))


@pytest.fixture
def tab(new_tab):
    return new_tab()


@pytest.mark.parametrize("path, scheme", [("/", "light"), ("/x/y/", "dark")])
def test_every_page_of_the_console_is_accessible_in_both_themes(new_tab, proxied, path, scheme):
    tab, found = new_tab(None if path == "/" else proxied, color_scheme=scheme), []
    for name, route, text in PAGES:
        tab.open(route, text)
        expect(tab.page.locator("h1")).to_be_focused()
        if name == "messages":
            tab.press("Space")
        found += [f"{name}: {one}" for one in tab.violations()]
    assert not found, "\n".join(found)


def test_no_page_is_wider_than_a_phone(new_tab):
    tab = new_tab(viewport={"width": 390, "height": 844})
    for name, route, text in PAGES:
        tab.open(route, text)
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= 390, name
    expect(tab.open("overview").page.get_by_text("Needs attention")).to_be_in_viewport()


def test_on_a_phone_the_header_is_low_and_shows_the_open_page_and_lists_keep_their_figures(new_tab):
    tab = new_tab(viewport={"width": 390, "height": 844})
    for route in ["access/audit", "request", "shared/policies"]:
        header = tab.open(route).page.locator("header")
        assert header.bounding_box()["height"] < 135, route
        for link in header.locator("[aria-current]").all():
            expect(link).to_be_in_viewport(ratio=0.99)
            assert link.evaluate("(link) => link.scrollWidth <= link.clientWidth"), route
    expect(tab.open("shared").row("graphs").get_by_role("cell", name=re.compile(r"^Waiting ?\d"))).to_be_visible()


def test_the_first_view_is_below_40_kib(tab):
    tab.open("overview", "Partitions by leader")
    sizes = tab.page.evaluate("performance.getEntries().map((entry) => [entry.name, entry.encodedBodySize ?? 0])")
    assert 20_000 < sum(size for name, size in sizes if "/api/" not in name) < 40 * 1024


def test_an_address_without_its_last_slash_is_redirected(new_tab, proxied):
    tab = new_tab(proxied)
    tab.page.goto(proxied.rstrip("/") + "#/cluster", wait_until="commit")
    tab.sees("partition 1")
    assert tab.page.url == proxied + "#/cluster"
    # The browser looks ahead, and asks for files before the first script runs.
    tab.faults = [fault for fault in tab.faults if not re.search(r"/x/(style|src|icon)", fault)]


def test_pointing_at_a_moment_shows_it_in_every_row(tab, farm):
    step = until(lambda: farm.api("GET", "rates")["steps"][:-1])[-1]
    tab.open("overview", "messages/s")
    tab.page.locator(".timeline").focus()
    wanted = tab.page.evaluate("(time) => new Date(time).toTimeString().slice(0, 8)", step["time"])
    tab.press("ArrowLeft", "ArrowRight")
    until(lambda: tab.page.locator(".pointer").inner_text() == wanted or tab.press("ArrowLeft"))
    figures = [float(text) for text in tab.page.locator(".figure").all_inner_texts()[:3]]
    assert figures == pytest.approx([step["published"], step["delivered"], step["clients"]], abs=0.51)


def test_the_console_is_used_by_keyboard(tab):
    page = tab.open("account", "Log out").page
    for key, title in zip("omtialsc", ["Overview", "Messages", "Topics", "Integrations", "Refusals", "Cluster", "Settings", "Clients"]):
        tab.press("g", key)
        expect(page).to_have_title(f"{title} - Holdfast")
    tab.press("f", *"graphs")
    expect(tab.row("")).to_have_count(3)
    assert page.url.endswith("#/clients?contains=graphs")
    tab.press("Escape")
    for key, number in [("j", 1), ("j", 2), ("ArrowDown", 3), ("k", 2), ("ArrowUp", 1)]:
        tab.press(key)
        expect(page.locator(":focus")).to_have_text(f"graphs-{number}")
    tab.press("x")
    tab.sees("1 client selected")
    tab.press("Enter")
    expect(page.locator("h1:focus")).to_have_text("graphs-1")
    tab.press("?")
    expect(page.get_by_role("dialog")).to_contain_text("Pause live messages")
    tab.press("Escape")
    expect(page.locator("dialog")).to_have_count(0)
    for text, kind, route in [("tide", "client", "clients/tide-archive"), ("visi", "user", "access/users?user=visitor"),
                              ("kelp/no", "topic", "topics/kelp/north")]:
        tab.press("/", *text)
        expect(page.locator(".popup a small")).to_have_text(kind)
        tab.press("ArrowDown", "Enter")
        expect(page).to_have_url(f"{tab.base}#/{route}")
        expect(page.locator("h1")).to_be_focused()
    tab.open("account").field("Enable single-key shortcuts").uncheck()
    tab.press("g", "o")
    assert page.evaluate("location.hash") == "#/account"


def test_a_long_list_of_clients_keeps_few_rows_in_the_document(new_tab, own):
    tab = new_tab(f"http://{own.http}/", user=None).open("clients", "No client has connected yet")
    tab.sees(f"-p {own.port}")
    make_sessions(own, [f"buoy-{number:06}" for number in range(SESSIONS)])
    tab.fill({"Client id contains": "bouy"})
    tab.sees('No client id contains "bouy"')
    tab.click("Clear the filter")
    tab.sees("buoy-000000")
    tab.page.evaluate("""async () => {
        while (document.querySelector('.foot').textContent.includes('More rows load')) {
            scrollTo(0, document.body.scrollHeight);
            await new Promise(requestAnimationFrame);
        }
        scrollTo(0, document.body.scrollHeight);
    }""")
    expect(tab.row(f"buoy-{SESSIONS - 1:06}")).to_have_attribute("aria-rowindex", str(SESSIONS + 1))
    assert tab.row("").count() < 50


def test_selected_clients_are_disconnected_and_removed(tab, farm, connect, name):
    clients = [connect(f"{name}-{number}", node, session=True) for number, node in enumerate(farm.nodes)]
    until(lambda: len(farm.api("GET", f"clients?prefix={name}")["items"]) == 3)
    tab.open(f"clients?prefix={name}")
    for number in (1, 2):
        tab.field(f"Select {name}-{number}").check()
    tab.click("Disconnect")
    assert not tab.violations()
    tab.click("Disconnect 2 clients")
    assert [client.wait_closed().value for client in clients[1:]] == [0x98, 0x98]
    assert not clients[0].closed.is_set()
    tab.click("Node", "node 1")
    expect(tab.row(name)).to_have_count(1)
    tab.click("Node: 1", "Any")
    expect(tab.row(name)).to_have_count(3)
    tab.field("Select all loaded clients").check()
    tab.click("Remove", "Remove 3 clients")
    until(lambda: not farm.api("GET", f"clients?prefix={name}")["items"])


def test_the_page_of_a_client_changes_subscriptions_and_says_why_a_message_waits(tab, farm, connect, name):
    client_id = f"{name}/?#%&+ {MARKUP}"
    client, publisher = connect(client_id, farm.nodes[1], session=True), connect(broker=farm.nodes[0])
    until(lambda: farm.api("GET", f"clients/{quoted(client_id)}"))
    tab.open(f"clients?prefix={name}").row(name).click()
    expect(tab.page.locator("h1")).to_have_text(client_id)
    tab.click("Add a subscription")
    tab.fill({"Topic filter": f"{name}/#"})
    tab.click("Subscribe")
    expect(tab.row(f"{name}/#")).to_be_visible()
    publisher.publish(f"{name}/a", "one", 1)
    assert client.payload() == "one"
    tab.click("Disconnect")
    tab.sees("The client has no will message. The session is kept.")
    tab.click("Disconnect it")
    expect(tab.page.locator(".badge")).to_have_text("offline")
    publisher.publish(f"{name}/b", "two", 1)
    tab.fill({"Topic": f"{name}/b"})
    tab.click("Trace")
    expect(tab.page.locator(".steps b")).to_have_text(["Published", "Committed", "Matches", re.compile("Allowed"), "Waiting"])
    tab.row(f"{name}/#").get_by_text("Remove").click()
    tab.click("Unsubscribe")
    tab.sees("This client has no subscriptions.")
    tab.click("Trace")
    tab.sees("No match")


def test_a_shared_subscription_is_reset_from_its_page(tab, farm, connect, name):
    member = connect(name, farm.nodes[1], session=True)
    member.publish(f"{name}/a", "before it subscribed", 1)
    member.subscribe(f"$share/{name}/{name}/#", 1)
    tab.open("shared").row(name).click()
    expect(tab.page.get_by_role("table", name="Members")).to_contain_text(f"{name}node 2")
    tab.click("Reset", "To the oldest", "Reset it")
    assert member.payload() == "before it subscribed"


def test_messages_show_live_and_from_the_log_and_never_as_markup(new_tab, proxied, farm, connect, name):
    client = connect(name, farm.nodes[2], session=True)
    client.subscribe(f"{name}/#", 1)
    tab = new_tab(proxied, timezone_id="Asia/Kathmandu").open(f"messages?filter={name}/%23", "has arrived yet")
    client.publish(f"{name}/markup", MARKUP, 1)
    client.publish(f"{name}/json", '{"id":12345678901234567891,"crew":["ida"]}', 1, UserProperty=("shift", "day"))
    tab.sees(MARKUP)
    tab.row("/json").click()
    expect(tab.page.locator("pre")).to_have_text('{ "id": 12345678901234567891, "crew": ["ida"] }')
    tab.sees("shift = day")
    tab.sees(f"Recipients{name}")
    assert not tab.violations()
    tab.click("Hex")
    tab.sees("0000 7b 22 69 64")
    tab.press("Escape")
    tab.sees("/s shown")
    tab.press("Space")
    tab.sees("paused")
    client.publish(f"{name}/late", "while it paused", 1)
    until(lambda: farm.api("GET", f"messages?filter={name}/late")["items"])
    expect(tab.row(name)).to_have_count(2)
    tab.page.get_by_role("slider").press("Home")
    expect(tab.row(name)).to_have_count(3)
    tab.click("Back to live")
    tab.fill({"Payload contains": "paused", "Go to a time": "3 Feb 2020 06:00"})
    tab.press("Enter")
    expect(tab.row(name)).to_have_count(1)
    assert "from=2020-02-03T00%3A15%3A00.000Z" in tab.page.url
    tab.click("Back to live")
    tab.page.get_by_role("slider").click()
    tab.sees("From the log")


def test_topics_mark_what_nobody_reads_and_a_retained_message_is_cleared(tab, farm, connect, name):
    connect(broker=farm.nodes[0]).publish(f"{name}/depth", '{"metres":-3.5}', 1, retain=True)
    until(lambda: farm.api("GET", f"topics?under={name}/")["items"])
    tab.open("topics").click(f"Topics below {name}")
    expect(tab.row("depth")).to_contain_text("none")
    tab.row("depth").click()
    tab.sees("-3.5 metres")
    tab.field("List retained messages").check()
    expect(tab.row(f"{name}/depth")).to_be_visible()
    tab.click("Clear", "Clear retained")
    until(lambda: not farm.api("GET", f"retained?filter={name}/depth")["items"])


def test_an_integration_is_tried_saved_and_operated_from_its_page(tab, farm, name):
    def arrived(payload):
        return target.wait(lambda: any(message["payload"] == payload for message in target.messages()))

    farm.api("POST", "publish", {"topic": name, "payload": "early"})
    with HttpTarget(lambda request: 400) as target:
        tab.open("integrations").click("New integration")
        tab.fill({"Name": name, "Topic filters": name, "URL": target.url})
        tab.click("Test the connection")
        tab.sees("The test passed.")
        tab.click("Preview")
        tab.sees('"payload":"early"')
        assert not target.requests and not tab.violations()
        tab.click("Save", "Pause")
        expect(tab.page.locator(".badge")).to_have_text("paused")
        farm.api("POST", "publish", {"topic": name, "payload": "poison"})
        tab.click("Resume")
        expect(tab.page.get_by_role("table", name="Last errors")).to_contain_text("400")
        tab.page.get_by_role("table", name="Dead letters").get_by_text(name, exact=True).click()
        tab.sees("poison")
        tab.sees(f"topic{name}")
        target.script = lambda request: 200
        tab.click("Send again")
        arrived("poison")
        tab.click("Edit")
        tab.fill({"URL": f"{target.url}/other"})
        tab.click("Save", "Seek", "To the oldest", "Move the position")
        arrived("early")
        assert target.accepted[-1].path == "/other"
        # The page may ask for its status at this moment.
        tab.expected = {404}
        tab.click("Remove", "Remove it")
        until(lambda: farm.api("GET", f"integrations/{name}") is None)


def test_the_overview_names_an_integration_that_cannot_deliver(tab, farm, name):
    with HttpTarget(lambda request: 401) as target:
        farm.api("PUT", f"integrations/{name}", {"kind": "http", "topics": ["kelp/#"], "url": target.url})
        tab.open("overview").page.get_by_role("link", name=f"Integration {name} cannot deliver").click()
        expect(tab.page.locator(".badge")).to_have_text("misconfigured")
        tab.page.close()
        farm.api("DELETE", f"integrations/{name}")


@pytest.mark.parametrize("user, shown", [(".", "."), ("..", ".."), ("a\u202eb", r"a\u202eb")])
def test_a_user_with_an_awkward_name_is_shown_and_removed(tab, farm, user, shown):
    farm.api("PUT", f"access/users/{quoted(user)}", {})
    tab.open("access/users").main.get_by_role("link", name=shown, exact=True).click()
    tab.click("Remove", "Remove it")
    until(lambda: all(one.get("user") != user for one in farm.api("GET", "access/users")["items"]))


def test_the_console_asks_before_it_closes_many_connections(tab, farm, name):
    login = name, farm.api("PUT", f"access/users/{name}", {})["password"]
    clients = [enter(farm.nodes[at % 3], f"{name}-{at}", login) for at in range(12)]
    tab.open("access/users").row(name).click()
    tab.click("Remove", "Remove it")
    question = tab.page.get_by_role("dialog", name="Close 12 connections?")
    question.get_by_role("button", name="Cancel").click()
    expect(tab.button("Remove it")).to_have_attribute("aria-disabled", "false")
    clients[0].nothing()
    tab.click("Remove it")
    question.get_by_role("button", name="Close them").click()
    assert {client.end() for client in clients} == {0x87}


def test_the_console_states_the_harm_of_a_removal_and_asks_about_that_of_a_form(tab, farm, name):
    farm.api("PUT", f"access/roles/{name}", {"rules": [{"allow": "both", "topic": f"{name}/#"}]})
    login = name, farm.api("PUT", f"access/users/{name}", {"roles": [name]})["password"]
    client = enter(farm.nodes[1], name, login, durable=True)
    tab.open("access/users").row(name).click()
    tab.click("Remove")
    tab.sees("Gives up 1 session")
    tab.open("access/roles").row(name).click()
    tab.fill({"Rule 1: topic": f"{name}/<b>"})
    tab.click("Save")
    question = tab.page.get_by_role("dialog", name="Apply this change?")
    expect(question).to_contain_text(f"the permission to publish to {name}/#")
    question.get_by_role("button", name="Cancel").click()
    expect(tab.button("Save")).to_have_attribute("aria-disabled", "false")
    client.publish(f"{name}/a")


def test_a_role_is_tested_before_it_is_saved_and_its_user_gets_in(tab, farm, name):
    tab.open("access/roles").click("New role")
    tab.fill({"Name": name, "Rule 1: topic": "pumps/${user}/#", "User": "ida", "Topic": "pumps/tor/a"})
    tab.sees("No rule allows it. Nearest: both pumps/${user}/#")
    tab.fill({"Topic": "pumps/ida/a"})
    tab.sees("A rule of this role allows it")
    tab.click("Save")
    expect(tab.row(name)).to_be_visible()
    tab.open("access/users").click("New user")
    tab.fill({"Name": name})
    tab.field(name).check()
    tab.click("Save")
    password = tab.page.locator(".notice pre").inner_text()
    assert farm.try_login(name, name, password, "127.21.0.1", node=2)
    tab.click("Close")
    tab.row(name).click()
    tab.sees(f"pumps/{name}/#")
    expect(tab.main).not_to_contain_text(password)
    tab.click("Disable", "Disable it")
    expect(tab.row(name)).to_contain_text("disabled")
    expect(tab.button("Enable")).to_be_visible()
    assert not farm.try_login(name, name, password, "127.21.0.1", node=2)
    tab.click("Remove", "Remove it")
    expect(tab.page.get_by_role("dialog")).to_contain_text(f"admit the user {name} again")
    tab.click("Apply anyway")
    expect(tab.row(name)).to_have_count(0)
    expect(tab.open("access/audit").row(f"removed user {name}")).to_contain_text(ADMIN)


def test_a_change_by_somebody_else_shows_both_versions(tab, farm, name):
    def rules(topic):
        return [{"allow": "both", "topic": topic}]

    role, limits = f"access/roles/{name}", {"messages_in": ["5/s"]}
    farm.api("PUT", role, {"rules": rules("first"), "limits": limits})
    tab.expected = {412}
    tab.open(f"access/roles?name={name}").fill({"Rule 1: topic": "mine"})
    farm.api("PUT", role, {"rules": rules("theirs")})
    tab.click("Save")
    expect(tab.page.locator(".versions pre")).to_contain_text(["theirs", "mine"])
    assert farm.api("GET", role)["rules"] == rules("theirs")
    tab.click("Save yours anyway", "Apply anyway")
    expect(tab.row(name)).to_contain_text("mine")
    assert farm.api("GET", role)["limits"] == limits


def test_providers_and_certificate_rules_are_made_and_removed(tab, farm, name):
    tab.open("access/certificates?new=1").fill({"Name": name, "Common Name": "pump-.*", "Roles": "crew, sensor"})
    tab.click("Save")
    expect(tab.row(name)).to_contain_text("pump-.*${cn}crew, sensor")
    tab.open("access/providers?new=1").field("Kind").select_option("scram")
    tab.fill({"Name": name, "Position": "9"})
    tab.click("Save")
    tab.row(f"{name}9SCRAM").click()
    tab.click("Remove", "Remove it")
    until(lambda: farm.api("GET", f"access/providers/{name}") is None)


def test_refusals_of_all_nodes_are_grouped_and_their_network_is_blocked(tab, farm, name):
    tab.open("access/refusals").click("2 clients")
    expect(tab.page.locator(".steps")).to_contain_text("wrong password")
    tab.click("Block 127.20.4.0/24", "Block and disconnect")
    unblock = tab.row("127.20.4.0/24").get_by_text("Unblock")
    unblock.click()
    assert not farm.try_login(name, "crew", farm.passwords["crew"], "127.20.4.9")
    tab.click("Remove the block")
    expect(unblock).to_have_count(0)
    assert farm.try_login(name, "crew", farm.passwords["crew"], "127.20.4.9")


def test_settings_mark_differences_and_a_limit_changes_on_all_nodes(tab, farm):
    expect(tab.open("settings?show=different").row("")).to_have_text([re.compile("mqtt.connections_max differs.*50000 file")])
    tab.expected = {400}
    tab.open("settings?key=limits.client.subscribes").click("Change")
    tab.fill({"New value": "fast"})
    tab.click("Set on all nodes")
    tab.sees("Failed.")
    tab.fill({"New value": "500/s, 9000/m"})
    tab.click("Set on all nodes")
    expect(tab.row("limits").get_by_text("cluster")).to_have_count(3)
    assert farm.api("GET", "access/limits", node=2)["client"]["subscribes"] == ["500/s", "9000/m"]
    tab.click("Change", "Back to each node's setting")
    expect(tab.row("limits").get_by_text("not set")).to_have_count(3)


def test_the_lines_for_a_device_work_as_they_are_shown(tab, farm, connect, name, tmp_path):
    tab.open(f"connect?user=crew&topic=kelp/{name}'s")
    with tab.page.expect_download() as download:
        tab.page.get_by_text("Download ca.pem").click()
    download.value.save_as(tmp_path / "ca.pem")
    (tmp_path / "node_modules").symlink_to(installed("js/node_modules"))
    witness = connect(broker=farm.nodes[0])
    witness.subscribe(f"kelp/{name}'s", 1)
    programs = {"mosquitto": ["sh", "-c"], "Python": [sys.executable, "-c"], "JavaScript": [nodejs(), "--input-type=module", "-e"]}
    for kind, language in [("mqtts", "mosquitto"), ("mqtts", "Python"), ("wss", "Python"), ("wss", "JavaScript")]:
        tab.row(f"{kind}://{farm.nodes[1].listeners[kind]}").click()
        expect(tab.page.locator("#example")).to_contain_text(str(farm.nodes[1].addresses[kind][0]))
        tab.click(language)
        text = tab.page.locator("#example").inner_text().replace("PASSWORD", farm.passwords["crew"])
        with subprocess.Popen([*programs[language], text.split("another terminal")[-1]], cwd=tmp_path) as program:
            try:
                assert witness.inbox.get(timeout=60).payload == b"hello"
            finally:
                program.kill()


def test_the_test_client_works_below_a_path_and_outlives_two_keep_alives(new_tab, proxied, farm, connect, name):
    tab = new_tab(proxied)
    tab.connect_test_client("north", "wrong")
    tab.sees("Not authorized (0x87)")
    with tab.page.expect_websocket() as opened:
        tab.connect_test_client("north", farm.passwords["north"], {"Client id": name, "Keep alive": "10 s"})
    for _ in range(2):
        opened.value.wait_for_event("framereceived", lambda frame: frame == b"\xd0\0")
    for topic, answer in [("other/#", "Not authorized (0x87)"), (f"kelp/plan/{name}", "0 received")]:
        tab.fill({"Topic filter": topic})
        tab.click("Subscribe")
        tab.sees(answer)
    other = connect(broker=farm.nodes[1])
    other.subscribe(f"kelp/north/{name}", 1)
    other.publish(f"kelp/plan/{name}", MARKUP, 1)
    tab.sees(MARKUP)
    tab.fill({"Topic": f"kelp/north/{name}", "Payload": "hello", "User property": "shift = night"})
    tab.press("Control+Enter")
    tab.sees("synced on a majority of the nodes")
    message = other.message()
    assert (message.payload, message.properties.UserProperty) == (b"hello", [("shift", "night")])
    farm.api("DELETE", f"clients/{name}")
    tab.sees("An operator closed the connection (0x98)")
    assert not tab.violations()


def test_a_login_that_ends_keeps_what_was_typed(new_tab, name):
    tab = new_tab(user=None)
    tab.expected = {401}
    login = tab.open("tokens").page.get_by_role("dialog")
    tab.fill({"Name": ADMIN, "Password": "wrong"})
    tab.click("Log in")
    expect(login).to_contain_text("Name or password is wrong")
    assert not tab.violations()
    tab.fill({"Password": PASSWORD})
    tab.click("Log in")
    tab.sees("prometheus")
    tab.fill({"Name": name})
    assert tab.context.request.post(tab.base + "api/v1/logout").ok
    expect(login).to_contain_text("Your login has expired")
    tab.fill({"Password": PASSWORD})
    tab.click("Log in", "Create the token")
    token = {"Authorization": "Bearer " + tab.page.locator(".notice pre").inner_text()}
    assert tab.context.request.get(tab.base + "api/v1/login", headers=token).json()["name"] == f"token:{name}"
    tab.row(name).get_by_text("Revoke").click()
    tab.click("Revoke it")
    expect(tab.row(name)).to_have_count(0)
    tab.open("account").click("Log out")
    expect(login).to_contain_text("Log in to Holdfast")


def test_the_first_administrator_is_created_in_the_console(new_tab, own):
    tab = new_tab(f"http://{own.http}/", user=None)
    tab.expected = {401}
    tab.open("account").page.get_by_text("Create the first administrator").click()
    tab.fill({"Name": ADMIN, "Password": PASSWORD})
    tab.click("Save")
    login = tab.page.get_by_role("dialog")
    login.get_by_label("Name").fill(ADMIN)
    login.get_by_label("Password").fill(PASSWORD)
    tab.click("Log in")
    expect(tab.row(ADMIN)).to_contain_text("admin")
    tab.open("account").fill({"Current password": PASSWORD, "New password": PASSWORD * 2, "Repeat the new password": PASSWORD * 2})
    tab.click("Change the password")
    tab.fill({"Password": PASSWORD * 2})
    tab.click("Log in")
    expect(login).to_have_count(0)


def test_an_operator_without_payloads_sets_no_password(new_tab, farm, name):
    farm.api("PUT", f"admins/{name}", {"role": "operator", "password": PASSWORD})
    tab = new_tab(user=name).open("access/users?user=crew", 'you need the permission "payloads"')
    expect(tab.button("Set password")).to_be_disabled()
    expect(tab.button("Disable")).to_be_enabled()
    expect(tab.button("New user")).to_have_count(0)


def test_a_viewer_is_told_what_is_missing(new_tab, farm, name):
    farm.api("PUT", f"admins/{name}", {"role": "viewer", "password": PASSWORD})
    tab = new_tab(user=name).open("messages", "You are not allowed to read payloads")
    tab.open("access/users", 'An administrator can give you the role "operator"')
    tab.open("access/roles?name=sensor", "overrides any allow")
    tab.open("topics/kelp/north/0417/temp-03m", "tide-archive")
    expect(tab.main).not_to_contain_text("celsius")
    expect(tab.open("clients/tide-archive").button("Disconnect")).to_be_disabled()


def test_a_part_that_fails_says_why_and_leaves_the_rest(tab):
    tab.expected = {503}
    problem = {"detail": "partition 9 has no leader", "code": "no_leader"}
    tab.page.route("**/clients/tide-archive/events", lambda route: route.fulfill(status=503, json=problem))
    tab.open("clients/tide-archive", re.compile("Partition 9 has no leader.*Retrying in.*503 no_leader"))
    tab.sees("kelp/+/+/oxygen")
    tab.page.unroute_all()
    tab.sees("Connected to node 3")


def test_a_node_that_catches_up_and_a_slow_link_are_shown(tab, farm):
    cluster = farm.api("GET", "cluster")
    cluster["nodes"][2]["catching_up"] = {"bytes": 150 << 20, "bytes_max": 400 << 20, "left_seconds": 130,
                                          "elapsed_seconds": 200, "delays_serving": True}
    cluster["link_problems"] = [{"from": 1, "to": 3, "saturated": True, "lossy": True, "bytes_per_second": 2_400_000,
                                 "lost_per_thousand": 48}]
    events = {"health": farm.api("GET", "health"), "cluster": cluster}
    stream = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events.items())
    tab.page.route("**/v1/stream", lambda route: route.fulfill(body=stream))
    tab.open("overview", re.compile("node 3.*catching up.*150 MiB left, about 2 min"))
    tab.open("cluster", "Catching up: 150 MiB left, about 2 min. The node accepts clients when it has caught up.")
    expect(tab.row("19.2 Mbit/s")).to_contain_text(re.compile("node 1 to node 3.*4.8 %.*saturated lossy"))
    assert not tab.violations()


def test_a_hidden_tab_closes_its_stream_and_goes_on_where_it_was(tab):
    page = tab.open("overview", "messages/s").page
    with page.expect_event("requestfailed", lambda request: request.url.endswith("/stream")):
        set_hidden(tab, True)
    with page.expect_request("**/stream") as request:
        set_hidden(tab, False)
    assert int(request.value.headers["last-event-id"]) > 0


def test_the_overview_says_what_happened_when_a_node_is_killed(tab, new_tab, farm):
    orphan = new_tab(farm.url(1))
    tab.expected, orphan.expected = {503}, {0, 503}
    with orphan.page.expect_response("**/listeners") as listeners:
        orphan.open("overview", "messages/s")
    listeners.value.finished()
    tab.open("overview", "Any one node may fail")
    farm.nodes[1].kill()
    try:
        expect(tab.page.get_by_role("status")).to_contain_text("Node 2 is down.")
        tab.sees("down for")
        tab.sees("Some data from node 2 is missing.")
        expect(tab.page.locator(".timeline")).to_contain_text(re.compile("node 2 (does not respond|is down)", re.IGNORECASE))
        orphan.sees(re.compile("No response from node 2 for .* The data below is from .*messages/s"))
        expect(orphan.page.get_by_role("link", name="node 3", exact=True)).to_have_attribute("href", farm.url(2) + "#/overview")
        assert not tab.violations() + orphan.violations()
    finally:
        farm.nodes[1].start()
    tab.sees("Any one node may fail")
    expect(orphan.main).not_to_contain_text("No response from")


def test_a_node_is_drained_from_its_row(tab, farm):
    # The page shows a finding in place of its own sentence.
    farm.api("POST", "integrations/orders/dead_letters/discard", {})
    row = tab.open("cluster").row("node 3")
    row.get_by_role("button", name="Drain").click()
    tab.click("Drain node 3")
    tab.sees("Drained. The node has 0 clients, leads 0 groups")
    tab.sees("and its vote in the meta group until another node joins.")
    tab.click("Undrain", "Undrain node 3")
    tab.sees("Every partition has a leader and 3 replicas")
