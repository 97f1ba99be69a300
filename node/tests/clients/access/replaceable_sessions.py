"""`replaceable_sessions` of a role: a device returns as its own user, and ends the session that it had for provisioning."""

import json

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, enter, listener, put, refusal
from broker import call, holdfast, until
from http_target import Answer, HttpTarget
from import_site import Site, login, run, succeeds
from integration_api import running, running_cluster
from provider_examples import token
from reshaping import reshape

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
KEY = b"kelp" * 8
FACTORY, PUMP, GUEST, ADMIN = (login(user) for user in ("factory", "pump", "guest", "admin"))
OPEN = [{"allow": "both", "topic": "open/#"}]
REPLACEABLE = {"rules": EVERYTHING, "replaceable_sessions": ["device"]}
WILL_DELAY_OF_AN_HOUR = b"\x18\0\0\x0e\x10"
REFUSED, NEW, RESUMED = "refused", "new", "resumed"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replaceable")
    (folder / "secrets").mkdir()
    (folder / "secrets/jwt").write_bytes(KEY)
    config = (f'access.secrets_dir = "{folder}/secrets"\n'
              'listener.open = {kind = "mqtt", address = "127.0.0.1:0", allow_anonymous = true, providers = []}\n')
    with running_cluster(folder, lambda _: config) as found:
        node = found[1]
        for role, document in [("device", {"rules": OPEN}), ("guest", {"rules": OPEN}), ("admin", {"rules": EVERYTHING}),
                               ("provisioning", REPLACEABLE)]:
            put(node, f"roles/{role}", document)
        for (user, password), role in [(FACTORY, "provisioning"), (PUMP, "device"), (GUEST, "guest"), (ADMIN, "admin")]:
            put(node, f"users/{user}", {"password": password, "roles": [role]})
        put(node, "providers/tokens", {"roles": ["provisioning"], "jwt": {"secret_file": "jwt", "roles_claim": True}})
        yield list(found.values())


def connect(place, client_id, user, version=5, clean=False, **options):
    """The client, and what its CONNACK says."""
    client = mqtt.Raw(place, version).send(mqtt.connect(client_id, version, clean, props=mqtt.HOUR, login=user, **options))
    present, code = client.expect(mqtt.CONNACK)[:2]
    assert code in (0, 0x87 if version == 5 else 5), hex(code)
    return client, REFUSED if code else RESUMED if present else NEW


def wait_until_offline(node, client_id):
    until(lambda: call(node, "GET", f"clients/{client_id}")[1], lambda row: row["state"] == "disconnected")


def visit(nodes, client_id, user, at=lambda node: node):
    """What the CONNACK of a durable session says. The client leaves again."""
    client, result = connect(at(nodes[1]), client_id, user)
    if result != REFUSED:
        client.send(b"\xe0\0").end()
        wait_until_offline(nodes[0], client_id)
    return result


def jwt(user, **claims):
    return "any", token(KEY, sub=user, exp=4_000_000_000, **claims)


def open_listener(node):
    return listener(node, "mqtt", 1)


@pytest.mark.parametrize("clean", [False, True])
@pytest.mark.parametrize("version", [4, 5])
def test_a_device_ends_its_provisioning_session_and_gets_nothing_of_it(nodes, name, version, clean):
    keys, jobs, report, gone = f"open/{name}/keys", f"open/{name}/jobs", f"open/{name}/report", f"factory/{name}"
    share = f"$share/{name}/{jobs}"
    witness = enter(nodes[2], "", ADMIN).subscribe(report).subscribe(gone)
    # Only the first user may publish to the topic of its will.
    old, _ = connect(nodes[0], name, FACTORY, version, will=mqtt.Will(gone, b"gone", 1, False, WILL_DELAY_OF_AN_HOUR))
    old.subscribe(keys, 1).subscribe(share, 1)
    old.send(mqtt.publish(report, b"same", 2, 7, version=version)).expect(mqtt.PUBREC)
    assert witness.message().payload == b"same"
    assert connect(nodes[1], name, PUMP, version, clean)[1] == REFUSED
    old.nothing().close()
    wait_until_offline(nodes[0], name)
    publisher = enter(nodes[0], "", ADMIN).publish(keys, b"secret")
    mate = enter(nodes[2], "", ADMIN).subscribe(share, 1)
    assert connect(nodes[1], name, GUEST, version, clean)[1] == REFUSED
    if version == 5:
        witness.nothing()

    new, result = connect(nodes[1], name, PUMP, version, clean)
    assert result == NEW
    assert witness.message().payload == b"gone"
    # With the old state of QoS 2, this would be a repeat.
    new.publish(report, b"same", 2, 7)
    assert witness.message().payload == b"same"
    until(lambda: [member["client_id"] for row in call(nodes[0], "GET", "shared_subscriptions")[1]["items"]
                   if row["share"] == name for member in row["members"]], lambda members: name not in members)
    new.subscribe(f"open/{name}/last", 1)
    publisher.publish(keys).publish(jobs, b"1").publish(jobs, b"2").publish(f"open/{name}/last", b"last")
    assert [mate.message().payload for _ in range(2)] == [b"1", b"2"]
    assert new.message().payload == b"last"
    assert connect(nodes[2], name, FACTORY, version, clean)[1] == REFUSED
    witness.nothing()


def test_the_device_need_not_wait_after_its_disconnect(nodes, name):
    connect(nodes[0], name, FACTORY)[0].send(b"\xe0\0")
    assert connect(nodes[0], name, PUMP)[1] == NEW


def test_the_refusal_names_the_setting_which_then_applies_to_the_existing_session(nodes, name):
    first = add_user(nodes[0], name)
    assert [visit(nodes, name, user) for user in (first, PUMP)] == [NEW, REFUSED]
    refusal(nodes[1], "(replaceable_sessions)")
    put(nodes[0], f"roles/{name}", REPLACEABLE)
    # The permission has one direction.
    assert [visit(nodes, name, user) for user in (first, PUMP, PUMP, first)] == [RESUMED, NEW, RESUMED, REFUSED]


def test_users_of_a_provider_have_the_roles_of_their_last_connect(nodes, name):
    device, plain = jwt("serial-7", roles=["device"]), jwt("line-1", roles=["guest"])
    assert [visit(nodes, name, user) for user in (plain, device, PUMP)] == [NEW, REFUSED, REFUSED]
    # Without the claim it has the role of the provider.
    assert [visit(nodes, name, user) for user in (jwt("line-1"), jwt("other"), device)] == [RESUMED, REFUSED, NEW]
    assert [visit(nodes, f"{name}-2", user) for user in (FACTORY, device)] == [NEW, NEW]


def test_a_role_that_names_itself_lets_its_users_resume_their_own_sessions(nodes, name):
    put(nodes[0], f"roles/{name}", {"replaceable_sessions": [name]})
    ann, bob = (jwt(user, roles=[name]) for user in ("ann", "bob"))
    assert [visit(nodes, name, user) for user in (ann, ann, bob, bob)] == [NEW, RESUMED, NEW, RESUMED]


def test_a_removed_role_replaces_nothing_and_is_not_replaced_until_its_name_returns(nodes, name):
    first = add_user(nodes[0], f"{name}-a", replaceable_sessions=[f"{name}-b"])
    second = add_user(nodes[0], f"{name}-b")
    assert [visit(nodes, client_id, first) for client_id in (name, f"{name}-2")] == [NEW, NEW]
    code, text = run("role", "remove", f"{name}-b", "--http", nodes[0].http)
    assert code == 0 and f"replaceable_sessions of role {name}-a names the role {name}-b" in text, text
    assert visit(nodes, name, second) == REFUSED
    put(nodes[0], f"roles/{name}-b", {"rules": OPEN})
    assert visit(nodes, name, second) == NEW
    assert call(nodes[0], "DELETE", f"access/roles/{name}-a")[0] == 204
    assert visit(nodes, f"{name}-2", second) == REFUSED


def test_the_roles_that_a_service_has_given_survive_a_reshape_and_a_restore(tmp_path):
    def name_the_role(request):
        return Answer(body=json.dumps({"result": "success", "roles": [request.json()["user"]]}).encode())

    with HttpTarget(name_the_role) as service:
        with running(tmp_path, "partitions = 2\nsession_groups = 1\n") as node:
            for role, document in [("device", {}), ("guest", {}), ("provisioning", REPLACEABLE)]:
                put(node, f"roles/{role}", document)
            put(node, "providers/service", {"http": {"url": service.url}})
            ids = [f"pump-{number}" for number in range(4)]
            assert [visit([node, node], client_id, login("provisioning")) for client_id in ids] == [NEW] * 4
            reshape([node], "--session-groups", "4")
            holdfast("backup", "--out", tmp_path / "restored/data", "--http", node.http)
        with running(tmp_path / "restored") as node:
            for client_id in ids:
                assert [visit([node, node], client_id, login(role)) for role in ("guest", "device")] == [REFUSED, NEW]


def test_only_a_client_that_has_shown_a_secret_replaces_a_session(nodes, name):
    put(nodes[0], "roles/anonymous", REPLACEABLE)
    first = add_user(nodes[0], name, replaceable_sessions=["anonymous", "device", "missing"])
    line = {"user": "nameplate", "no_password": True, "roles": ["device"]}
    assert call(nodes[0], "POST", "access/import", line)[1]["written"] == 1
    until(lambda: visit(nodes, f"{name}-own", ("nameplate", "")) == NEW)
    assert visit(nodes, name, first) == NEW
    assert visit(nodes, name, None, open_listener) == REFUSED
    assert [visit(nodes, name, user) for user in (("nameplate", ""), jwt("ann", roles=["missing"]))] == [REFUSED, REFUSED]
    # The session of an anonymous client can be replaced.
    assert visit(nodes, f"{name}-2", None, open_listener) == NEW
    assert [visit(nodes, f"{name}-2", user) for user in (GUEST, PUMP)] == [REFUSED, NEW]


def test_the_session_moves_between_mount_points_and_quotas(nodes, name):
    one = {"sessions": 1}
    tenant = add_user(nodes[0], f"{name}-b", mount_point="b/${user}/", quotas=one)
    first = add_user(nodes[0], f"{name}-a", mount_point="a/", quotas=one, replaceable_sessions=[tenant[0]])
    witness = enter(nodes[2], "", ADMIN).subscribe(f"a/{name}")
    connect(nodes[0], name, first, will=mqtt.Will(name, b"gone", 1, False, WILL_DELAY_OF_AN_HOUR))[0].close()
    wait_until_offline(nodes[0], name)
    assert visit(nodes, name, tenant) == NEW
    assert witness.message().payload == b"gone"
    # The first user has room again. The tenant has none, so it ends no second session.
    assert visit(nodes, f"{name}-2", first) == NEW
    full = mqtt.Raw(nodes[1], 5).send(mqtt.connect(f"{name}-2", 5, login=tenant))
    assert full.expect(mqtt.CONNACK)[1] == 0x97
    assert visit(nodes, f"{name}-2", first) == RESUMED


def test_the_own_rules_of_a_user_may_have_the_setting(nodes, name):
    line = {"user": name, "no_password": True, "rules": REPLACEABLE}
    assert call(nodes[0], "POST", "access/import", line)[1]["written"] == 1
    until(lambda: visit(nodes, name, (name, "")) == NEW)
    assert [visit(nodes, name, user) for user in (GUEST, PUMP)] == [REFUSED, NEW]


def test_commands_keep_the_setting_and_name_mistakes(nodes, name, tmp_path):
    http, file = ("--http", nodes[0].http), tmp_path / "cluster.toml"
    file.write_text(f'[roles.{name}]\nreplaceable_sessions = ["{name}-new"]\n')
    code, text = run("apply", file, *http)
    assert code == 1 and f'there is no role "{name}-new"' in text, text
    file.write_text(file.read_text() + f"[roles.{name}-new]\n")
    succeeds("apply", file, *http)
    assert json.loads(holdfast("role", "show", name, *http))["replaceable_sessions"] == [f"{name}-new"]
    file.write_text(holdfast("export", *http))
    assert f'replaceable_sessions = ["{name}-new"]' in file.read_text()
    succeeds("apply", file, "--dry-run", *http)
    assert "loses its replaceable_sessions" in run("role", "set", name, "--allow", "a", *http)[1]
    file.write_text('replaceable_sessions = ["devcie", "anonymous"]')
    code, text = run("role", "set", name, file, *http)
    assert code == 0 and 'there is no role "devcie"' in text and "anonymous clients never replace" in text, text
    assert f"lets users with the role devcie end offline sessions of the role {name}" in text
    assert call(nodes[0], "PUT", f"access/roles/{name}", {"replaceable_sessions": True})[0] == 400


def test_an_imported_session_follows_the_stored_user_with_the_name_of_its_owner(tmp_path):
    site = Site(tmp_path)
    site.users("users", "factory")
    site.configure("password_file ~/users; persistence true; persistence_location ~/; listener <plain>")
    with site.mosquitto():
        enter(site.at("plain"), "pump-1", FACTORY, True).subscribe("keys", 1).send(b"\xe0\0").end()
    succeeds(*site.command())
    # The user moves from the file, where it cannot have a role, to the cluster.
    (users,) = (tmp_path / "node").rglob("passwords*")
    users.write_text("")
    with site.node() as node:
        device = add_user(node, "device")
        assert connect(site.at("plain"), "pump-1", device)[1] == REFUSED
        put(node, "roles/provisioning", REPLACEABLE)
        put(node, "users/factory", {"roles": ["provisioning"]})
        assert connect(site.at("plain"), "pump-1", device)[1] == NEW
