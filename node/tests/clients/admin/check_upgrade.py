"""`holdfast check-upgrade` with the responses of 0.6.0. packaging/upgrade asks that release itself."""

import json
import types

import pytest
from broker import call, until
from export_and_apply import run
from http_target import Answer, HttpTarget

pytestmark = pytest.mark.usefixtures("holdfast_only")
DROPPED = [{"provider": "roles", "result": "dropped", "reason": "it may not publish to a\x1b[2J: no rule allows it"}]


def settings(**values):
    items = [{"key": key.replace("__", "."), "values": [{"node": 1, "value": value, "source": "file" if value else "default"}]}
             for key, value in ({"listeners__http": "127.0.0.1:8083", "access__refused_3x": None} | values).items()]
    return {"nodes": [1], "missing_nodes": [], "items": items}


def check(**changes):
    """Runs the command against a single node of 0.6.0 whose lists are empty, but for these paths."""
    responses = {"cluster": {"feature_level": 17, "nodes": [{"id": 1}]}, "settings": settings(), "anonymous": 404} | changes

    def respond(request):
        found = responses.get(request.path.split("?")[0].rpartition("/")[2], [])
        if isinstance(found, int):
            return Answer(found)
        return Answer(200, json.dumps({"items": found, "next_cursor": None} if isinstance(found, list) else found).encode())

    with HttpTarget(respond) as node:
        result = run(types.SimpleNamespace(http=node.url), "check-upgrade")
        assert {request.method for request in node.requests} == {"GET"}
        return result


def test_a_cluster_without_findings_passes_and_is_told_what_was_not_checked():
    code, text = check()
    assert code == 0 and text.startswith("Found nothing") and "Not checked" in text and "holdfast-from" in text, text


@pytest.mark.parametrize(("changes", "effect", "cure"), [
    ({"cluster": {"feature_level": 17, "nodes": [{}, {}]}}, "no link key", "stop all nodes"),
    ({"cluster": {"feature_level": 16, "nodes": [{}]}, "settings": 404}, "feature level 16", "stop all nodes"),
    ({"settings": settings() | {"missing_nodes": [3]}}, "are not checked: 3", "start them"),
    ({"settings": settings(mqtt__drop_outdated_wills="true")}, "not start with `mqtt.drop_outdated_wills`", "remove that line"),
    ({"settings": settings(allow_anonymous="false")}, "no administrator", "admin add"),
    ({"settings": settings(listener__outside__password_file="users"), "admins": [{"name": "eve"}]},
     "will refuse clients without a user name", "allow_anonymous = true"),
    ({"settings": settings(listeners__http="0.0.0.0:8083"),
      "tokens": [{"name": "night", "role": "admin"}, {"name": "prometheus", "role": "metrics"}]},
     "machines: night\n", "http.tls"),
    ({"settings": settings(oidc__issuer="https://a", oidc__groups_claim="email")}, "`email_verified`", "groups_claim"),
    ({"settings": settings(oidc__issuer="https://a", oidc__groups_claim="work_email")}, "`work_email_verified`", "groups_claim"),
    ({"settings": settings(oidc__operator_groups="a,b", oidc__payloads_groups="a")}, "topics: the group b\n", "`payloads`"),
    ({"providers": [{"name": "app", "jwt": {"user_claim": "email", "claims": {"aud": "a"}}}], "admins": [{"name": "eve"}]},
     "without `email_verified`", "jwt.require"),
    ({"integrations": [{"name": "rows"}], "rows": {"url": "postgres://a@db.example/b"}}, "rows will need", "sslmode"),
    ({"refusals": [{"client_id": name, "reasons": DROPPED} for name in ("old", "new")], "old": 404, "new": {"protocol": "5.0"}},
     "Client old will be disconnected", "refused_3x"),
    ({"settings": settings(mqtt__queue_qos0_subscriptions=None),
      "clients": [{"client_id": name, "session_expiry_seconds": seconds}
                  for name, seconds in (("clean", 0), ("member", 60), ("meter", 60), ("relay", None))],
      "subscriptions": [{"client_id": "clean", "qos": 0}, {"client_id": "member", "qos": 0, "share": "crew"},
                        {"client_id": "meter", "qos": 1}, {"client_id": "relay", "qos": 0}]},
     "offline: relay\n", "queue_qos0_subscriptions = true"),
])
def test_each_finding_comes_alone_with_its_cure(changes, effect, cure):
    code, text = check(**changes)
    assert code == 1 and text.count("Cure: ") == 1 and "\x1b" not in text, text
    assert effect in text and cure in text.split("Cure: ")[1].splitlines()[0], text


def test_a_check_that_is_refused_does_not_pass():
    code, text = check(providers=403)
    assert code == 1 and "403" in text and "Found nothing" not in text, text


def test_an_upgraded_cluster_needs_no_check(own):
    until(lambda: call(own, "GET", "cluster")[1]["feature_level"] >= 18)
    assert run(own, "check-upgrade") == (0, "The cluster is already upgraded.\n")
