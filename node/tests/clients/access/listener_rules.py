"""Listeners with users, rules and mount points of their own, and Unix sockets."""

import contextlib
import signal
import stat
import subprocess

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, attempt, enter, listener, put, refusal, store, subscribed
from broker import binary, call, until
from device_access import write_users
from integration_api import running, running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
ANN, BOB, REPLAY = ("ann", "kelp"), ("bob", "kelp"), b"\x26" + mqtt.string("holdfast-from") + mqtt.string("-1h")
LISTENERS = {
    "inside": "allow_anonymous = true\nproviders = []",
    "other": 'password_file = "{0}/others"',
    "outside": 'password_file = "{0}/users"\nacl_file = "{0}/acl"',
    "same": 'password_file = "{0}/users"',
    "stored": 'providers = ["basic"]\nmount_point = "t/${{user}}/"',
    "tenants": 'password_file = "{0}/users"\nmount_point = "t/${{user}}/"\nallow_anonymous = true\nreplay_users = ["ann"]',
}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("listeners")
    write_users(folder / "users", "ann", "bob", "ann/x")
    write_users(folder / "others", "ann")
    (folder / "acl").write_text("pattern own/%u/#")
    tables = "".join(f'[listener.{name}]\nkind = "mqtt"\naddress = "127.0.0.1:0"\n{more}\n' for name, more in LISTENERS.items())
    with running_cluster(folder, lambda _: tables.format(folder)) as found:
        yield list(found.values())


def at(node, name):
    return listener(node, "mqtt", 1 + list(LISTENERS).index(name))


def resumes(place, client_id, login):
    """Session Present of a durable CONNECT, or the code of its refusal."""
    client = mqtt.Raw(place, 5).send(mqtt.connect(client_id, 5, False, props=mqtt.HOUR, login=login))
    present, code = client.expect(mqtt.CONNACK)[:2]
    return code or bool(present)


def test_each_listener_admits_its_own_clients(nodes):
    stored = add_user(nodes[0], "eel")
    for name, codes in [("inside", [0, 0, 0]), ("outside", [0x87, 0, 0x87]), ("other", [0x87] * 3), ("stored", [0x87, 0x87, 0])]:
        assert [attempt(at(nodes[1], name), "", login)[1] for login in (None, BOB, stored)] == codes, name


def test_the_acl_file_of_a_listener_counts_for_its_clients_and_their_wills(nodes):
    witness = enter(at(nodes[0], "inside"), "").subscribe("own/+/will", 1)
    ann, bob = (enter(at(nodes[1], "outside"), "", one, will=mqtt.Will(f"own/{one[0]}/will", qos=1)) for one in (ANN, BOB))
    assert (store(ann, "own/ann"), store(ann, "a"), store(enter(at(nodes[1], "same"), "", ANN), "a")) == (0, 0x87, 0)
    (nodes[0].directory.parent / "acl").write_text("user bob\ntopic own/#")
    for node in nodes:
        node.process.send_signal(signal.SIGHUP)
        until(lambda node=node: "reloaded the changed password and ACL files" in "".join(node.lines))
    assert store(ann, "own/ann") == 0x87
    for client in (ann, bob):
        client.send(b"\xe0\1\4").expect_closed()
    assert witness.message().topic == "own/bob/will"
    witness.nothing()


def test_only_the_same_user_source_and_mount_point_resume_a_session(nodes):
    assert resumes(at(nodes[0], "outside"), "pump", ANN) is False
    for name, login in [("inside", None), ("inside", ANN), ("other", ANN), ("tenants", ANN), ("outside", BOB)]:
        assert resumes(at(nodes[1], name), "pump", login) == 0x87, name
    refusal(nodes[1], "a session of another user")
    assert resumes(at(nodes[2], "same"), "pump", ANN) is True
    tries = [("inside", None), ("outside", ANN), ("inside", None)]
    assert [resumes(at(nodes[0], name), "open", login) for name, login in tries] == [False, 0x87, True]


def test_a_mount_point_covers_all_that_a_client_sends_and_gets(nodes):
    def tenant(login, **options):
        return enter(at(nodes[1], "tenants"), "", login, **options)

    root, neighbour = enter(at(nodes[0], "inside"), "").subscribe("t/ann/a/#", 1), tenant(BOB).subscribe("#", 1)
    reader, member = tenant(ANN).subscribe("#", 1), tenant(ANN).subscribe("$share/g/a/+", 1)
    outsider, intruder = enter(at(nodes[2], "inside"), "").subscribe("$share/g/t/ann/a/+", 1), enter(at(nodes[2], "inside"), "")
    intruder.publish("t/ann").publish("t/ann/").publish("t/ann/$SYS/a").publish("a/b")
    device = tenant(ANN, will=mqtt.Will("a/b", b"gone", 1)).publish("a/b", b"kept", retain=True, props=b"\x23\0\1")
    device.publish("", b"by alias", props=b"\x23\0\1").close()
    for client, topic in [(root, "t/ann/a/b"), (outsider, "t/ann/a/b"), (reader, "a/b"), (member, "a/b")]:
        messages = [client.message() for _ in range(3)]
        assert [(one.topic, one.payload) for one in messages] == [(topic, text) for text in (b"kept", b"by alias", b"gone")]
    assert tenant(ANN).subscribe("a/#").message().topic == "a/b"
    assert tenant(ANN).subscribe("#", 0x20, props=REPLAY).message().topic == "a/b"
    assert member.send(mqtt.unsubscribe("$share/g/a/+", version=5)).expect(mqtt.UNSUBACK)[-1] == 0
    assert not any(subscribed(neighbour, topic) for topic in ("$SYS/#", "$events/#", "$share/g/$SYS/#", "$queue/$events/#"))
    assert store(neighbour, "$SYS/a") == 0x87


def test_a_client_without_a_usable_mount_point_is_refused(nodes):
    assert [attempt(at(nodes[2], "tenants"), "", login)[1] for login in (None, ("ann/x", "kelp"))] == [0x87, 0x87]
    refusal(nodes[2], "its user name is missing")
    assert attempt(at(nodes[2], "stored"), "", add_user(nodes[2], "cod", mount_point="elsewhere/"))[1] == 0x87
    refusal(nodes[2], "different values for `mount_point`")
    enter(at(nodes[2], "stored"), "", add_user(nodes[2], "ray", mount_point="t/ray/"))
    for bad in ["a", "$SYS/", "a/+/", "${client_id}/"]:
        assert call(nodes[2], "PUT", "access/roles/bad", {"mount_point": bad})[0] == 400


def test_rules_see_the_mounted_topic_and_a_new_mount_point_begins_a_new_session(own):
    login = add_user(own, "cod", mount_point="old/${username}/", rules=[{"allow": "both", "topic": "old/cod/a"}])
    client = enter(own, "cod", login, durable=True)
    assert (store(client, "a"), store(client, "old/cod/a")) == (0, 0x87)
    client.subscribe("a").publish("a", qos=0)
    assert client.message().topic == "a"
    put(own, "roles/cod", {"mount_point": "new/", "rules": EVERYTHING})
    assert client.end() == 0x87
    assert [resumes(own, "cod", login) for _ in range(2)] == [False, True]


def test_a_unix_socket_serves_its_group_and_outlives_a_kill(tmp_path):
    path = tmp_path / "s"
    config = f'allow_anonymous = false\nlistener.local = {{kind = "mqtt", socket = "{path}", allow_anonymous = true}}\n'
    with running(tmp_path, config) as node:
        assert stat.filemode(path.stat().st_mode) == "srw-rw----"
        subprocess.run(["mosquitto_pub", "--unix", path, "-t", "a", "-m", "kelp", "-r", "-q", "1"], check=True)
        node.restart()
        assert subprocess.check_output(["mosquitto_sub", "--unix", path, "-t", "a", "-C", "1"]) == b"kelp\n"
        assert attempt(node, "")[1] == 0x87
    assert not path.exists()
    path.write_text("precious")
    with contextlib.suppress(RuntimeError):
        node.start()
    assert node.process.wait(20) != 0
    assert "is not a socket" in "".join(node.lines)
    assert path.read_text() == "precious"


def test_a_provider_that_does_not_exist_is_named(tmp_path):
    with running(tmp_path, 'listener.out = {kind = "mqtt", address = "127.0.0.1:0", providers = ["typo"]}') as node:
        assert attempt(listener(node, "mqtt", 1), "", ANN)[1] == 0x87
        refusal(node, "no provider `typo` is enabled")


def test_a_session_is_deleted_for_another_user_only_when_no_node_has_its_owner(tmp_path):
    def config(node):
        write_users(node.directory / "users", "bob", *["ann"] * (node.directory.name == "node-0"))
        return f'access.password_file = "{node.directory}/users"'

    with running_cluster(tmp_path, config) as found:
        home, *others = sorted(found.values(), key=lambda node: node.directory)
        until(lambda: all(call(node, "GET", "cluster")[1]["feature_level"] >= 16 for node in found.values()))
        # Some of their session groups are led by a node without ann.
        pumps = [f"pump-{number}" for number in range(8)]
        assert [resumes(home, pump, ANN) for pump in pumps] == [False] * 8
        assert [resumes(others[0], pump, BOB) for pump in pumps] == [0x87] * 8
        home.stop()
        assert until(lambda: resumes(others[0], pumps[0], BOB), lambda code: code != 0x88) == 0x87
        home.start()
        assert [resumes(home, pump, ANN) for pump in pumps] == [True] * 8
        subprocess.run([binary(), "passwd", home.directory / "users", "ann", "--remove"], check=True)
        home.process.send_signal(signal.SIGHUP)
        for pump in pumps:
            assert until(lambda pump=pump: resumes(others[1], pump, BOB), lambda code: code != 0x87) is False
