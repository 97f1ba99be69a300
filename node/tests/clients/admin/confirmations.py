"""A change that gives up messages or widens permissions as a side effect needs a yes, and then does what it has announced."""

import signal

import pytest
from access_api import EVERYTHING, attempt, put, store
from broker import call, until
from changes import ROLES, device, harm, ready, run, users
from integration_api import Integration, publish_all, running, running_cluster, target

__all__ = ["target"]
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


def test_the_dead_letters_of_a_removed_integration_are_named_and_their_retry_fails(node, target):
    target.script = lambda request: 200 if request.json()["topic"] == "t/good" else 400
    out = Integration(node).to_http(target)
    publish_all(node, [("t/bad", b"")] * 2 + [("t/good", b"")])
    out.wait_counts(dead_letter=2, delivered=1)
    assert harm(node, "integration", "discard", "out") == ["gives up 2 dead letters of out"]
    publish_all(node, [("t/bad", b"")] * 3 + [("t/good", b"")])
    out.wait_counts(dead_letter=5, delivered=2)
    assert call(node, "POST", "harm", {"request": {"method": "DELETE", "path": "integrations/out"}})[1]["dead_letters"] == 3
    done = run(node, "integration", "remove", "out")
    assert (done.code, done.harm[-1]) == (1, "gives up 3 dead letters of the integration out")
    harm(node, "integration", "remove", "out", "--yes")
    out.to_http(target)
    done = run(node, "integration", "retry", "out")
    assert done.code == 1 and "nothing was sent" in done.errors, done


def test_the_last_provider_is_removed_only_with_a_yes(node):
    put(node, "providers/tokens", {"jwt": {"secret_file": "key"}})
    assert "opens the cluster to clients that do not authenticate" in refused(node, "provider", "remove", "tokens")
    harm(node, "provider", "remove", "tokens", "--yes")
    assert call(node, "GET", "access/providers/tokens")[0] == 404
