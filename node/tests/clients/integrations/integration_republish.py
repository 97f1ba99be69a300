"""Integrations of the kind `republish`. The tests share one node, each with topics of its own."""

import base64
import json
import urllib.parse

import pytest
from broker import all_items, call, until
from integration_api import TIME_LIMIT, Integration, publish_all, running

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
PASSED = "holdfast-republished-by"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("republish")) as broker:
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


def handled(rule, **counts):
    return rule.wait(lambda status: counts.items() <= status["messages"].items())


def test_a_dead_letter_does_not_vouch_for_a_name_that_its_publisher_wrote(node):
    save(node, "strict", "strict/in", "strict/out", {"value": "payload.missing"})
    save(node, "rescue", "$dead_letter/strict", "strict/rescued")
    send(node, "strict/in", "{}", user_properties=[{"name": PASSED, "value": "rescue"}])
    until(lambda: outputs(node, "strict/rescued") == {"strict/rescued": ["{}"]})


def test_the_outputs_of_a_rule_are_counted_in_the_metrics(node):
    rule = save(node, "split", "lists", "items/${index}", each="${payload}")
    publish_all(node, [("lists", b"[7, 8]")])
    handled(rule, delivered=1)
    assert outputs(node, "items/+") == {"items/0": ["7"], "items/1": ["8"]}
    until(lambda: 'holdfast_integration_outputs_total{integration="split"} 2' in str(node.get("/metrics")))
