"""Devices whose user name is a credential that changes with each login, such as `car|1700000000`."""

import itertools
import json

import pytest
import raw as mqtt
from access_api import EVERYTHING, attempt, enter, put, refusal, store
from broker import call, holdfast
from http_target import Answer, HttpTarget
from ordered_traffic import running_nodes

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
NOT_AUTHORIZED = 0x87
times = itertools.count(1_700_000_000, 60)


@pytest.fixture(scope="module", params=[1, 3])
def nodes(request, tmp_path_factory, shared):
    if shared.is_mosquitto:
        pytest.skip("mosquitto has no providers")
    with running_nodes(tmp_path_factory.mktemp("signed"), request.param) as started:
        put(started[0], "roles/all", {"rules": EVERYTHING})
        put(started[0], "roles/own", {"rules": [{"allow": "both", "topic": "${user}/#"}]})
        yield started


def signed(user):
    return f"{user}|{next(times)}", "signature"


def accept(_request):
    return Answer(body=b'{"result": "success"}')


def accept_and_name(request):
    return Answer(body=json.dumps({"result": "success", "user": request.json()["user"].partition("|")[0]}).encode())


def leave_with_a_command(nodes, car):
    """Ends the first connection of a car, and publishes a command for its session."""
    client = enter(nodes[0], car, signed(car), durable=True).subscribe(f"{car}/command", 1)
    client.send(b"\xe0\0").end()
    assert store(enter(nodes[0], "", signed(car)), f"{car}/command", b"honk") == 0


def test_a_session_and_its_permissions_belong_to_the_user_that_the_response_names(nodes, name):
    with HttpTarget(accept_and_name) as service:
        put(nodes[0], "providers/fleet", {"roles": ["own"], "http": {"url": service.url}})
        leave_with_a_command(nodes, name)
        assert attempt(nodes[-1], name, signed("thief"), durable=True)[1] == NOT_AUTHORIZED
        returned = enter(nodes[-1], name, signed(name), durable=True)
        assert returned.message().payload == b"honk"
        assert store(returned, "thief/command") == NOT_AUTHORIZED


def test_the_refusal_names_both_cures_and_the_identity_gives_a_device_its_older_session(nodes, name):
    with HttpTarget(accept) as service:
        provider = {"roles": ["all"], "http": {"url": service.url}}
        put(nodes[0], "providers/fleet", provider)
        leave_with_a_command(nodes, name)
        assert attempt(nodes[-1], name, signed(name), durable=True)[1] == NOT_AUTHORIZED
        assert '"identity": "client_id"' in str(refusal(nodes[-1], "name the `user` in its response"))
        put(nodes[0], "providers/fleet", provider | {"identity": "client_id"})
        # The second connection takes the session over from the first one.
        clients = [enter(node, name, signed(name), durable=True) for node in (nodes[-1], nodes[0])]
        assert clients[1].message().payload == b"honk"


def test_a_device_that_is_identified_by_its_client_id_has_a_will_and_not_the_topics_of_the_user_that_it_claims(nodes, name):
    with HttpTarget(accept) as service:
        put(nodes[0], "roles/device", {"rules": [{"allow": "both", "topic": topic} for topic in ("state/+", "${user}/#")]})
        put(nodes[0], "providers/fleet", {"roles": ["device"], "identity": "client_id", "http": {"url": service.url}})
        watcher = enter(nodes[0], f"{name}-watcher", signed("watcher")).subscribe(f"state/{name}")
        car = enter(nodes[-1], name, ("ann", "signature"), will=mqtt.Will(f"state/{name}", b"gone"))
        assert [store(car, f"{user}/command") for user in ("ann", name)] == [NOT_AUTHORIZED, 0]
        car.close()
        assert watcher.message().payload == b"gone"


def test_the_identity_gives_nobody_the_session_of_another_provider(nodes, name):
    with HttpTarget(accept_and_name) as service:
        provider = {"roles": ["all"], "identity": "client_id", "http": {"url": service.url}}
        put(nodes[0], "providers/fleet", provider | {"position": 1})
        leave_with_a_command(nodes, name)
        put(nodes[0], "providers/other", provider)
        try:
            assert attempt(nodes[-1], name, signed(name), durable=True)[1] == NOT_AUTHORIZED
        finally:
            put(nodes[0], "providers/other", provider | {"enabled": False})


def test_only_a_service_has_an_identity_and_exports_keep_it(nodes):
    status, problem = call(nodes[0], "PUT", "access/providers/fleet", {"identity": "client_id", "basic": {}})
    assert status == 400 and "only to `http`" in problem["detail"]
    with HttpTarget(accept) as service:
        put(nodes[0], "providers/fleet", {"identity": "client_id", "http": {"url": service.url}})
    assert 'identity = "client_id"' in holdfast("export", "--http", nodes[0].http)
