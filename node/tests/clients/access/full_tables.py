"""A full table names its limit, and expired tokens make room for new ones."""

import concurrent.futures

import pytest
from access_api import EVERYTHING, administer, bearer, put
from broker import call, until
from integration_api import running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


def test_expired_tokens_make_room_unless_a_delayed_message_may_need_them(tmp_path):
    # A node takes 20 changes a second, so three fill the table sooner.
    with running_cluster(tmp_path, lambda _: "[mqtt]\ndelayed_publish = true\n") as started:
        nodes = list(started.values())
        node = nodes[0]
        put(node, "roles/pumps", {"rules": EVERYTHING})
        key = administer(node)
        admin = bearer(call(node, "POST", "tokens", {"name": "admin", "role": "admin"}, key)[1]["token"])

        def create(at=node, **fields):
            return call(at, "POST", "tokens", {"name": "script", "role": "operator", **fields}, admin)

        def has_expired(token):
            return call(node, "POST", "publish", {"topic": "t", "payload": ""}, bearer(token["token"]))[0] == 401

        plain, for_topics = create(expires_in=1)[1], create(expires_in=10, topic_roles=["pumps"])[1]
        delayed = {"topic": "$delayed/3600/t", "payload": "off"}
        assert call(node, "POST", "publish", delayed, bearer(for_topics["token"]))[0] < 300
        with concurrent.futures.ThreadPoolExecutor(9) as pool:
            assert set(pool.map(lambda number: create(nodes[number % 3])[0], range(997))) == {201}
        until(lambda: has_expired(plain) and has_expired(for_topics))

        assert create()[0] == 201
        assert [call(node, "GET", f"tokens/{one['id']}", headers=admin)[0] for one in (plain, for_topics)] == [404, 200]
        status, problem = create()
        assert (status, problem["code"]) == (409, "full")
        assert problem["detail"] == "a cluster stores at most 1000 API tokens; remove some first"

        [waiting] = call(node, "GET", "delayed", headers=admin)[1]["items"]
        assert call(node, "POST", "delayed/cancel", {"ids": [waiting["id"]]}, admin)[0] < 300
        assert create()[0] == 201
