"""`holdfast check-upgrade` with the responses of earlier releases. packaging/upgrade asks a real one."""

import json
import types

import pytest
from broker import call, until
from export_and_apply import run
from http_target import Answer, HttpTarget

pytestmark = pytest.mark.usefixtures("holdfast_only")


def check(cluster, *arguments, status=200, lists=None):
    def answer(request):
        path = request.path.removeprefix("/api/v1/").partition("?")[0]
        found = cluster if path == "cluster" else (lists or {}).get(path, [])
        return Answer(status, json.dumps({"items": found, "next_cursor": None} if isinstance(found, list) else found).encode())

    with HttpTarget(answer) as node:
        result = run(types.SimpleNamespace(http=node.url), "check-upgrade", *arguments)
        assert {request.method for request in node.requests} == {"GET"}
        return result


def test_a_cluster_of_the_release_before_needs_no_step():
    code, text = check({"feature_level": 18})
    assert code == 0 and text.startswith("Nothing has to be done"), text
    code, text = check({"feature_level": 18}, "--json")
    assert (code, json.loads(text)["items"]) == (0, [])


@pytest.mark.parametrize(("setting", "concerned"), [("auto", ["pump", "inward", "plain"]), ("close", ["inward", "plain"])])
def test_those_whose_messages_will_become_dead_letters_are_listed(setting, concerned):
    code, text = check({"feature_level": 18}, "--json", lists={
        "settings": [{"key": "access.refused_3x", "values": [{"node": 1, "value": setting}]}],
        "access/refusals": [{"client_id": "pump", "reasons": [{"reason": 'set access.refused_3x = "acknowledge"'}]},
                            {"client_id": "guesser", "reasons": [{"reason": "the password is wrong"}]}],
        "integrations": [{"name": "inward", "kind": "mqtt"}, {"name": "outward", "kind": "mqtt"}],
        "integrations/inward": {"in": [{"filter": "#"}]},
        "integrations/outward": {"out": [{"filter": "#"}]},
        "shared_subscriptions": [{"share": "plain"}, {"share": "crew"}, {"share": "t:ann:crew", "plain_share": "crew"}],
        "shared_policies": [{"name": "crew"}],
    })
    assert (code, [item["effect"].rpartition(": ")[2] for item in json.loads(text)["items"]]) == (1, concerned)


@pytest.mark.parametrize(("cluster", "level"), [({"feature_level": 17}, 17), ({}, 1)])
def test_an_older_cluster_is_told_to_stop_all_nodes(cluster, level):
    code, text = check(cluster)
    assert code == 1 and f"feature level {level}, and a rolling upgrade needs level 18" in text, text
    assert "Cure: stop all nodes" in text and "Not checked" in text and "Nothing" not in text, text
    code, text = check(cluster, "--json")
    assert (code, [sorted(item) for item in json.loads(text)["items"]]) == (1, [["cure", "effect"]])


def test_a_check_that_is_refused_does_not_pass():
    code, text = check({}, status=403)
    assert code == 1 and "403" in text and "Nothing" not in text, text


def test_an_upgraded_cluster_needs_no_check(own):
    until(lambda: call(own, "GET", "cluster")[1]["feature_level"] > 18)
    assert run(own, "check-upgrade") == (0, "The cluster is already upgraded.\n")
