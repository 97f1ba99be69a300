"""Who may read with default settings: replay, disabled users, anonymous clients, and operators without `payloads`."""

import json
import subprocess

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, administer, attempt, bearer, enter, granted, listener, put, refusal, store
from broker import binary, call, holdfast, until
from device_access import write_users
from http_target import Answer, HttpTarget
from integration_api import running, running_cluster
from kafka_clients import LISTENER
from kafka_wire import Wire
from provider_examples import token

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
FIRST = b"\x26" + mqtt.string("holdfast-from") + mqtt.string("first")
ONE_AT_A_TIME = b"\x21\0\1"
ANN, BOB, KEY, REFUSED = ("ann", "kelp"), ("bob", "kelp"), b"kelp" * 8, 0x87


def replay(client, topic="t"):
    """The reason code of a SUBSCRIBE that asks for the whole history."""
    return client.send(mqtt.subscribe(topic, 0x21, version=5, props=FIRST)).expect(mqtt.SUBACK)[-1]


def named_listener(name, settings):
    return f'[listener.{name}]\nkind = "mqtt"\naddress = "127.0.0.1:0"\n{settings}\n'


def test_a_user_that_is_added_again_replays_only_with_the_permission(tmp_path):
    with running(tmp_path, "partitions = 1\n") as node:
        enter(node, "old", add_user(node, "pump")).publish("t", b"password", retain=True).publish("t", b"", retain=True)
        assert call(node, "DELETE", "access/users/pump")[0] == 204
        client = enter(node, "new", add_user(node, "pump"))
        assert replay(client) == REFUSED
        client.nothing()
        assert refusal(node, "in one of its roles")["client_id"] == "new"
        holdfast("role", "set", "pump", "--allow", "t", "--replay", "--http", node.http)
        assert replay(client) == 1 and client.message().payload == b"password"


def test_a_replay_ends_with_its_permission(tmp_path):
    with running(tmp_path, "partitions = 1\n") as node:
        login = add_user(node, "pump", replay=True)
        writer = enter(node, "writer", login).publish("t", b"first").publish("t", b"second").publish("t", b"third")
        reader = mqtt.Raw(node, 5).send(mqtt.connect("reader", 5, False, 0, mqtt.HOUR + ONE_AT_A_TIME, login=login))
        reader.expect(mqtt.CONNACK)
        assert replay(reader) == 1
        first = reader.message()
        request = {"method": "PUT", "path": "access/roles/pump", "body": {"rules": EVERYTHING}}
        harm = call(node, "POST", "harm", {"request": request})[1]
        assert harm["effects"] == ["takes from the role pump the permission to replay"]
        put(node, "roles/pump", request["body"])
        writer.publish("t", b"new")
        reader.acknowledge(mqtt.PUBACK, first.packet_id)
        assert (first.payload, reader.message().payload) == (b"first", b"new")


def test_users_of_password_files_replay_if_a_setting_names_them(tmp_path):
    write_users(tmp_path / "users", "ann", "bob")
    write_users(tmp_path / "others", "ann", "bob")
    others = f'password_file = "{tmp_path}/others"'
    config = (f'allow_anonymous = true\naccess.password_file = "{tmp_path}/users"\naccess.replay_users = ["ann"]\n'
              + named_listener("a", others) + named_listener("b", f'{others}\nreplay_users = ["bob"]')
              + named_listener("c", 'replay_users = ["*"]'))
    with running(tmp_path, config) as node:
        codes = [[replay(enter(listener(node, "mqtt", at), "", login)) for login in (ANN, BOB)] for at in range(4)]
        assert codes == [[1, REFUSED], [REFUSED, REFUSED], [REFUSED, 1], [1, 1]]
        assert [replay(enter(listener(node, "mqtt", at), "")) for at in (0, 3)] == [REFUSED, 1]
        refusal(node, "in access.replay_users")


def test_a_node_without_access_control_keeps_replay(tmp_path):
    with running(tmp_path, named_listener("a", "allow_anonymous = true")) as node:
        put(node, "blocks/client_id/thief", {})
        put(node, "roles/unused", {"rules": EVERYTHING})
        assert [replay(enter(listener(node, "mqtt", at), "")) for at in (0, 1)] == [1, 1]
        put(node, "roles/anonymous", {"rules": EVERYTHING})
        assert replay(enter(node, "")) == REFUSED


def test_a_disabled_user_is_refused_whoever_else_knows_it(tmp_path):
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/jwt").write_bytes(KEY)
    write_users(tmp_path / "users", "ann")
    config = LISTENER + f'access.secrets_dir = "{tmp_path}/secrets"\n'
    config += named_listener("a", f'password_file = "{tmp_path}/users"')
    signed = ("other", token(KEY, sub="ann", exp=4_000_000_000))
    success = Answer(200, b'{"result": "success"}')
    with HttpTarget(lambda _: success) as service, running_cluster(tmp_path, lambda _: config) as nodes:
        first, second, third = nodes.values()
        stored = add_user(first, "ann")
        put(first, "users/ann/client_ids/own", {"password": "own"})
        put(first, "providers/tokens", {"position": 1, "jwt": {"secret_file": "jwt"}})
        put(first, "providers/service", {"position": 2, "http": {"url": service.url}})
        ways = [(second, "stored", stored), (second, "service", ANN), (third, "token", signed), (third, "own", ("ann", "own")),
                (listener(third, "mqtt", 1), "file", ANN)]
        clients, bystander = [enter(*way) for way in ways], enter(second, "bystander", BOB)
        request = {"method": "PATCH", "path": "access/users/ann", "body": {"disabled": True}}
        assert call(first, "POST", "harm", {"request": request})[1]["connections"] == len(ways)
        holdfast("user", "disable", "ann", "--http", first.http)
        assert [client.expect(mqtt.DISCONNECT)[0] for client in clients] == [REFUSED] * len(ways)
        assert [attempt(*way)[1] for way in ways] == [REFUSED] * len(ways)
        assert (Wire(second).log_in(*ANN), Wire(second).log_in(*BOB)) == (58, 0)
        assert all(said["reason"] for node in (second, third) for said in refusal(node, "is disabled")["reasons"])
        assert store(bystander, "t") == REFUSED, "it is still connected, and has no role"
        holdfast("user", "enable", "ann", "--http", first.http)
        assert [attempt(*way)[1] for way in ways] == [0] * len(ways)
        put(first, "client_ids/stolen", {"disabled": True})
        assert attempt(second, "stolen", BOB)[1] == REFUSED


def test_anonymous_clients_beside_users_have_only_their_role(tmp_path):
    def harm(*command):
        line = [binary(), *command, "--http", node.http]
        return subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True).stderr

    with running(tmp_path, "allow_anonymous = true\n" + named_listener("a", "allow_anonymous = true")) as node:
        early = enter(node, "early", will=mqtt.Will("will", b"gone")).subscribe("t")
        local = enter(listener(node, "mqtt", 1), "local")
        assert "harm: takes all permissions from anonymous clients" in harm("user", "add", "ann")
        assert "anonymous" not in harm("user", "add", "bob")
        assert store(local.subscribe("will"), "t") == 0
        for client in (early, enter(node, "late")):
            assert (store(client, "t"), granted(client, "#")) == (REFUSED, REFUSED)
        until(lambda: "there is no role anonymous" in json.dumps(call(node, "GET", "access/refusals")[1]))
        early.close()
        assert local.message().payload == b"gone"
        holdfast("role", "set", "anonymous", "--allow", "public/#", "--http", node.http)
        assert [store(enter(node, ""), topic) for topic in ("public/a", "t")] == [0, REFUSED]


@pytest.mark.parametrize("guard", ['password_file = "{}/users"', 'acl_file = "{}/acl"',
                                   'user_from_certificate = true\nproxy_from = ["127.0.0.1"]'])
def test_users_or_rules_of_one_listener_close_the_others_to_anonymous_clients(tmp_path, guard):
    write_users(tmp_path / "users", "ann")
    (tmp_path / "acl").write_text("topic public/#\n")
    config = named_listener("a", "allow_anonymous = true") + named_listener("b", "") + named_listener("c", guard.format(tmp_path))
    with running(tmp_path, LISTENER + config) as node:
        places = [node, listener(node, "mqtt", 2), listener(node, "mqtt", 1)]
        assert [attempt(place, "", None)[1] for place in places] == [REFUSED, REFUSED, 0]
        assert Wire(node).log_in(*ANN) == 58
        refusal(node, "(allow_anonymous)")


def test_an_acl_file_decides_about_anonymous_clients_beside_users(tmp_path):
    (tmp_path / "acl").write_text("topic public/#\n")
    with running(tmp_path, f'allow_anonymous = true\naccess.acl_file = "{tmp_path}/acl"\n') as node:
        add_user(node, "ann")
        assert [store(enter(node, ""), topic) for topic in ("public/a", "t")] == [0, REFUSED]


def test_an_operator_without_payloads_takes_access_away_and_gives_none(tmp_path):
    def status(method, path, body=None, who=None):
        return call(node, method, path if path == "harm" else f"access/{path}", body, who or plain)[0]

    with running(tmp_path) as node:
        for name, role in {"all": {"rules": EVERYTHING}, "more": {"rules": EVERYTHING}, "mounted": {"mount_point": "t/"},
                           "denied": {"rules": [{"deny": "both", "topic": "secret"}]}}.items():
            put(node, f"roles/{name}", role)
        ann = {"roles": ["all", "more", "denied", "mounted"], "client_ids": ["a", "b"]}
        put(node, "users/ann", ann | {"password": "kelp"})
        put(node, "users/bob", {})
        admin = administer(node)
        operators = [{"name": f"shift-{flag}", "role": "operator", "payloads": flag} for flag in (False, True)]
        plain, trusted = (bearer(call(node, "POST", "tokens", operator, admin)[1]["token"]) for operator in operators)
        for path in ("users/new", "client_ids/new", "users/ann/client_ids/new"):
            assert status("PUT", path, {}) == 403, path
        for change in [{"password": "kelp"}, {"password": "other"}, {"password_hash": "x"}, {"generate_password": True},
                       {"client_ids": []}, {"client_ids": ["c"]}, {"roles": ["all", "denied"]}, {"roles": ["all", "mounted"]}]:
            assert status("PATCH", "users/ann", change) == status("PUT", "users/ann", ann | change) == 403, change
        assert status("PATCH", "users/bob", {"roles": ["all"]}) == 403
        guess = {"method": "PATCH", "path": "access/users/ann", "body": {"password": "kelp"}}
        assert status("POST", "harm", {"request": guess}) == 403
        for change in [{"note": "left"}, {"client_ids": ["a"]}, {"roles": ["all", "denied", "mounted"]}, {"roles": []},
                       {"disabled": True}]:
            assert status("PATCH", "users/ann", change) == 204, change
        assert status("PATCH", "users/ann", {"disabled": False}) == status("PUT", "users/ann", {"client_ids": ["a"]}) == 403
        assert status("PUT", "blocks/user/ann", {}) == status("DELETE", "users/ann") == 204
        assert status("PUT", "users/new", {"roles": ["all"]}, trusted) == 200
