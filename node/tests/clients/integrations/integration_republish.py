"""Integrations of the kind `republish`. The tests share one node, each with topics of its own."""

import base64
import json
import signal
import urllib.parse

import pytest
from access_api import put
from broker import all_items, call, until
from integration_api import TIME_LIMIT, Integration, publish_all, running, running_cluster
from integration_failover import runner_and_other

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
PASSED = "holdfast-republished-by"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    config = 'allow_anonymous = true\nmqtt.payload_bytes_max = "8KiB"\n'
    with running(tmp_path_factory.mktemp("republish"), config) as broker:
        yield broker


def save(node, name, source, topic, publish=None, **more):
    return Integration(node, name).put(kind="republish", topics=[source], publish={"topic": topic, **(publish or {})}, **more)


def send(node, topic, payload, **more):
    text = payload if isinstance(payload, str) else json.dumps(payload)
    assert call(node, "POST", "publish", {"topic": topic, "payload": text, **more})[0] == 204


def logged(node, topics):
    return all_items(node, "messages?" + urllib.parse.urlencode({"filter": topics, "limit": 1000}))


def outputs(node, topics):
    """The payloads in the log, by topic."""
    found = {}
    for item in logged(node, topics):
        found.setdefault(item["topic"], []).append(base64.b64decode(item["payload"]).decode())
    return found


def details(node, topics):
    return [call(node, "GET", f"messages/{item['partition']}/{item['offset']}")[1] for item in logged(node, topics)]


def user_properties(message, name):
    return [one["value"] for one in message["properties"]["user_properties"] if one["name"] == name]


def handled(rule, **counts):
    return rule.wait(lambda status: counts.items() <= status["messages"].items())


def trace(node, name, topic):
    path = f"clients/%24integration%2F{name}/trace?topic={topic}"
    return until(lambda: call(node, "GET", path)[1]["steps"][-1], lambda step: step["step"] == "republished")["detail"]


def test_a_new_rule_applies_to_the_past_and_only_a_seek_repeats_it(node):
    send(node, "sensors/attic", {"temperature": 21.5})
    publish = {"value": "payload.temperature", "retain": True}
    settings = (node, "celsius", "sensors/+", "house/${topic.2}/celsius", publish)
    rule = save(*settings, when="has(payload.temperature)", start="-7d")
    send(node, "sensors/door", {"open": True})
    handled(rule, delivered=1, skipped=1)
    assert [message["retain"] for message in logged(node, "house/#")] == [True]
    previews = [(one["destination"], one["body"]) for one in rule.post("preview")["requests"]]
    assert previews == [("house/attic/celsius (QoS 1, retained)", "21.5")]
    assert "republishes it as 1 message" in trace(node, "celsius", "sensors/attic")
    assert "does not meet `when`" in trace(node, "celsius", "sensors/door")
    save(*settings, when="payload.temperature > 0", start="-7d")
    send(node, "sensors/attic", {"temperature": 22})
    handled(rule, delivered=2)
    assert outputs(node, "house/#") == {"house/attic/celsius": ["21.5", "22"]}
    rule.post("seek", to="earliest")
    handled(rule, delivered=4)
    assert outputs(node, "house/#") == {"house/attic/celsius": ["21.5", "22"] * 2}
    until(lambda: 'holdfast_integration_outputs_total{integration="celsius"} 4' in str(node.get("/metrics")))
    until(lambda: '"house"' in json.dumps(call(node, "GET", "topics")[1]))


def test_a_deletion_is_copied_but_gives_no_computed_value(node):
    copy = save(node, "lamp-copy", "lamp", "lamps/copy", {"retain": True})
    wrap = save(node, "lamp-wrap", "lamp", "lamps/wrap", {"retain": True, "value": "{'raw': payload}"})
    for payload in ("21", ""):
        send(node, "lamp", payload, retain=True)
    handled(copy, delivered=2)
    handled(wrap, delivered=1, skipped=1)
    assert outputs(node, "lamps/+") == {"lamps/copy": ["21", ""], "lamps/wrap": ['{"raw":21}']}


def test_a_list_gives_all_its_outputs_or_one_dead_letter(node):
    value = "{'site': payload.site, 'at': index, 'half': 1.0 / item.n}"
    rule = save(node, "lists", "lists", "items/${item.id}", {"value": value}, each="${payload.all}")
    good = {"id": "a", "n": 2}
    bad = [([good, {"id": level, "n": 1}], "cannot be a topic level") for level in ("a/b", "+", "#", "\0")]
    bad += [
        ([good, {"id": "\n", "n": 1}], "control character"),
        ([good, {"id": "x" * 5000, "n": 1}], "too long"),
        ([good, {"id": "b", "n": 0}], "infinity"),
        ([good, {"id": "b"}], "lacks a field"),
        ([good, {"n": 1}], "no value for ${item.id}"),
        ([good] * 1001, "more than 1000 elements"),
        (7, "no list"),
    ]
    for elements in [*(elements for elements, _ in bad), [], [good, {"id": 7, "n": 1}]]:
        send(node, "lists", {"site": "north", "all": elements})
    send(node, "lists", "", retain=True)
    handled(rule, delivered=1, skipped=2, dead_letter=len(bad))
    assert outputs(node, "items/#") == {
        "items/a": ['{"at":0,"half":0.5,"site":"north"}'],
        "items/7": ['{"at":1,"half":1,"site":"north"}'],
    }
    for letter, (_, cause) in zip(details(node, "$dead_letter/lists"), bad, strict=True):
        assert cause in user_properties(letter, "error")[0]


def test_the_role_limits_outputs_and_a_retry_publishes_what_it_had_refused(node):
    def allow(topic):
        put(node, "roles/router", {"rules": [{"allow": "subscribe", "topic": "route"}, {"allow": "publish", "topic": topic}]})

    allow("open/routed")
    rule = save(node, "route", "route", "${payload}/routed", role="router")
    for level in ("closed", "$SYS", "open"):
        send(node, "route", level)
    handled(rule, delivered=1, dead_letter=2)
    assert outputs(node, "+/routed") == {"open/routed": ["open"]}
    allow("+/routed")
    rule.post("dead_letters/retry")
    assert "belongs to the broker" in str(handled(rule, delivered=2, dead_letter=3)["errors"])
    assert outputs(node, "+/routed") == {"open/routed": ["open"], "closed/routed": ["closed"]}


def test_a_rule_that_stops_at_an_oversized_output_goes_on_after_a_skip(node):
    rule = save(node, "double", "single", "double", {"value": "payload + payload"}, dead_letter="stop")
    for payload in ("a", "b" * 5000, "c"):
        send(node, "single", payload)
    assert "mqtt.payload_bytes_max" in rule.wait_state("misconfigured")["reason"]
    assert outputs(node, "double") == {"double": ["aa"]}
    position = {name: logged(node, "single")[1][name] for name in ("partition", "offset")}
    rule.wait(lambda status: status["oldest"] == position)
    rule.post("skip", **position)
    handled(rule, delivered=2)
    assert outputs(node, "double") == {"double": ["aa", "cc"]}


def test_topic_rules_check_and_complete_outputs(node):
    rule = save(node, "speeds", "wishes", "speed", each="${payload}")
    limit = {"filter": "speed", "require": "payload <= 100", "expiry": "1h", "add": ["client_id"]}
    assert call(node, "PUT", "access/topic_rules/limit", limit)[0] == 204
    send(node, "wishes", [50])
    send(node, "wishes", [60, 101])
    handled(rule, delivered=1, dead_letter=1)
    [output] = details(node, "speed")
    assert output["expires"]
    assert user_properties(output, "holdfast-client-id") == ["$integration/speeds"]
    assert "topic rule limit refuses" in trace(node, "speeds", "wishes")
    until(lambda: call(node, "GET", "access/refusals?contains=speeds")[1]["items"])
    assert call(node, "DELETE", "access/topic_rules/limit")[0] == 204


def test_outputs_wait_while_the_disk_is_full(tmp_path):
    with running(tmp_path) as node:
        rule = save(node, "copy", "a", "b")
        rule.post("pause")
        send(node, "a", "1")
        node.config = 'storage.reserve_bytes = "1000TiB"\n'
        node.restart()
        until(lambda: call(node, "POST", "publish", {"topic": "probe"})[0] == 507)
        rule.post("resume")
        assert "disk is full" in rule.wait_state("retrying")["reason"]
        node.config = ""
        node.restart()
        handled(rule, delivered=1)
        assert outputs(node, "b") == {"b": ["1"]}


def assert_a_ring_ends(node):
    there = save(node, "there", "ring/a", "ring/b")
    save(node, "back", "ring/b", "ring/a", {"value": "client_id"})
    forged = [{"name": PASSED, "value": "there"}, {"name": "unit", "value": "C"}]
    send(node, "ring/a", "first", user_properties=forged, content_type="text/plain", expiry_seconds=600)
    assert "ring" in handled(there, delivered=1, skipped=1)["errors"][0]["error"]
    assert outputs(node, "ring/+") == {"ring/a": ["first", "$integration/there"], "ring/b": ["first"]}
    last = details(node, "ring/a")[1]
    assert user_properties(last, PASSED) == ["there", "back"]
    assert user_properties(last, "unit") == ["C"]
    assert [message["properties"]["content_type"] for message in (*details(node, "ring/b"), last)] == ["text/plain", None]
    assert last["expires"]


def test_a_ring_ends_and_a_publisher_cannot_claim_to_have_passed_a_rule(node):
    assert_a_ring_ends(node)


def test_a_dead_letter_does_not_vouch_for_a_name_that_its_publisher_wrote(node):
    save(node, "strict", "strict/in", "strict/out", {"value": "payload.missing"})
    save(node, "rescue", "$dead_letter/strict", "strict/rescued")
    send(node, "strict/in", "{}", user_properties=[{"name": PASSED, "value": "rescue"}])
    until(lambda: outputs(node, "strict/rescued") == {"strict/rescued": ["{}"]})


def test_a_chain_ends_after_eight_rules(node):
    rules = [save(node, f"chain-{n}", f"chain/{n}", f"chain/{n + 1}") for n in range(9)]
    send(node, "chain/0", "x")
    handled(rules[8], dead_letter=1)
    assert outputs(node, "chain/+") == {f"chain/{n}": ["x"] for n in range(9)}


@pytest.mark.parametrize(
    ("settings", "cause"),
    [
        ({"publish": {"topic": "in/${payload.to}"}}, "feed itself"),
        ({"publish": {"topic": "${payload.to}"}}, "limit it with a `role`"),
        ({"publish": {"topic": "out/#"}}, "without wildcards"),
        ({"publish": {"topic": "$events/x"}}, "belongs to the broker"),
        ({"publish": {"topic": "$delayed/5/in/x"}}, "belongs to the broker"),
        ({"publish": {"topic": "out/${secret:key}"}}, "secret"),
        ({"publish": {"topic": "out", "value": "item"}}, "no variable `item`"),
        ({"publish": {"topic": "out", "value": "${payload.c}"}}, "this is CEL"),
        ({"publish": {"topic": "out", "qos": 3}}, "publish.qos"),
        ({"publish": {"topic": "out"}, "retained": True}, "use `start`"),
        ({"publish": {"topic": "out"}, "order_by": "client"}, "no such field"),
        ({}, "missing field `publish`"),
    ],
)
def test_a_mistake_is_refused_with_its_cause(node, settings, cause):
    status, problem = call(node, "PUT", "integrations/bad", {"kind": "republish", "topics": ["in/+"], **settings})
    assert status == 400
    assert cause in problem["detail"]


def test_each_output_is_in_the_log_once_and_in_order_after_a_kill_and_a_freeze(tmp_path, monkeypatch):
    monkeypatch.setenv("HOLDFAST_IGNORE_LOCAL_REPLICAS", "1")
    part = 400
    with running_cluster(tmp_path) as nodes:
        until(lambda: call(nodes[1], "GET", "cluster")[1]["feature_level"] >= 15)
        assert_a_ring_ends(nodes[1])
        save(nodes[1], "out", "t/+", "u/${topic.2}/${index}", each="${payload}", window=50)
        for turn, is_killed in enumerate((True, False)):
            before, runner, rule = runner_and_other(nodes)
            publish_all(rule.node, ((f"t/{n % 4}", b"[%d,%d]" % (n, n)) for n in range(turn * part, (turn + 1) * part)))
            # The first outputs are stored, and the cursor lags behind them.
            until(lambda: len(logged(nodes[1], "u/0/0")), (turn * part // 4).__lt__)
            if is_killed:
                runner.kill()
                runner.start()
                continue
            runner.process.send_signal(signal.SIGSTOP)
            try:
                rule.wait(lambda status, old=before["epoch"]: (status["epoch"] or 0) > old)
            finally:
                runner.process.send_signal(signal.SIGCONT)
        rule.wait(lambda status: status["state"] == "running" and not status["lag"]["messages"])
        expected = {f"u/{t}/{index}": [str(n) for n in range(t, 2 * part, 4)] for t in range(4) for index in range(2)}
        assert outputs(rule.node, "u/#") == expected
