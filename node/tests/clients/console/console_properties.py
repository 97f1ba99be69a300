"""What holds on every page of the console, on three nodes: it is current or says its age, it can be read, and no unknown is 0.

The last test kills nodes.
"""

import re
import time

import pytest
from broker import until
from farm import PASSWORD, Farm
from reading import figures, hurry, lost_text, set_hidden
from tab import PAGES, Tab, expect

pytestmark = [pytest.mark.timeout(900), pytest.mark.usefixtures("holdfast_only")]
DESKTOP, PHONE = {"width": 1280, "height": 800}, {"width": 390, "height": 844}
LONG = "urn:dev:mac:0024befffe804ff1:greenhouse-north:irrigation-controller-0001"
ALL_PAGES = [*PAGES, ("kafka", "kafka", "consumer group"), ("views", "kafka/views", "A view is a Kafka topic"),
             ("request", "request", "No answer yet"), ("retained", "topics?retained=true", "temp-03m"),
             ("rule", "rules?name=valid", "Try this rule")]
# Pages without data of the cluster, and those whose change is the loss of a node in the last test.
WITHOUT_CHANGE = {"test", "request", "account", "load", "cluster"}
WITH_COUNTS = {"clients", "client", "shared", "topics", "rules", "integrations", "integration", "cluster"}
# Pages whose only numbers are settings, times or the fields of messages.
WITHOUT_COUNTS = {"messages", "messages-history", "subscriptions", "retained", "delayed", "share-policies", "roles", "users",
                  "rule", "certificates", "providers", "blocks", "audit", "events", "settings", "connect", "integration-settings",
                  "views", "test", "request", "account", "admins", "tokens"}


@pytest.fixture(scope="module")
def farm(tmp_path_factory):
    with Farm(tmp_path_factory.mktemp("farm")) as farm:
        farm.api("PUT", "access/topic_rules/valid", {"filter": "kelp/valid", "require": "payload.c > 0"})
        until(lambda: farm.api("GET", "messages?filter=kelp/north/0417/oxygen")["items"])
        yield farm


@pytest.fixture
def new_tab(browser, farm, faultless):
    return lambda **options: faultless(Tab(browser, farm.url(), **{"viewport": DESKTOP, **options}))


def changes(farm, tab):
    """For each page a change through another node, and a text that it brings."""
    def put(path, **body):
        return lambda: farm.api("PUT", path, body, node=1)

    def post(path, **body):
        return lambda: farm.api("POST", path, body, node=1)

    def join(client_id, *filters):
        return lambda: farm.join(client_id, "crew", *filters, node=1)

    def publish_forbidden():
        farm.join(f"{LONG}-visitor", "visitor", node=1).publish("kelp/forbidden", "x", 1)

    # The farm has no Kafka listener, and its listeners cannot change, so these two pages get their answers from the test.
    def commit_offset():
        group = {"id": LONG, "state": "empty", "views": [], "member_count": 0, "waiting": 0, "age_seconds": 0}
        tab.page.route(re.compile("/v1/kafka/groups"), lambda route: route.fulfill(json={"items": [group], "next_cursor": None}))

    def add_listener():
        listeners = farm.api("GET", "listeners")
        listeners["nodes"][1]["listeners"][0] |= {"address": "127.0.0.1:4711", "port": 4711}
        tab.page.route("**/v1/listeners", lambda route: route.fulfill(json=listeners))

    http = {"kind": "http", "topics": ["kelp/plan/orders", "kelp/north/+/oxygen"], "format": "raw", "url": farm.target.url}
    return {
        "overview": (publish_forbidden, "Dropped: not authorized"),
        "clients": (join(LONG), LONG),
        "client": (post("clients/harvest-planner/subscriptions", filter=f"kelp/{LONG}", qos=1), f"kelp/{LONG}"),
        "subscriptions": (join(f"{LONG}-reader", "kelp/north/+/temp-03m"), f"{LONG}-reader"),
        "shared": (join(f"{LONG}-member", "$share/graphs/kelp/+/+/temp-03m"), f"{LONG}-member"),
        "share-policies": (put("shared_policies/night-shift", attempts_max=3), "night-shift"),
        "connect": (add_listener, ":4711"),
        "messages": (post("publish", topic=f"kelp/{LONG}", payload="x"), LONG),
        "messages-history": (lambda: None, "As of"),
        "topics": (join(f"{LONG}-watcher", "kelp/north/0417/temp-03m"), f"{LONG}-watcher"),
        "retained": (post("publish", topic=f"kelp/a/{LONG}", payload="x", retain=True), LONG),
        "rules": (put("access/topic_rules/short-lived", filter=f"kelp/{LONG}/#", expiry="1h"), "short-lived"),
        "rule": (put("access/topic_rules/valid", filter="kelp/valid", require="payload.c > 1"), "saved another version"),
        "integrations": (post("integrations/weather/pause"), "1 paused"),
        "delayed": (post("publish", topic=f"$delayed/900/kelp/{LONG}", payload="x"), LONG),
        "integration": (put("integrations/orders", **http, when="topic != 'a'"), "topic != 'a'"),
        "integration-settings": (put("integrations/orders", **http), "saved another version"),
        "kafka": (commit_offset, LONG),
        "views": (put("kafka/views/oxygen", topics=["kelp/+/+/oxygen"], readers=["role:crew"]), "kelp/+/+/oxygen"),
        "refusals": (lambda: farm.try_login(f"{LONG}-stranger", "nobody", "x", "127.20.9.1", node=1), f"{LONG}-stranger"),
        "users": (lambda: farm.join("north-spare", "north", node=1), "2 clients connected"),
        "roles": (put("access/roles/divers", rules=[{"allow": "both", "topic": f"kelp/{LONG}/#"}]), "divers"),
        "blocks": (put("access/blocks/client_id/lost-buoy", reason=LONG), "lost-buoy"),
        "certificates": (put("access/certificates/winches", common_name="winch-[0-9]+", roles=["sensor"]), "winches"),
        "providers": (put("access/providers/challenge", position=9, scram={}), "challenge"),
        "audit": (put("access/roles/welders", rules=[]), "welders"),
        "events": (put("access/blocks/user/pirate", reason="x"), "pirate"),
        "drops": (lambda: farm.join("second-visitor", "visitor", node=1).publish("kelp/other", "x", 1), "second-visitor"),
        "settings": (lambda: farm.api("PATCH", "access/limits", {"client": {"subscribes": ["4711/s"]}}, node=1), "4711/s"),
        "admins": (put("admins/tor", role="viewer", password=PASSWORD), "torviewer"),
        "tokens": (post("tokens", name="grafana-of-the-harbour-office", role="viewer"), "grafana-of-the-harbour-office"),
    }


def test_every_page_shows_a_change_from_outside_and_loses_no_text_at_either_width(new_tab, farm):
    tab, lost = hurry(new_tab(), 25), []
    by_page = changes(farm, tab)
    assert set(by_page) | WITHOUT_CHANGE == {name for name, *_ in ALL_PAGES}
    for name, route, text in ALL_PAGES:
        tab.open(route, text)
        if name in by_page:
            change, brought = by_page[name]
            change()
            tab.sees(brought)
        for size in (PHONE, DESKTOP):
            tab.page.set_viewport_size(size)
            tab.page.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
            lost += [(name, size["width"], one) for one in lost_text(tab)]
            assert tab.page.evaluate("document.documentElement.scrollWidth") <= size["width"], name
    assert not lost


def test_a_viewer_has_no_enabled_button_that_changes_something(new_tab, farm):
    farm.api("PUT", "admins/ida", {"role": "viewer", "payloads": True, "password": PASSWORD})
    farm.api("PUT", "shared_policies/day-shift", {"attempts_max": 3})
    tab, found = new_tab(user="ida"), []
    # Links and choices only change the view. The test client has the permissions of its MQTT user.
    buttons = tab.main.locator("button:enabled:not([aria-pressed], [aria-expanded], [data-row])")
    harmless = "Cancel|Close|Copy|Refresh|Trace|Pause ?Space|Back to live|(Watch|Show) .*|Clear the filter"
    harmless += "|Log out|Change the password"
    for name, route, _ in [*ALL_PAGES, ("policy", "shared/policies?name=day-shift", ""), ("view", "kafka/views?new=1", "")]:
        if name != "test":
            tab.open(route)
            found += [(name, text) for text in buttons.all_text_contents() if not re.fullmatch(harmless, text.strip())]
    assert not found


def number_in(text):
    """The number at the beginning of a figure; 0 for `none`, and None for words."""
    found = re.match(r"none$|\d[\d,]*(\.\d+)?(?![\d,.:+])", text)
    return found and float(found[0].replace("none", "0").replace(",", ""))


class WatchedPage:
    """A page that stays open while nodes fail."""

    def __init__(self, tab, name):
        self.tab, self.name, self.last_asked, self.before = tab, name, 0, {}
        tab.expected = {503}
        tab.page.on("requestfinished", self._finished)

    def _finished(self, request):
        if "/api/" in request.url and not request.url.endswith("/login"):
            self.last_asked = max(self.last_asked, request.timing["startTime"] / 1000)

    def note_figures(self):
        """Notes those that a failure does not lower: no rates, no times, and no messages on their way."""
        passing = "/s|Incoming|chart|In flight|Unacknowledged|Retrying|Oldest|Last$|Age|Connected for|Since|Send buffer"
        shown = figures(self.tab).items()
        self.before = {place: text for place, text in shown if number_in(text) and not re.search(passing, f"{text} {place}")}
        return self.before

    def wait_for_request(self, since):
        until(lambda: self.tab.page.wait_for_timeout(50) or self.last_asked > since)

    def false_zeros(self, since):
        """The figures that have become 0, once the page has an answer to a later request."""
        self.wait_for_request(since)
        now = figures(self.tab)
        return [(self.name, place, text, now[place]) for place, text in self.before.items() if number_in(now.get(place, "")) == 0]


def leave_lasting_figures(farm, connect):
    """Gives the last node counts that only it has, and the log messages that wait."""
    farm.stopping.set()
    farm.traffic.join()
    farm.api("POST", "integrations/weather/pause")
    for client_id in [name for name in farm.clients if name.startswith(("graphs", "harvest")) or name.endswith("member")]:
        farm.leave(client_id)
    device = connect("passing", farm.nodes[2])
    device.subscribe("kelp/passing", 1)
    for topic in ("kelp/valid", "kelp/west/0417/current", "kelp/north/0417/temp-03m"):
        device.publish(topic, '{"c": 0}', 1)
    until(lambda: farm.api("GET", "clients?state=connected&waiting=true")["items"],
          lambda clients: not any(client["waiting"] for client in clients))
    until(lambda: farm.api("GET", "integrations/orders/status"), lambda status: status["lag"]["messages"] == 0)
    until(lambda: farm.api("GET", "shared_subscriptions")["items"][0],
          lambda share: share["waiting"] and not share["connected_count"])


def test_with_a_node_or_the_majority_gone_no_unknown_figure_is_zero(new_tab, farm, connect):
    leave_lasting_figures(farm, connect)
    watched, page = {}, None
    for name, route, _ in (one for one in ALL_PAGES if one[0] not in WITHOUT_COUNTS):
        # The operator's key works without a majority, so these pages still get answers.
        page = page or WatchedPage(new_tab(user=None, extra_http_headers=farm.nodes[0].operator()), name)
        page.name = name
        page.tab.open(route)
        has_figures = until(page.note_figures) if name in WITH_COUNTS else page.note_figures()
        if has_figures or name in ("overview", "load"):
            # A dozen pages that load their data would leave a busy machine no time to open the next one.
            set_hidden(page.tab, True)
            watched[name], page = page, None
    since = time.time()
    for page in watched.values():
        set_hidden(page.tab, False)
        page.wait_for_request(since)
    overview, load = watched["overview"].tab, watched["load"].tab
    until(lambda: number_in(figures(load).get("chart | Node 3, memory", "")))

    farm.nodes[2].kill()
    overview.sees("down for")
    watched["cluster"].tab.sees("Restart the node with its data directory")
    since = time.time()
    assert not [zero for page in watched.values() for zero in page.false_zeros(since)]

    farm.nodes[1].kill()
    overview.sees("Clients and messages wait for a majority")
    since = time.time()
    assert not [zero for page in watched.values() for zero in page.false_zeros(since)]
    until(lambda: figures(overview), lambda found: all(number_in(text) is None for text in found.values()))
    until(lambda: figures(load), lambda found: found["chart | Node 3, CPU"] == "no data" != found["chart | Node 1, CPU"])
    watched["integration"].tab.sees("The lag is not known.")
    watched["clients"].tab.sees(re.compile(r"Not up to date. Data on this page is from \d\d:\d\d:\d\d"))
    expect(watched["clients"].tab.page.locator("tbody .dot.good")).to_have_count(0)
