"""A change that gives up messages or widens permissions as a side effect needs a yes, and then does what it has announced."""

import json
import signal

import pytest
from access_api import EVERYTHING, attempt, enter, put, store
from broker import call, until
from changes import ROLES, device, harm, planned, ready, run, sleep_with, users
from http_target import Answer, HttpTarget
from integration_api import publish_all, running, running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
DENYING = {"rules": [{"deny": "both", "topic": "secret/#"}]}
LIFTED = "gives those with the role guard the permission to publish to secret/# and the permission to receive secret/#"


@pytest.fixture
def node(tmp_path):
    with running(tmp_path) as node:
        yield ready(node)


def stored(node):
    return run(node, "export", "--users").out


def refused(node, *arguments, **options):
    """The harm of a command that does nothing without --yes."""
    before = stored(node)
    done = run(node, *arguments, **options)
    assert done.code == 1 and "--yes" in done.errors and not done.out and stored(node) == before, done
    return done.harm


def sessions(node):
    return sorted(one["client_id"] for one in call(node, "GET", "clients?state=disconnected")[1]["items"])


def test_a_removed_user_takes_its_sessions_with_it_on_every_node(tmp_path):
    with running_cluster(tmp_path) as nodes:
        first = ready(nodes[1])
        harm(first, "apply", document={"roles": ROLES, "users": users("erp", "ann", "bob", "idle", "kept")})
        for at, name in enumerate(["ann", "bob", "kept"]):
            sleep_with(nodes[1 + at], name, "to/#")
        sleep_with(first, "idle", "quiet")
        member = enter(nodes[2], "bob-2", ("bob", "any"), durable=True).subscribe("$share/crew/to/#", 1)
        member.close()
        until(lambda: len(sessions(first)) == 5)
        erp = device(first, "erp")
        assert {store(erp, "to/all") for _ in range(3)} == {0}

        assert harm(nodes[2], "user", "remove", "idle") == ["removes the user idle", "gives up 1 session"]
        assert refused(nodes[3], "user", "remove", "ann")[1:] == [
            "gives up 1 session", "gives up 3 waiting messages of that session"]
        assert sessions(first) == ["ann", "bob", "bob-2", "kept"]
        harm(nodes[3], "user", "remove", "ann", "--yes")
        assert sessions(first) == ["bob", "bob-2", "kept"]

        fleet = {"users": users("erp", "kept")}
        assert refused(nodes[2], "apply", "--prune", document=fleet)[1:] == [
            "gives up 2 sessions", "gives up 3 waiting messages of those sessions",
            "gives up 3 waiting messages of $share/crew/to/#"]
        harm(nodes[2], "apply", "--prune", "--yes", document=fleet)
        assert sessions(first) == ["kept"]
        until(lambda: not call(first, "GET", "shared_subscriptions")[1]["items"])
        assert device(first, "kept", durable=True).message().topic == "to/all"


def test_a_removed_provider_ends_the_sessions_of_its_clients_and_a_disabled_one_does_not(node):
    with HttpTarget(lambda _: Answer(200, b'{"result": "success"}', {"Content-Type": "application/json"})) as service:
        harm(node, "apply", document={"roles": ROLES, "users": users("ann")})
        provider = {"position": 100, "roles": ["all"], "http": {"url": service.url}}
        put(node, "providers/service", provider)
        for name in ("ann", "guest"):
            sleep_with(node, name, "to/#")
    assert store(enter(node, "sender", ("ann", "any")), "to/all") == 0
    harm(node, "provider", "set", "service", document=provider | {"enabled": False})
    assert sessions(node) == ["ann", "guest"]
    assert refused(node, "provider", "remove", "service") == ["gives up 1 session", "gives up 1 waiting message of that session"]
    harm(node, "provider", "remove", "service", "--yes")
    assert sessions(node) == ["ann"]


def test_removing_the_user_of_the_last_clean_member_of_a_share_needs_a_yes(node):
    harm(node, "apply", document={"roles": ROLES, "users": users("erp", "ann", "bob")})
    member = device(node, "ann").subscribe("$share/crew/jobs", 1)
    erp = device(node, "erp")
    assert {store(erp, "jobs") for _ in range(4)} == {0}
    assert len([member.message() for _ in range(4)]) == 4
    until(lambda: call(node, "GET", "shared_subscriptions")[1]["items"][0]["unacknowledged"] == 4)
    assert harm(node, "user", "remove", "bob") == ["removes the user bob"]
    assert refused(node, "user", "remove", "ann")[-1] == "gives up 4 waiting messages of $share/crew/jobs"


def test_blocking_and_disabling_need_no_yes_while_a_node_is_silent(tmp_path):
    with running_cluster(tmp_path) as nodes:
        first = ready(nodes[1])
        harm(first, "apply", document={"roles": ROLES, "users": users("ann")})
        leader = call(first, "GET", "cluster")[1]["meta_group"]["leader"]
        silent = nodes[next(number for number in nodes if number != leader)]
        silent.process.send_signal(signal.SIGSTOP)
        try:
            assert "are not counted" in harm(nodes[leader], "block", "add", "user", "eve")[0]
            until(lambda: call(nodes[leader], "GET", "access/users/ann")[0] == 200)
            harm(nodes[leader], "user", "disable", "ann")
        finally:
            silent.process.send_signal(signal.SIGCONT)
        assert attempt(nodes[leader], "ann", ("ann", "any"))[1] != 0


def test_a_lifted_deny_and_a_second_user_add_need_a_yes(node):
    roles = ROLES | {"guard": DENYING, "spare": {}}
    harm(node, "apply", document={"roles": roles, "users": users("ann", roles=["all", "guard"])})
    assert refused(node, "user", "add", "ann") == [
        "the user exists already, and loses the role all and the role guard",
        "takes from the user ann the permission to publish to # and the permission to receive #"]
    assert harm(node, "user", "add", "ann", "--role", "all", "--role", "guard") == []
    assert harm(node, "role", "remove", "spare") == []
    assert refused(node, "role", "remove", "guard") == [LIFTED]
    assert store(device(node, "ann"), "secret/a") == 0x87
    harm(node, "role", "remove", "guard", "--yes")
    assert store(device(node, "ann"), "secret/a") == 0
    harm(node, "user", "add", "ann", "--yes")
    assert call(node, "GET", "access/users/ann")[1]["roles"] == []


@pytest.mark.parametrize(("role", "lost"), [
    (DENYING, "its deny rules"),
    ({"first_match": [{"deny": ["publish"], "topic": "secret/#"}]}, "its deny rules"),
    ({"rules": EVERYTHING, "mount_point": "tenant/"}, "its mount point"),
])
def test_allow_needs_a_yes_to_replace_a_role_with_a_restriction(node, role, lost):
    put(node, "roles/guard", role)
    assert refused(node, "role", "set", "guard", "--allow", "#") == [f"the role exists already, and loses {lost}"]
    harm(node, "role", "set", "guard", "--allow", "#", "--yes")
    assert harm(node, "role", "set", "guard", "--allow", "#", "--replay") == []


def test_a_removal_that_lets_others_in_needs_a_yes(node):
    opened = "opens the cluster to clients that do not authenticate"
    tokens = {"jwt": {"secret_file": "key"}}
    put(node, "providers/tokens", tokens)
    assert opened in refused(node, "provider", "remove", "tokens")
    put(node, "users/stolen", {"disabled": True})
    assert refused(node, "user", "remove", "stolen")[-1] == "lets a provider or a password file admit the user stolen again"
    trusting = {"providers": {"tokens": {"jwt": tokens["jwt"] | {"roles_claim": True}}}}
    assert refused(node, "apply", document=trusting) == ["gives the provider tokens other roles or other clients"]


def test_apply_needs_a_yes_to_accept_tokens_without_a_required_claim(node):
    def provider(**required):
        return {"providers": {"tokens": {"jwt": {"secret_file": "key"} | required}}}

    issuer, group = {"claims": {"iss": "plant"}}, {"require": [{"claim": "groups", "any_of": ["devices"]}]}
    harm(node, "apply", document=provider())
    assert harm(node, "apply", "--safe", document=provider(**issuer, **group)) == []
    for kept in (issuer, group):
        assert refused(node, "apply", document=provider(**kept)) == ["gives the provider tokens other roles or other clients"]


def test_a_narrower_role_needs_a_yes_only_for_waiting_messages(node):
    harm(node, "apply", document={"roles": ROLES, "users": users("ann", "bob")})
    sleep_with(node, "bob", "plant/#")
    assert store(device(node, "ann"), "plant/1") == 0
    lost = refused(node, "role", "set", "all", "--allow", "office/#")[-1]
    assert lost == "may drop 1 waiting message of the restricted subscriptions"
    harm(node, "role", "set", "all", "--allow", "plant/#")


def test_wider_permissions_are_harm_for_apply_and_the_purpose_of_a_single_command(node):
    own = {"rules": [{"allow": "both", "topic": "plant/${user}/#"}]}
    roles = {"own": own, "guard": DENYING} | ROLES
    harm(node, "apply", "--safe", document={"roles": roles, "users": users("ann", roles=["own"], client_ids=["a"])})
    both = "the permission to publish to {0} and the permission to receive {0}".format
    for document, expected in [
        ({"roles": {"own": {"rules": EVERYTHING}}}, f"gives those with the role own {both('#')}"),
        ({"roles": {"guard": {}}}, LIFTED),
        ({"roles": {"own": own | {"replay": True}}}, "gives those with the role own the permission to replay"),
        ({"roles": {"anonymous": own}}, f"gives those with the role anonymous {both('plant/${user}/#')}"),
        ({"users": users("ann", roles=["own", "all"], client_ids=["a"])}, f"gives the user ann {both('#')}"),
        ({"users": users("ann", roles=["own"])}, "admits further client ids, or clients without a password, as the user ann"),
    ]:
        assert expected in refused(node, "apply", document=document)
        done = run(node, "apply", "--safe", "--yes", document=document)
        assert done.code == 1 and "--safe refuses" in done.errors
    assert harm(node, "role", "set", "own", "--allow", "#") == []
    assert harm(node, "user", "roles", "ann", "all") == []


def test_safe_refuses_a_require_that_refuses_recent_messages_and_passes_its_end(node):
    def rules(**fields):
        return {"topic_rules": {"checked": {"filter": "plant/#"} | fields}}

    publish_all(node, [("plant/1", json.dumps({"celsius": number}).encode()) for number in range(5)])
    typo = rules(require="payload.celcius < 100")
    expected = ["gives the topic rule checked a `require` that refuses 5 of 5 recent messages on plant/#"]
    assert refused(node, "apply", document=typo) == expected
    assert run(node, "apply", "--safe", document=typo).code == 1
    assert harm(node, "topic-rule", "set", "checked", document=typo["topic_rules"]["checked"]) == expected
    assert harm(node, "apply", "--safe", document=rules(deny_delete=True)) == []
    assert harm(node, "apply", "--safe", document=rules(deny_delete=True, require="payload.celsius < 100")) == []
    assert planned(node, rules(deny_delete=True)) == ["ends `require` of the topic rule checked on plant/#"]
    # Nothing is stored on this topic, so only the refusals tell.
    put(node, "topic_rules/new", {"filter": "new/#", "require": "false"})
    assert store(enter(node, "device"), "new/1") >= 0x80
    assert harm(node, "apply", "--safe", document={"topic_rules": {"new": {"filter": "new/#", "deny_delete": True}}}) == []


def test_an_unknown_request_is_not_harmless_and_a_reshape_states_what_it_ends(node):
    def ask(method, path, body=None):
        status, answer = call(node, "POST", "harm", {"request": {"method": method, "path": path, "body": body}})
        assert status == 200, answer
        return answer

    for method, path in [("POST", "nothing"), ("delete", "clients/a"), ("DELETE", "/api/v1/clients/a"), ("PUT", "cluster")]:
        answer = ask(method, path)
        assert answer["unknown"] and answer["needs_confirmation"], (method, path)
    for method, path in [("GET", "clients"), ("POST", "integrations/a/pause")]:
        answer = ask(method, path)
        assert not answer["effects"] and not answer["unknown"]
    assert "disconnects all clients" in ask("POST", "cluster/reshape", {"partitions": 32})["effects"][0]
    member = enter(node, "member").subscribe("$share/crew/jobs", 1)
    publish_all(node, [("jobs", b"")] * 4)
    assert len([member.message() for _ in range(4)]) == 4
    until(lambda: ask("POST", "cluster/reshape", {"partitions": 32})["messages"] == 4)
    done = run(node, "reshape", "--partitions", "32")
    assert (done.code, done.harm[-1]) == (1, "gives up 4 waiting messages of $share/crew/jobs")
