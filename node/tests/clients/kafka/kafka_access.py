"""Kafka clients have the users, certificates, rights, blocks and limits of MQTT."""

import time

import pytest
from access_api import EVERYTHING, add_user, enter, put, refusal, store
from broker import call, holdfast
from integration_api import running
from kafka_clients import CLIENTS, LISTENER, address, by_kcat, kafka_cluster, kcat, librdkafka_login, put_view
from kafka_wire import Wire, advance, array, fetch_request, request, sized, string
from provider_examples import token

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
KEY, ANN = b"kelp" * 8, ("ann", "open sesame")
PROXIED = 'listener.proxied = {kind = "kafka", address = "127.0.0.1:0", proxy_from = ["127.0.0.1"]}\n'
FAR = b"PROXY TCP4 192.0.2.7 127.0.0.1 5000 9092\r\n"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("kafka")
    (folder / "secrets").mkdir()
    (folder / "secrets/jwt").write_bytes(KEY)
    holdfast("cert", "server", "--out", folder)
    holdfast("cert", "client", "--out", folder, "--name", "diver")
    settings = f"""partitions = 1
        access.secrets_dir = "{folder}/secrets"
        [listener.secure]
        kind = "kafkas"
        address = "127.0.0.1:0"
        cert = ["{folder}/server.pem"]
        key = ["{folder}/server.key"]
        client_certificate = "optional"
        client_ca = "{folder}/ca.pem"
    """
    with running(folder, LISTENER + PROXIED + settings) as broker:
        put(broker, "roles/bi", {"rules": EVERYTHING})
        put(broker, "users/ann", {"password": ANN[1], "roles": ["bi"], "scram": True})
        put(broker, "certificates/divers", {"common_name": "diver", "roles": ["bi"]})
        for kind in ("basic", "scram", "certificate"):
            put(broker, f"providers/{kind}", {kind: {}})
        put(broker, "providers/jwt", {"roles": ["bi"], "jwt": {"secret_file": "jwt"}})
        put_view(broker, "sensors", readers=["role:bi"])
        put_view(broker, "public", "sensors/#", readers=["*"])
        store(enter(broker, "pump", ANN), "sensors/1", b"7")
        yield broker


def logged_in(node, login):
    wire = Wire(node)
    assert wire.log_in(*login) == 0
    return wire


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
@pytest.mark.parametrize("read", CLIENTS)
def test_each_client_logs_in_by_each_mechanism(node, name, read, mechanism):
    assert [one.value for one in read(node, "sensors", name, (mechanism, *ANN))] == ["7"]


def test_over_tls_a_certificate_or_a_password_admits(node):
    tls = {"security.protocol": "ssl", "ssl.ca.location": node.directory / "ca.pem"}
    [cert], [key] = (node.directory.glob(f"*diver.{ending}") for ending in ("pem", "key"))
    password = librdkafka_login(("PLAIN", *ANN)) | {"security.protocol": "sasl_ssl"}
    for login, output in [({"ssl.certificate.location": cert, "ssl.key.location": key}, "7\n"), (password, "7\n"), ({}, "")]:
        assert kcat(address(node, "kafkas"), "-eCt", "sensors", settings=tls | login).stdout == output


def test_wrong_logins_are_refused(node, name):
    assert Wire(node).fetch("public", {0: 0}) == {}
    assert [Wire(node).log_in(*login) for login in [("ann", "wrong"), (*ANN, "bob"), add_user(node, name, mount_point="a/")]] == [
        58
    ] * 3
    assert Wire(node, 1, FAR).log_in(*ANN) == 33
    assert "not authorized" in kcat(address(node), "-Lm1", settings=librdkafka_login(("SCRAM-SHA-256", "ann", "wrong"))).stderr
    halfway = Wire(node)
    halfway.ask(request(17, 1, string("SCRAM-SHA-256")))
    assert halfway.ask(request(36, 1, sized(b"n,,n=ann,r=abc"))).take("h") == (0,)
    assert halfway.fetch("public", {0: 0}) == {}


def test_a_token_admits_until_it_expires_also_after_the_old_handshake(node):
    wire = Wire(node)
    wire.ask(request(17, 0, string("PLAIN")))
    assert wire.send(b"\0eve\0" + token(KEY, sub="eve", exp=int(time.time()) + 5)).input.read(4) == bytes(4)
    assert advance({}, wire.fetch("sensors", {0: 0})) == 1
    wire.socket.settimeout(120)
    assert wire.receive() is None


def test_a_reader_has_to_be_named_and_needs_the_whole_right(node, name):
    unnamed = add_user(node, name)
    partial = add_user(node, f"{name}-part", rules=[*EVERYTHING, {"deny": "both", "topic": "sensors/secret"}])
    for login, errors in [(unnamed, [29, 0, 3]), (partial, [29, 29, 29])]:
        assert [logged_in(node, login).fetch(view, {0: 0})[0].error for view in ("sensors", "public", "missing")] == errors
    assert logged_in(node, unnamed).commit(name, "sensors", {0: 0}) == {29}
    listed = kcat(address(node), "-L", settings=librdkafka_login(("PLAIN", *unnamed))).stdout
    assert '"public"' in listed and "sensors" not in listed
    logged_in(node, unnamed).ask(request(3, 1, array(string("sensors"))))
    refusal(node, "does not name this client")


def test_a_group_belongs_to_its_user_until_it_is_released(node, name):
    owner, other = logged_in(node, ANN), logged_in(node, add_user(node, name))
    watcher = logged_in(node, add_user(node, f"{name}-lag", kafka_groups="read"))
    assert [wire.commit(name, "public", {0: 1}) for wire in (owner, other, watcher)] == [{0}, {30}, {30}]
    assert [wire.ask(request(15, 0, array(string(name)))).take("4xh")[0] for wire in (owner, other, watcher)] == [0, 30, 0]
    assert [string(name) in wire.ask(request(16, 0)).read() for wire in (other, watcher)] == [False, True]
    holdfast("group", "release", name, "--http", node.http)
    assert [wire.commit(name, "public", {0: 1}) for wire in (other, owner)] == [{0}, {30}]


def test_the_rate_of_a_role_shortens_answers(node, name):
    put_view(node, name, readers=[f"user:{name}"])
    wire, pump, offsets = logged_in(node, add_user(node, name, limits={"messages_out": ["3/h"]})), enter(node, name, ANN), {0: 0}
    for _ in range(5):
        store(pump, name)
    assert [advance(offsets, wire.fetch(name, offsets)) for _ in range(2)] == [3, 0]
    put(node, f"roles/{name}", {"rules": EVERYTHING})
    assert advance(offsets, wire.fetch(name, offsets)) == 2


def test_a_view_without_readers_is_for_loopback_until_access_control_begins(tmp_path):
    with running(tmp_path, LISTENER + PROXIED + "allow_anonymous = true\n") as node:
        put_view(node, "open")
        near = Wire(node)
        assert [wire.fetch("open", {0: 0})[0].error for wire in (near, Wire(node, 1, FAR))] == [0, 29]
        assert by_kcat(node, "open") == []
        user = logged_in(node, add_user(node, "ann"))
        assert [wire.fetch("open", {0: 0})[0].error for wire in (near, user)] == [29, 29]
        assert call(node, "PUT", "kafka/views/more", {"topics": ["#"]})[0] == 400


def test_no_answer_has_a_record_after_another_node_has_confirmed_a_withdrawal(tmp_path):
    withdrawals = {
        "user": ("DELETE", "access/users/user"),
        "role": ("PUT", "access/roles/role", {"rules": []}),
        "reader": ("PUT", "kafka/views/reader", {"topics": ["reader/#"], "readers": []}),
        "view": ("DELETE", "kafka/views/view"),
        "block": ("PUT", "access/blocks/user/block", {}),
    }
    with kafka_cluster(tmp_path, 3, 1) as (serving, other, _):
        pump = enter(other, "pump", add_user(other, "pump"))
        for name, withdrawal in withdrawals.items():
            put_view(other, name, readers=[f"user:{name}"])
            wire, offsets = logged_in(serving, add_user(other, name)), dict.fromkeys(range(6), 0)
            store(pump, name)
            assert advance(offsets, wire.fetch(name, offsets, wait=30_000)) == 1
            wire.send(fetch_request(name, offsets, wait=30_000))
            assert call(other, *withdrawal)[0] == 204
            store(pump, name)
            assert all(part.error and not part.data for part in wire.fetched().values()), name
