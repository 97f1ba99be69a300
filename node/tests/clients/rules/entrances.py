"""Every way into the log against the checks of a new message, on one node."""

import collections
import socket

import pytest
import raw as mqtt
from access_api import add_user, administer, attempt, bearer, enter, metric, put
from bridge_target import Accepted
from broker import WAIT_SECONDS, call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import TIME_LIMIT, Integration, running

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
CONFIG = "partitions = 2\nmqtt = {payload_bytes_max = 64, topic_levels_max = 5, delayed_publish = true}\n"
ROLE = {"rules": [], "first_match": [
    {"deny": ["publish"], "topic": "+/in/secret"},
    {"deny": ["publish"], "topic": "+/in/unretained", "retain": True},
    {"deny": ["publish"], "topic": "+/in/qos0", "qos": [1, 2]},
    {"allow": ["publish", "read"], "topic": "#"},
]}
# Each is published at QoS 1, and with RETAIN where the entrance has that flag.
CASES = {"good": "2", "secret": "2", "unretained": "2", "qos0": "2", "ruled": "1", "a/b/c/d": "2", "large": "2" * 65}
Site = collections.namedtuple("Site", "node login")


def start(node):
    login = add_user(node, "strict", **ROLE)
    put(node, "topic_rules/ruled", {"filter": "+/in/ruled", "require": "payload > 1"})
    return Site(node, login)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running(tmp_path_factory.mktemp("entrances"), CONFIG) as node:
        yield start(node)


def assert_stored(node, entrance, expected, headers=None):
    def stored():
        page = call(node, "GET", f"messages?filter={entrance}/%23", headers=headers)[1]
        return {message["topic"].removeprefix(f"{entrance}/in/") for message in page["items"]}

    assert until(stored, lambda found: found >= expected) == expected


def publish_sources(node):
    for case, payload in CASES.items():
        assert call(node, "POST", "publish", {"topic": f"in/{case}", "payload": payload})[0] == 204


def publish_as_client(site, prefix):
    for case, payload in CASES.items():
        client = enter(site.node, "", site.login)
        client.send(mqtt.publish(f"{prefix}/in/{case}", payload.encode(), 1, 1, version=5, retain=True)).receive()


def test_a_client(site):
    publish_as_client(site, "client")
    assert_stored(site.node, "client", {"good"})


def test_a_delayed_message(site):
    publish_as_client(site, "$delayed/1/delayed")
    until(lambda: not call(site.node, "GET", "delayed")[1]["items"])
    assert_stored(site.node, "delayed", {"good"})


def test_a_will(site):
    # One session group publishes its wills in order, so the good one comes last.
    for case, payload in reversed(CASES.items()):
        client, reason = attempt(site.node, "dying", site.login, will=mqtt.Will(f"will/in/{case}", payload, 1, True))
        if reason == 0:
            client.send(b"\xe0\1\4").expect_closed()
    assert_stored(site.node, "will", {"good"})


def test_a_will_whose_retain_flag_is_denied_when_it_is_due(site):
    login = add_user(site.node, "late")
    client = enter(site.node, "late", login, will=mqtt.Will("late/in/unretained", b"2", 1, True))
    put(site.node, "roles/late", ROLE)
    client.send(b"\xe0\1\4").expect_closed()
    enter(site.node, "late", login, will=mqtt.Will("late/in/good", b"2", 1, True)).send(b"\xe0\1\4").expect_closed()
    assert_stored(site.node, "late", {"good"})


def test_republish(site):
    out = Integration(site.node, "republish")
    out.put(kind="republish", topics=["in/#"], role="strict", publish={"topic": "republish/${topic}", "retain": True})
    publish_sources(site.node)
    out.wait_counts(delivered=1, dead_letter=len(CASES) - 1)
    assert_stored(site.node, "republish", {"good"})
    out.call("DELETE")


def test_a_reply_is_refused_counted_and_shown(site):
    dropped = 'holdfast_messages_dropped_total{reason="not_authorized"}'
    before = metric(site.node, dropped)
    with HttpTarget(lambda request: Answer(body=request.body)) as target:
        out = Integration(site.node, "reply")
        out.to_http(target, topics=["in/#"], role="strict", format="raw", reply={"topic": "reply/${topic}", "qos": 1})
        publish_sources(site.node)
        errors = out.wait_counts(delivered=len(CASES))["errors"]
        out.call("DELETE")
    assert_stored(site.node, "reply", {"good", "unretained", "large"})
    assert [error["count"] for error in errors if "QoS" in error["error"]] == [2]
    until(lambda: metric(site.node, dropped) == before + 2)
    refusals = call(site.node, "GET", "access/refusals")[1]["items"]
    assert [row["client_id"] for row in refusals if "reply/in/" in str(row)][0] == "$integration/reply"


def test_a_bridge(site):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_SECONDS)
        server = f"mqtt://127.0.0.1:{listener.getsockname()[1]}"
        out = Integration(site.node, "bridge")
        out.put(kind="mqtt", server=server, client_id="site", role="strict", **{"in": [{"filter": "bridge/#"}]})
        target = Accepted(listener)
        target.answer(mqtt.SUBSCRIBE, 1)
        for case, payload in CASES.items():
            target.publish(f"bridge/in/{case}", payload.encode(), retain=True)
        errors = out.wait(lambda status: status["messages"]["skipped"] == len(CASES) - 1)["errors"]
        out.call("DELETE")
    assert all(cause in str(errors) for cause in ("RETAIN", "payload_bytes_max", "topic rule ruled"))
    assert_stored(site.node, "bridge", {"good"})


def test_the_test_commands_agree(site):
    def verdict(*words):
        return holdfast(*words, "--http", site.node.http).splitlines()[0]

    def access(case, *flags):
        return verdict("access", "test", "--user", "strict", "--publish", f"test/in/{case}", *flags)

    allowed = [case for case in CASES if access(case, "--qos", "1", "--retain").startswith("allowed")]
    assert allowed == ["good", "ruled", "large"]
    assert access("qos0").startswith("allowed") and '"retain":true' in access("unretained", "--retain")
    assert "topic_levels_max" in access("a/b/c/d")
    assert "belongs to the broker" in verdict("access", "test", "--user", "strict", "--publish", "$SYS/a")
    assert verdict("access", "test", "--user", "strict", "--publish", "$delayed/soon/a").startswith("refused")
    accepted = [
        case for case, payload in CASES.items()
        if verdict("topic-rule", "test", f"test/in/{case}", payload, "--user", "strict") == "accepted"
    ]
    assert accepted == ["good", "secret", "unretained", "qos0"]


def test_the_api_and_its_requests(tmp_path):
    with running(tmp_path, CONFIG) as node:
        start(node)
        admin = administer(node)
        body = {"name": "erp", "role": "operator", "payloads": True, "topic_roles": ["strict"]}
        token = bearer(call(node, "POST", "tokens", body, admin)[1]["token"])

        def status(route, topic, **fields):
            return call(node, "POST", route, {"topic": topic, **fields}, token)[0]

        statuses = {case: status("publish", f"api/in/{case}", payload=text, retain=True) for case, text in CASES.items()}
        forbidden = dict.fromkeys(["secret", "unretained", "qos0"], 403)
        assert statuses == {"good": 204, "ruled": 400, "a/b/c/d": 400, "large": 204} | forbidden
        assert status("publish", "api/in/unretained", retain=True) == 403, "a deletion"
        assert status("publish", "$delayed/1/api/in/unretained", payload="2", retain=True) == 403
        assert [status("request", f"api/in/{case}", payload="1") for case in ("secret", "qos0", "ruled")] == [403, 403, 400]
        assert call(node, "GET", "shared_dead_letters/crew", headers=token)[1]["detail"].endswith("$dead_letter_shared/crew/#")
        assert_stored(node, "api", {"good", "large"}, admin)
