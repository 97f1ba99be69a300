"""What the console shows is current and about the right thing, case by case. `console_properties.py` has the general rules."""

import json
import re

import pytest
import raw
from access_api import enter, put, store
from broker import all_items, call, until
from farm import ADMIN, PASSWORD, make_sessions
from http_target import HttpTarget
from integration_api import TIME_LIMIT, Integration, publish, publish_all, running
from reading import figures, hurry
from tab import Tab, expect

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("current"), "partitions = 2\nsession_groups = 2\n") as node:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        yield node


@pytest.fixture
def tab(browser, node, faultless):
    return faultless(hurry(Tab.of_operator(browser, node), 25))


def leave_session(node, client_id, topic):
    client = enter(node, client_id, durable=True)
    client.send(raw.subscribe(topic, 1, version=5)).expect(raw.SUBACK)
    client.close()
    until(lambda: call(node, "GET", f"clients/{client_id}")[1]["state"] == "disconnected")


def show_stream(tab, node, health=(), cluster=()):
    """Gives the page this health and this cluster, which take long or several machines to bring about."""
    events = {name: call(node, "GET", name)[1] | dict(fields) for name, fields in [("health", health), ("cluster", cluster)]}
    stream = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events.items())
    tab.page.route("**/v1/stream", lambda route: route.fulfill(body=stream))


def test_a_client_that_returns_is_no_longer_offered_for_removal_and_its_trace_follows(tab, node):
    leave_session(node, "sleeper", "alarm")
    publish_all(node, [("alarm", b"wake up")])
    tab.open("clients?state=disconnected").field("Select sleeper").check()
    tab.click("Remove")
    client = enter(node, "sleeper", durable=True)
    tab.sees("No client has state")
    expect(tab.button("Remove 1 client")).to_have_count(0)
    client.close()

    leave_session(node, "dreamer", "dream")
    publish_all(node, [("dream", b"first")])
    tab.open("clients/dreamer?topic=dream", "The message waits for dreamer").button("Remove").first.click()
    client = enter(node, "dreamer", durable=True)
    client.expect(raw.PUBLISH)
    tab.sees("The message was sent, and not acknowledged")
    expect(tab.button("Remove it")).to_have_count(0)
    client.close()


def test_every_loaded_page_of_a_list_is_renewed_and_a_long_list_says_its_time(tab, node):
    def scroll_to(client_id):
        until(lambda: tab.page.evaluate("void scrollTo(0, document.body.scrollHeight)") or tab.row(client_id).count())

    make_sessions(node, [f"buoy-{number:03}" for number in range(150)])
    tab.open("clients?contains=buoy-")
    scroll_to("buoy-149")
    call(node, "DELETE", "clients/buoy-000?forget=true")
    tab.page.evaluate("scrollTo(0, 0)")
    expect(tab.row("buoy-").first).to_contain_text("buoy-001")
    expect(tab.main).not_to_contain_text("As of")
    make_sessions(node, [f"buoy-{number:03}" for number in range(150, 520)])
    scroll_to("buoy-519")
    expect(tab.page.get_by_text(re.compile(r"As of \d\d:"))).to_be_in_viewport()


def test_a_recipient_leads_to_the_trace_of_that_message_and_a_relative_time_is_exact(tab, node):
    leave_session(node, "logger", "burst")
    publish_all(node, [("burst", b"number %d" % number) for number in range(9)])
    messages = call(node, "GET", "messages?filter=burst")[1]["items"]
    positions = [message["position"] for message in messages]
    assert [call(node, "GET", f"clients/logger/trace?topic=burst&at={one}")[1]["position"] for one in positions] == positions
    assert call(node, "GET", f"clients/logger/trace?topic=other&at={positions[0]}")[1]["position"] is None
    tab.open("messages?filter=burst&from=-1h").row("number 2").click()
    tab.main.get_by_role("link", name="logger").click()
    tab.sees(f"at offset {messages[2]['offset']}.")
    tab.fill({"Time": "-59 s"})
    with tab.page.expect_request(re.compile(r"/trace\?.*at=\d{4}-")) as asked:
        tab.click("Trace")
    age = tab.page.evaluate("(url) => Date.now() - Date.parse(new URL(url).searchParams.get('at'))", asked.value.url)
    assert age >= 59_000


def test_a_pause_of_the_live_messages_leaves_a_mark_that_leads_to_the_log(tab, node):
    tab.open("messages?filter=tide", "has arrived yet")
    publish_all(node, [("tide", b"before")])
    tab.sees("before")
    with tab.page.expect_event("requestfailed", lambda request: "/live" in request.url):
        tab.press("Space")
    publish_all(node, [("tide", b"missed")])
    tab.press("Space")
    tab.sees("Not watched from")
    publish_all(node, [("tide", b"after")])
    expect(tab.row("")).to_contain_text(["after", "Not watched from", "before"])
    tab.main.get_by_role("link", name="Read the log from there").click()
    tab.sees("missed")


def test_a_topic_tells_its_last_message_from_the_retained_one_and_rounds_nothing(tab, node):
    device = enter(node, "heater")
    store(device, "mode", b"eco", retain=True)
    store(device, "mode", b"boost")
    tab.open("topics/mode", re.compile("Last stored message.*boost.*Retained message.*eco"))
    store(device, "meter", b'{"serial": 12345678901234567890, "state": "ok"}')
    tab.open("topics/meter", '"state": "ok"')
    expect(tab.page.locator(".value .figure")).to_have_text("12345678901234567890")
    store(device, "meter", json.dumps({"pad": "x" * 5000, "end": "the last field"}).encode())
    tab.sees('"end": "the last field"')
    device.close()


def test_the_result_of_a_test_goes_when_its_settings_change(tab):
    with HttpTarget() as target:
        tab.open("integrations?edit=1").fill({"Name": "hook", "Topic filters": "a", "URL": target.url})
        for change in ({"URL": f"{target.url}/other"}, {"Condition": "payload.c > 1"}, {"Advanced settings": "{}"}):
            tab.click("Test the connection")
            tab.sees("The test passed")
            tab.fill(change)
            expect(tab.main).not_to_contain_text("The test passed")
    tab.open("rules?new=1").fill({"Topic filter": "a", "Condition": "true", "Topic": "a"})
    tab.click("Test")
    tab.sees("Accepted.")
    tab.fill({"Condition": "false"})
    expect(tab.main).not_to_contain_text("Accepted.")


def test_all_findings_can_be_seen_and_nodes_have_their_hosts_and_colours_of_their_own(tab, node):
    findings = [{"code": "client_behind", "level": "warn", "subject": f"c{at}", "detail": f"c{at} lags.", "advice": ""}
                for at in range(7)]
    first = call(node, "GET", "cluster")[1]["nodes"][0]
    nodes = [first | {"id": number} for number in (1, 6, 7)]
    show_stream(tab, node, {"findings": findings}, {"nodes": nodes, "hosts": {"1": "kelp-0", "6": "kelp-1", "7": "kelp-2"}})
    tab.open("overview", "node 6 (kelp-1)").click("Show 2 more")
    tab.sees("c6 lags")
    colours = tab.page.locator(".summary .swatch").evaluate_all("(all) => all.map((one) => getComputedStyle(one).color)")
    channels = [list(map(int, re.findall(r"\d+", colour))) for colour in set(colours)]
    assert len(channels) == 3 and all(max(one) - min(one) > 60 for one in channels), colours
    expect(tab.page.locator("footer")).to_contain_text("on node 1 (kelp-0)")


def test_dead_letters_retained_topics_and_refusals_are_true_after_a_restart(tab, node):
    tab.without_key()
    put(node, "topic_rules/positive", {"filter": "gauge", "require": "payload.c > 0"})
    device = enter(node, "gauge")
    store(device, "hall/valve-7/state", b"open", retain=True)
    names = ["pump", *(f"pump-{number:03}" for number in range(300))]
    for name in names:
        store(device, f"plant/{name}/state", b"on", retain=True)
    with HttpTarget(lambda request: 400) as target:
        out = Integration(node).to_http(target)
        publish(node, range(12))
        out.wait_counts(dead_letter=12)
        tab.open("integrations/out", "The integration cannot deliver. The last 12 messages are dead letters")
        expect(tab.page.locator(".badge")).to_have_text("cannot deliver")
        assert store(device, "gauge", b'{"c": 0}') >= 0x80
        tab.open("rules")
        until(lambda: figures(tab).get("Rules | positive | Refused") == "1")
        until(lambda: sum(step["publishes_refused"] for step in call(node, "GET", "rates")[1]["steps"]) == pytest.approx(0.1))
        expect(tab.open("overview").page.get_by_role("img", name=re.compile("^Refused publishes: .*highest 0.1"))).to_be_visible()

        tab.expected = {0, 503}
        node.restart()
        tab.open("integrations")
        until(lambda: figures(tab).get("Integrations | out | Dead letters") == "12")
    tab.open("rules", "none since")
    assert [level["name"] for level in all_items(node, "topics?under=plant")] == names
    expect(tab.open("topics/hall/valve-7/state").row("state")).to_contain_text("open")
    tab.fill({"Find a client, user or topic": "alve-7"})
    expect(tab.page.locator(".popup code")).to_have_text(["hall/valve-7/state"])


def test_a_change_from_outside_turns_no_question_round_and_alters_no_open_form_of_a_user(browser, own):
    assert call(own, "PUT", f"admins/{ADMIN}", {"role": "admin", "password": PASSWORD})[0] < 300
    tab = hurry(Tab(browser, f"http://{own.http}/"), 25)

    def save(**user):
        assert tab.context.request.put(tab.base + "api/v1/access/users/pump", data=user).ok

    save(password=PASSWORD, disabled=True)
    tab.open("access/users?user=pump").click("Enable")
    expect(tab.button("Enable it")).to_be_visible()
    save(disabled=False)
    expect(tab.button("Disable")).to_be_visible()
    expect(tab.button("Disable it")).to_have_count(0)

    tab.click("Change roles")
    tab.fill({"Note": "mine"})
    save(client_ids=["theirs"])
    tab.sees("Someone has saved another version")
    expect(tab.field("Allowed client ids")).to_have_value("")
    tab.context.close()


def test_a_disabled_user_has_no_connected_client_and_a_logout_takes_secrets_from_other_tabs(browser, own):
    assert call(own, "PUT", f"admins/{ADMIN}", {"role": "admin", "password": PASSWORD})[0] < 300
    tab = Tab(browser, f"http://{own.http}/")
    tab.context.request.put(tab.base + "api/v1/access/users/pump", data={"password": PASSWORD})
    client = enter(own, "pump-1", ("pump", PASSWORD))
    tab.open("access/users?user=pump", "1 client connected").click("Disable", "Disable it")
    tab.sees("0 clients connected")
    client.close()

    def create_token(name):
        tab.open("tokens").fill({"Name": name})
        tab.click("Create the token")
        return tab.page.locator(".notice pre").inner_text()

    secret = create_token("first")
    assert tab.context.request.post(tab.base + "api/v1/logout").ok
    expect(tab.page.get_by_role("dialog")).to_be_visible()
    expect(tab.main).to_be_hidden()
    tab.fill({"Password": PASSWORD})
    tab.click("Log in")
    expect(tab.main).to_be_visible()
    assert secret not in tab.page.content()

    secret = create_token("second")
    other = tab.context.new_page()
    other.goto(tab.base + "#/account")
    other.get_by_role("button", name="Log out").click()
    expect(tab.page.get_by_role("dialog")).to_contain_text("Log in to Holdfast")
    assert secret not in tab.page.content()
    tab.context.close()
