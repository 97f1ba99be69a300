"""Listeners with `session_id`, and the import of mosquitto's `use_username_as_clientid`."""

import pytest
import raw as mqtt
from access_api import add_user, attempt, enter, listener, put, refusal, store
from broker import call, holdfast, until
from device_access import write_users
from import_configuration import TLS, over_tls
from import_site import Site, login, rights, run, succeeds
from integration_api import running_cluster
from listener_rules import ANN, BOB, resumes

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
BOTH = 'session_id = "${user}:${client_id}"'
LISTENERS = {
    "inside": "allow_anonymous = true\nproviders = []",
    "names": 'providers = ["basic"]\nsession_id = "${user}"',
    "other": f'password_file = "~/others"\n{BOTH}',
    "prefixed": 'password_file = "~/others"\nsession_id = "b.${user}:${client_id}"',
    "stored": f'providers = ["basic"]\n{BOTH}',
    "tenants": f'password_file = "~/users"\nmount_point = "t/${{user}}/"\nallow_anonymous = true\n{BOTH}',
    "unverified": f"allow_anonymous = true\nproviders = []\n{BOTH}",
}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("session-ids")
    write_users(folder / "users", "ann", "bob")
    write_users(folder / "others", "ann")
    tables = "".join(f'[listener.{name}]\nkind = "mqtt"\naddress = "127.0.0.1:0"\n{more}\n' for name, more in LISTENERS.items())
    with running_cluster(folder, lambda _: "mqtt.delayed_publish = true\n" + tables.replace("~", str(folder))) as found:
        until(lambda: all(call(node, "GET", "cluster")[1]["feature_level"] >= 15 for node in found.values()))
        yield list(found.values())


def at(node, name):
    return listener(node, "mqtt", 1 + list(LISTENERS).index(name))


def assigned_id(place, user):
    client = mqtt.Raw(place, 5).send(mqtt.connect("", 5, props=mqtt.HOUR, login=user))
    return dict(mqtt.take_properties(client.expect(mqtt.CONNACK)[2:])[0])[0x12].decode()


def test_tenants_with_the_same_client_id_have_sessions_of_their_own(nodes):
    for user in (ANN, BOB):
        enter(at(nodes[0], "tenants"), "pump-1", user, True).subscribe("order", 1).send(b"\xe0\0").end()
    enter(at(nodes[1], "inside"), "pump-1").publish("t/ann/order", b"ann").publish("t/bob/order", b"bob")
    ann, bob = (enter(at(nodes[1], "tenants"), "pump-1", user, True) for user in (ANN, BOB))
    assert [ann.message().payload, bob.message().payload] == [b"ann", b"bob"]
    assert resumes(at(nodes[2], "tenants"), "pump-1", ANN) is True
    assert ann.end() == 0x8E
    bob.nothing()
    assert "bob:pump-1" in holdfast("clients", "--http", nodes[2].http)


@pytest.mark.parametrize("durable", [False, True])
def test_no_other_user_gets_the_id_by_another_listener_or_provider(nodes, name, durable):
    owner = enter(at(nodes[0], "tenants"), name, ANN, durable)
    put(nodes[0], "users/ann", {"password": "kelp and seaweed"})
    others = [("other", name, ANN), ("stored", name, ("ann", "kelp and seaweed")), ("inside", f"ann:{name}", ANN)]
    for place, client_id, user in others:
        assert resumes(at(nodes[1], place), client_id, user) == 0x87, place
    refusal(nodes[1], "a session of another user")
    assert resumes(at(nodes[1], "prefixed"), name, ANN) is False
    owner.nothing()


def test_a_missing_or_unusable_name_is_refused(nodes):
    for place, user in [("tenants", None), ("unverified", ANN)]:
        assert attempt(at(nodes[2], place), "a", user)[1] == 0x87
    refusal(nodes[2], "missing or was not verified (listener.*.session_id)")
    assert attempt(at(nodes[2], "tenants"), "x" * 1024, ANN)[1] == 0x85
    password = put(nodes[2], "users/%24integration%2Fa", {})["password"]
    assert attempt(at(nodes[2], "names"), "a", ("$integration/a", password))[1] == 0x85


def test_an_assigned_id_resumes_its_session(nodes):
    assert resumes(at(nodes[1], "tenants"), assigned_id(at(nodes[0], "tenants"), BOB), BOB) is True


@pytest.mark.parametrize(("place", "user", "session", "level"), [
    ("stored", "cod", "cod:valve", "valve"), ("names", "eel", "eel", "eel")])
def test_rules_will_and_trace_agree_on_the_client_id(nodes, place, user, session, level):
    credential = add_user(nodes[0], user, rules=[{"allow": "both", "topic": "own/${client_id}/#"}])
    assert call(nodes[0], "PATCH", f"access/users/{user}", {"client_ids": ["valve"]})[0] < 300
    witness = enter(at(nodes[0], "inside"), "").subscribe(f"own/{level}/will", 1)
    device = enter(at(nodes[1], place), "valve", credential, True, will=mqtt.Will(f"own/{level}/will", b"gone", 1))
    # A credential names the client id that is sent, so this change keeps the connection.
    assert call(nodes[0], "PATCH", f"access/users/{user}", {"note": "changed"})[0] < 300
    assert [store(device, topic) for topic in (f"own/{level}/a", "own/other/a")] == [0, 0x87]
    device.subscribe(f"own/{level}/will", 1).close()
    assert witness.message().payload == b"gone"
    assert f"{session} may read the topic" in holdfast("trace", session, f"own/{level}/will", "--http", nodes[0].http)


def test_a_block_names_one_session_or_the_client_id_of_all_tenants(nodes):
    place = at(nodes[1], "tenants")
    ann, bob = (enter(place, "noisy", user) for user in (ANN, BOB))
    for client, user, blocked in [(ann, ANN, "ann:noisy"), (bob, BOB, "noisy")]:
        client.nothing()
        put(nodes[0], f"blocks/client_id/{blocked}", {})
        assert client.end()
        assert attempt(place, "noisy", user)[1] == 0x8A


def test_a_delayed_message_is_checked_again_with_both_ids(nodes):
    ray = add_user(nodes[0], "ray", rules=[{"allow": "both", "topic": "late/${client_id}"}])
    assert call(nodes[0], "PATCH", "access/users/ray", {"client_ids": ["timer"]})[0] < 300
    witness = enter(at(nodes[0], "inside"), "").subscribe("late/+", 1)
    assert store(enter(at(nodes[1], "names"), "timer", ray), "$delayed/1/late/ray") == 0
    assert store(enter(at(nodes[1], "stored"), "timer", ray), "$delayed/2/late/timer") == 0
    put(nodes[0], "blocks/client_id/ray:timer", {})
    assert witness.message().topic == "late/ray"
    until(lambda: "it is blocked, so its delayed message to late/timer" in str(call(nodes[0], "GET", "access/refusals")))


def test_a_certificate_names_the_session_of_a_user_with_a_password(tmp_path):
    site = Site(tmp_path)
    holdfast("cert", "server", "--out", tmp_path)
    for name in ("one", "two"):
        holdfast("cert", "client", "--out", tmp_path, "--name", name)
    site.users("users", "ann")
    site.configure(f"""password_file ~/users; listener <plain>
        listener <tls>; {TLS}; require_certificate true; use_username_as_clientid true""")
    succeeds(*site.command())
    settings = tmp_path / "node/holdfast.toml"
    settings.write_text(settings.read_text().replace("${user}", "${cn}"))
    with site.node() as node:
        clients = [over_tls(site, "tls", "ann", name) for name in ("one", "two")]
        for client in clients:
            client.nothing()
        assert [row["client_id"] for row in call(node, "GET", "clients")[1]["items"]] == ["one", "two"]


def test_an_imported_use_username_as_clientid_behaves_as_in_mosquitto(tmp_path):
    site = Site(tmp_path)
    site.users("users", "ann", "bob", "cod")
    site.write("acl", "pattern own/%c/#; user bob; topic own/#")
    site.configure("""password_file ~/users; acl_file ~/acl; allow_anonymous true; persistence true; persistence_location ~/
        listener <names>; use_username_as_clientid true; listener <plain>""")
    names, plain = site.at("names"), site.at("plain")
    with site.mosquitto():
        enter(names, "old", ANN, True).subscribe("own/ann/in", 1).send(b"\xe0\0").end()
        enter(names, "old", BOB).publish("own/ann/in", b"queued")

    def script():
        bob = enter(names, "new", BOB).subscribe("own/ann/will", 1)
        ann = enter(names, "new", ANN, True, will=mqtt.Will("own/ann/will", b"gone", 1))
        queued = ann.message().payload
        ann.close()
        will = bob.message().payload
        enter(names, "another", BOB)
        bob.expect_closed()
        allowed = [rights(place, "cod", ["own/cod/a", "own/c/a"]) for place in (names, plain)]
        return queued, will, allowed, attempt(names, "nameless")[1], assigned_id(names, login("cod"))

    assert site.compare(script) == (b"queued", b"gone", [["own/cod/a"], ["own/c/a"]], 0x87, "cod")


@pytest.mark.parametrize(("kind", "value", "cause"), [
    ("mqtt", "${client_id}", "must be"), ("mqtt", "${cn}", "${cn} needs client certificates"),
    ("kafka", "${user}", "applies only")])
def test_a_wrong_setting_is_named(tmp_path, kind, value, cause):
    (tmp_path / "a.toml").write_text(f'listener.a = {{kind = "{kind}", address = "127.0.0.1:0", session_id = "{value}"}}')
    code, text = run("check-config", "--config", tmp_path / "a.toml")
    assert (code, f"listener.a.session_id: {cause}" in text) == (2, True), text
