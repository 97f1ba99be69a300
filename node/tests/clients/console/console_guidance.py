"""The console leads a new user to the next step, and never shows as current what it does not know."""

import colorsys
import json
import re
import subprocess
import time

import pytest
from access_api import add_user, allow_anonymous, enter
from broker import Broker, call, holdfast, started, until
from http_target import HttpTarget
from integration_api import TIME_LIMIT, publish_all, running
from tab import Tab, expect
from target_node import TargetNode

from cluster import Cluster

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
PHONE = {"width": 390, "height": 844}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with TargetNode(tmp_path_factory.mktemp("guidance"), {"db": "secret"}) as node:
        yield node


@pytest.fixture
def tab_of(browser, faultless):
    return lambda node, **options: faultless(Tab.of_operator(browser, node, **options))


def event(kind, detail, seconds_ago, **fields):
    at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - seconds_ago))
    return {"kind": kind, "level": "plain", "from": at, "to": at, "node": None, "partition": None, "detail": detail} | fields


def show_events(tab):
    """A node has failed, and somebody has changed a role five times since."""
    changes = [event("access_changed", f"Access: the role <b>{at} was changed.", 20 * at) for at in range(1, 6)]
    elections = [event("leader_changed", f"Node 1 became the leader of partition {at}.", 150, node=1, partition=at)
                 for at in range(14)]
    older = [event("node_down", "Node 2 was down.", 160, node=2, level="bad"),
             event("node_started", "Node 3 started.", 200, node=3)]
    answer = {"items": changes + elections + older, "missing_nodes": []}
    tab.page.route("**/cluster/events*", lambda route: route.fulfill(json=answer))
    return tab


def test_settings_open_on_what_is_not_default_and_a_search_covers_all(tab_of, node):
    items = call(node, "GET", "settings")[1]["items"]
    changed = [one["key"] for one in items if one["values"][0]["source"] != "default"]
    tab = tab_of(node).open("settings", f"{len(items) - len(changed)} other settings have their defaults")
    expect(tab.page.locator("tbody .described > code")).to_have_text(changed)
    tab.fill({"Name contains": "mqtt.connections_max"})
    expect(tab.row("")).to_have_text([re.compile("mqtt.connections_max.*default")])
    tab.open("settings").page.get_by_role("link", name="Show all settings").click()
    expect(tab.row("")).to_have_count(len(items))
    expect(tab.page.locator("td:not(.described)").filter(has_text="unset")).to_have_count(0)


def test_elections_share_a_row_and_events_are_filtered(tab_of, node):
    tab = show_events(tab_of(node)).open("events", "14 partitions changed leader")
    expect(tab.row("")).to_have_count(8)
    tab.click("Show 14 events")
    expect(tab.page.locator(".members li")).to_have_count(14)
    assert not tab.violations()
    for view, rows in [("Problems", ["Node 2 was down"]), ("Nodes", ["Node 2", "Node 3"]), ("Access", ["the role <b>"] * 5)]:
        tab.click(view)
        expect(tab.row("")).to_have_text([re.compile(text) for text in rows])
    tab.fill({"Event contains": "PARTITION 13"})
    tab.sees("No event matches")
    tab.click("All")
    tab.page.reload()
    expect(tab.row("")).to_have_text([re.compile("the leader of partition 13")])


def test_changes_of_access_take_one_row_of_the_overview(tab_of, node):
    tab = show_events(tab_of(node)).open("overview")
    expect(tab.page.locator(".caption")).to_have_text(
        ["Node 3 started", "Node 2 was down", "14 partitions changed leader", "5 changes to access control"])


@pytest.mark.parametrize("options", [{}, {"viewport": PHONE}], ids=["desktop", "phone"])
def test_the_header_leads_to_settings_subscriptions_connect_and_kafka(tab_of, node, options):
    tab = tab_of(node, **options).open("overview")
    for name in ["Settings", "Clients", "Subscriptions", "Connect a device", "Integrations", "Kafka consumers", "Kafka views"]:
        link = tab.page.locator("header").get_by_role("link", name=name, exact=True)
        if options:
            # On a phone the rows of links scroll sideways.
            link.evaluate("(link) => link.scrollIntoView({ inline: 'center', block: 'nearest' })")
        expect(link).to_be_in_viewport(ratio=1)
        link.click()
        expect(tab.page.locator("h1")).to_have_text(name)
        expect(link).to_have_attribute("aria-current", "page")


def test_an_empty_overview_leads_to_connect(tab_of, own, connect):
    tab = tab_of(own).open("overview", "No client is connected.")
    assert not tab.violations()
    tab.main.get_by_role("link", name="Connect a device").click()
    tab.sees(f"mosquitto_pub -h 127.0.0.1 -p {own.port}")
    tab.open("overview", "No client is connected.")
    connect("first", own)
    expect(tab.main).not_to_contain_text("No client is connected.")


def publish_as_shown(tab, login=("", "")):
    """Runs the publish command of the page Connect. Returns the command."""
    tab.open("overview").open("connect", "mosquitto_pub")
    command = tab.page.locator("#example").inner_text().split("another terminal")[-1]
    subprocess.run(command.replace("USER", login[0]).replace("PASSWORD", login[1]), shell=True, check=True, timeout=60)
    return command


def test_commands_have_a_login_once_the_cluster_refuses_anonymous_clients(tab_of, own):
    tab = tab_of(own)
    assert "-u" not in publish_as_shown(tab)
    login = add_user(own, "pump")
    assert "-u USER -P PASSWORD" in publish_as_shown(tab, login)
    tab.sees("This listener refuses anonymous clients.")
    tab.open("shared", "-u USER -P PASSWORD")
    assert call(own, "DELETE", "access/users/pump")[0] < 300
    tab.open("connect", "This listener refuses anonymous clients.")


@pytest.mark.parametrize("is_allowed", [True, False])
def test_commands_follow_allow_anonymous_and_the_setting_of_a_listener(tab_of, tmp_path, is_allowed):
    node = Broker(tmp_path, config=f"""allow_anonymous = {json.dumps(is_allowed)}
        listener.other = {{ kind = "mqtt", address = "127.0.0.1:0", allow_anonymous = {json.dumps(not is_allowed)} }}""")
    with started(node):
        allow_anonymous(node)
        login, tab = add_user(node, "pump"), tab_of(node).open("connect")
        for listener in call(node, "GET", "listeners")[1]["nodes"][0]["listeners"]:
            tab.row(listener["address"]).click()
            expect(tab.page.locator("#example")).to_contain_text(f"-p {listener['port']}")
            command = tab.page.locator("#example").inner_text().split("another terminal")[-1]
            assert ("-u USER" in command) == (is_allowed == (listener["name"] == "other"))
            subprocess.run(command.replace("USER", login[0]).replace("PASSWORD", login[1]), shell=True, check=True, timeout=60)


def test_an_integration_shows_its_url_without_secrets(tab_of, node):
    with HttpTarget() as target:
        node.save("hook", kind="http", topics=["orders/#"], url=f"{target.url}/in-the-path?key=in-the-query")
        tab = tab_of(node).open("integrations/hook", f"URL{target.url}/***?***")
        tab.sees("Topic filtersorders/#")
        assert "in-the-" not in tab.page.content()
        tab.click("Show the path")
        tab.sees(f"{target.url}/in-the-path?***")
        assert "in-the-query" not in tab.page.content() and not tab.violations()

        stored = node.api("GET", "hook")[1] | {"kind": "postgres", "url": "postgres://ann:p@ss@a:1,b:2/plant?password=x"}
        tab.page.route("**/integrations/hook", lambda route: route.fulfill(json=stored))
        tab.open("integrations").open("integrations/hook", "URLpostgres://a:1,b:2/plant?***")
        tab.page.close()
        node.api("DELETE", "hook")


def test_a_client_and_a_topic_show_their_newest_message_among_many_others(tab_of, tmp_path):
    def publish_others():
        publish_all(node, ((f"other/{number}", bytes(1000)) for number in range(20_000)))

    with running(tmp_path, "partitions = 1\n") as node:
        publish_others()
        sensor = enter(node, "sensor", durable=True)
        for number in range(201):
            sensor.publish("tank/level", b"level %d" % number)
        publish_others()
        tab = tab_of(node).open("clients/sensor")
        expect(tab.row("tank/level")).to_contain_text("level 200")
        tab.open("topics/tank/level", "Published by")
        tab.page.goto("about:blank")


def test_a_search_that_does_not_finish_is_not_called_empty(tab_of, node):
    def never_finish(pattern):
        # The page answers itself, for a search asks hundreds of times.
        tab.page.evaluate("""(pattern) => {
          const real = fetch;
          window.fetch = async (url, options) =>
            new RegExp(pattern).test(url) ? Response.json({ items: [], next_cursor: 'more' }) : real(url, options);
        }""", pattern)

    quiet = enter(node, "quiet", durable=True)
    tab = tab_of(node).open("clients/quiet", "The log has no message from this client")
    never_finish(r"/v1/messages\?")
    tab.open("topics/never/used", "has found no message yet")
    tab.open("clients/quiet", "The log is too large to search here")
    assert not tab.violations()
    never_finish(r"/v1/clients\?contains")
    tab.press("/", *"zzz")
    expect(tab.page.get_by_text("too many names to search")).to_be_visible()
    quiet.close()


def test_topics_on_a_phone_have_their_values_rates_and_subscribers(tab_of, node):
    node.publish_all([("hall/depth", b"<b>3.5")])
    until(lambda: call(node, "GET", "topics?under=hall/")[1]["items"])
    tab = tab_of(node, viewport=PHONE).open("topics")
    for part in (tab.row("depth").get_by_text("<b>3.5"), tab.row("depth").get_by_text("0 subscribers"),
                 tab.row("depth").locator(".rate")):
        expect(part).to_be_in_viewport(ratio=1)
    assert not tab.violations()


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_no_node_has_the_colour_of_a_state(tab_of, node, scheme):
    def hue(name):
        colour = tab.page.evaluate("(name) => getComputedStyle(document.body).getPropertyValue(name)", f"--{name}")
        return 360 * colorsys.rgb_to_hsv(*bytes.fromhex(colour.strip("# ")))[0]

    tab = tab_of(node, color_scheme=scheme).open("overview")
    for number in range(1, 7):
        for state in ("good", "warn", "bad"):
            assert 30 < abs(hue(f"node-{number}") - hue(state)) < 330, (number, state)


def test_version_and_commit_are_shown(tab_of, node):
    cluster = call(node, "GET", "cluster")[1]
    version, commit = cluster["nodes"][0]["version"], cluster["commits"].get(str(cluster["node_id"]))
    tab = tab_of(node).open("cluster", version + (commit or ""))
    expect(tab.page.locator("footer")).to_contain_text(f"Holdfast {version} ({commit})" if commit else f"Holdfast {version} on")
    # A build without git has no commit of its own.
    events = {"health": call(node, "GET", "health")[1], "cluster": cluster | {"commits": {cluster["node_id"]: "0123456789ab"}}}
    stream = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events.items())
    tab.page.route("**/v1/stream", lambda route: route.fulfill(body=stream))
    tab.page.reload()
    expect(tab.row(version)).to_contain_text("0123456789ab")
    expect(tab.page.locator("footer")).to_contain_text(f"Holdfast {version} (0123456789ab)")


def test_without_a_majority_no_client_is_called_connected(tab_of, tmp_path):
    cluster = Cluster(tmp_path)
    try:
        cluster.start()
        clients = [enter(one, f"pump-{at}", durable=True) for at, one in enumerate(cluster.nodes)]
        until(lambda: len(call(cluster.nodes[0], "GET", "clients")[1].get("items", [])) == len(clients))
        tab = tab_of(cluster.nodes[0]).open("clients", "3 connected")
        tab.expected = {503}
        expect(tab.page.locator("tbody .dot.good")).to_have_count(3)
        for one in cluster.nodes[1:]:
            one.kill()
        tab.sees("The number of connected clients is unknown, because the cluster has no majority.")
        expect(tab.main).not_to_contain_text("3 connected")
        expect(tab.page.locator("tbody .dot.good")).to_have_count(0)
        tab.page.close()
    finally:
        cluster.stop()


def test_adding_and_removing_a_node_name_the_link_key_only_if_there_is_one(tab_of, node, tmp_path):
    tab = tab_of(node).open("cluster")
    tab.click("Add a node")
    tab.sees("need a link key or the cluster certificates")
    expect(tab.main).not_to_contain_text("link-key")

    holdfast("cert", "key", "--out", tmp_path / "link.key")
    cluster = Cluster(tmp_path)
    for one in cluster.nodes:
        one.config = f'cluster.link_key_file = "{tmp_path}/link.key"'
    try:
        cluster.start()
        cluster.nodes[2].kill()
        tab = tab_of(cluster.nodes[0]).open("cluster")
        tab.click("Add a node")
        tab.sees(f"{tmp_path}/link.key cluster.link_key_file")
        tab.click("Remove")
        tab.sees("Shrinks the cluster to 2 nodes")
        tab.sees("can join as a new node until you replace the link key")
        tab.page.close()
    finally:
        cluster.stop()


def test_a_tab_on_a_dead_node_does_not_say_that_all_is_well(tab_of, own):
    tab = tab_of(own).without_key().open("overview", "All is well.")
    tab.expected = {0, 503}
    tab.open("cluster", "Every partition has a leader")
    own.kill()
    tab.sees("This is the last known state.")
    tab.open("overview", "The state of the cluster is unknown.").sees("No response from node")
    expect(tab.main).not_to_contain_text(re.compile("All is well|Needs attention"))
    assert not tab.violations()
    own.start()
    tab.sees("All is well.")
