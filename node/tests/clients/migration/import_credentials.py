"""Users, hashes and rules of EMQX and TBMQ, stored in a running cluster."""

import base64
import csv
import hashlib
import hmac
import json
import socket

import pytest
import raw as mqtt
from access_api import attempt, enter, store, subscribed
from broker import call, holdfast, until
from import_configuration import over_tls
from import_site import Site, login, rights, run, succeeds
from integration_api import running, running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
# Of kelp, by crypt(3).
BCRYPT = "$2a$10$abcdefghijklmnopqrstuuT8Jvj39xkvbS90g5kjfZiwgac4ZsYbG"
SALT = b"00112233445566778899aabbccddeeff"
ACL = """%% The shape of EMQX's default, with rules of a site.
{allow, {username, {re, "^dash.*$"}}, subscribe, ["$SYS/#"]}.
{allow, {ipaddr, "127.0.0.2"}, all, ["$SYS/#", "#"]}.
{deny, all, subscribe, ["$SYS/#", {eq, "#"}, {eq, "+/#"}]}.
{deny, all, {publish, [{retain, true}]}, ["#"]}.
{deny, all, all, ["own/#"]}.
{allow, all}."""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("imports")) as found:
        yield list(found.values())


def secret(node, user):
    return call(node, "GET", f"access/users/{user}")[1]["secret"]["kind"]


@pytest.mark.parametrize(("digest", "flags", "kinds"), [
    (BCRYPT, "", ["bcrypt", "bcrypt"]),
    (hashlib.sha256(SALT + b"kelp").hexdigest(), "--salt-position prefix", ["sha256", "argon2id"]),
    (hashlib.sha512(b"kelp" + SALT).hexdigest(), "", ["sha512", "argon2id"]),
    (hashlib.pbkdf2_hmac("sha256", b"kelp", SALT, 4096, 40).hex(), "--hash pbkdf2 --mac-fun sha256 --iterations 4096",
     ["pbkdf2", "argon2id"]),
])
def test_a_hash_works_as_it_is_and_a_weak_one_is_replaced_for_good(nodes, tmp_path, name, digest, flags, kinds):
    users = Site(tmp_path).write("users.csv", f"user_id,password_hash,salt,is_superuser;{name},{digest},{SALT.decode()},false")
    command = ["import", "emqx", "--users", users, "--no-match", "allow", *flags.split(), "--http", nodes[0].http]
    succeeds(*command, "--dry-run")
    assert call(nodes[0], "GET", f"access/users/{name}")[0] == 404
    succeeds(*command)
    assert attempt(nodes[1], "", (name, "wrong"))[1] == 0x87 and secret(nodes[0], name) == kinds[0]
    client = enter(nodes[1], "", login(name))
    until(lambda: secret(nodes[0], name) == kinds[1], seconds=60)
    succeeds(*command)
    assert (secret(nodes[0], name), rights(nodes[2], name, ["a"]), store(client, "a")) == (kinds[1], ["a"], 0)


def test_rules_of_emqx_count_in_their_order_for_clients_and_wills(nodes, tmp_path):
    site = Site(tmp_path)
    users = [{"user_id": user, "password": "kelp", "is_superuser": user == "root"} for user in ("ann", "dashboard", "root")]
    rules = {"data": [{"username": "ann", "rules": [{"permission": "allow", "action": "all", "topic": "own/${clientid}"}]}]}
    files = {"--users": json.dumps(users), "--acl": ACL, "--rules": json.dumps(rules)}
    command = ["import", "emqx", *(f"{flag}={site.write(flag, text)}" for flag, text in files.items()), "--first", "rules"]
    assert '"root" is a superuser' in succeeds(*command, "--http", nodes[0].http)
    asked = ["a", "own/c", "own/d"], ["#", "a/#", "$SYS/none"]
    until(lambda: rights(nodes[1], "ann", *asked) == ["a", "own/c", "a/#"])
    until(lambda: rights(nodes[2], "dashboard", *asked) == ["a", "a/#", "$SYS/none"])
    witness = enter(nodes[0], "", login("root")).subscribe("#", 1)
    ann, near = enter(nodes[1], "c", login("ann"), will=mqtt.Will("own/c", qos=1)), mqtt.Raw(nodes[1], 5)
    near.socket = socket.create_connection((nodes[1].host, nodes[1].port), 10, ("127.0.0.2", 0))
    near.send(mqtt.connect("near", 5, login=login("ann"), will=mqtt.Will("own/d", qos=1))).expect(mqtt.CONNACK)
    succeeds(*command, "--http", nodes[2].http)
    assert store(ann, "a", retain=True) == 0x87 and subscribed(near, "#")
    for client, topic in [(ann, "own/c"), (near, "own/d")]:
        client.close()
        assert witness.message().topic == topic
    question = ["access", "test", "--user", "ann", "--publish", "own/client", "--http", nodes[0].http]
    assert "allowed by a rule of the user" in succeeds(*question)
    succeeds("user", "roles", "ann", "--http", nodes[0].http)
    assert rights(nodes[1], "ann", *asked) == []


def b64(data):
    return base64.b64encode(data).decode()


SALTED = hashlib.pbkdf2_hmac("sha512", b"kelp", SALT, 4096)
CLIENT_KEY, SERVER_KEY = (hmac.digest(SALTED, name, "sha512") for name in (b"Client Key", b"Server Key"))
STORED_KEY = hashlib.sha512(CLIENT_KEY).digest()


def by_scram(node, user):
    method, first = b"\x15" + mqtt.string("SCRAM-SHA-512") + b"\x16", f"n={user},r=nonce"
    client = mqtt.Raw(node, 5).send(mqtt.connect("s", 5, props=method + mqtt.string(f"n,,{first}")))
    challenge = dict(mqtt.take_properties(client.expect(mqtt.AUTH)[1:])[0])[0x16].decode()
    assert challenge.endswith(f",s={b64(SALT)},i=4096")
    last = f"c=biws,{challenge.split(',')[0]}"
    signature = hmac.digest(STORED_KEY, f"{first},{challenge},{last}".encode(), "sha512")
    proof = b64(bytes(a ^ b for a, b in zip(CLIENT_KEY, signature, strict=True)))
    client.send(mqtt.packet(0xF0, b"\x18" + mqtt.block(5, method + mqtt.string(f"{last},p={proof}"))))
    assert client.expect(mqtt.CONNACK)[1] == 0
    return client


def patterns(pattern):
    return {"pubAuthRulePatterns": [pattern], "subAuthRulePatterns": None}


def export(path, rows):
    with path.open("w") as file:
        cells = [(number, kind, json.dumps(value)) for number, (kind, value) in enumerate(rows)]
        csv.writer(file).writerows([("name", "credentials_type", "credentials_value"), *cells])
    return path


def test_the_table_of_tbmq_brings_basic_scram_and_certificates(tmp_path):
    site, keys = Site(tmp_path), {"salt": b64(SALT), "serverKey": b64(SERVER_KEY), "storedKey": b64(STORED_KEY)}
    holdfast("cert", "server", "--out", tmp_path)
    for name in ("pump-1", "pump-x"):
        holdfast("cert", "client", "--out", tmp_path, "--name", name)
    table = export(tmp_path / "credentials.csv", [
        ("MQTT_BASIC", {"clientId": "c", "userName": "ann", "password": BCRYPT, "authRules": patterns("a/.*")}),
        ("MQTT_BASIC", {"clientId": "open", "userName": None, "password": None, "authRules": patterns("b")}),
        ("MQTT_BASIC", {"userName": "tbmq_websockets_username", "authRules": patterns(".*")}),
        ("SCRAM", keys | {"userName": "sam", "algorithm": "SHA_512", "authRules": patterns("b")}),
        ("X_509", {"certCnPattern": "ump", "certCnIsRegex": True, "authRulesMapping": {r"\d": patterns("a/${cn}")}}),
    ])
    config = site.write("listener", """[listener.tls]; kind = "mqtts"; address = "127.0.0.1:0"; cert = ["~/server.pem"]
        key = ["~/server.key"]; client_certificate = "required"; client_ca = "~/ca.pem" """)
    with running(tmp_path, config.read_text()) as node:
        site.ports["tls"], topics = node.addresses["mqtts"][0], ["a/pump-1", "b"]
        code, text = run("import", "tbmq", table, "--http", node.http)
        assert code == 1 and "line 3: error" in text and rights(node, None, topics) == topics, text
        succeeds("import", "tbmq", table, "--allow-no-password", "--http", node.http)
        clients = [("ann", "c"), ("ann", "d"), (None, "open"), (None, "c"), ("tbmq_websockets_username", "c"), ("sam", "c")]
        assert [rights(node, user, topics, ["b"], one) for user, one in clients] == [topics[:1], 0x87, ["b"], 0x87, 0x87, 0x87]
        assert over_tls(site, "tls", certificate="pump-x") is None
        connected = [by_scram(node, "sam"), over_tls(site, "tls", certificate="pump-1")]
        succeeds("import", "tbmq", table, "--allow-no-password", "--http", node.http)
        assert [[store(client, topic) for topic in topics] for client in connected] == [[0x87, 0], [0, 0x87]]
        assert call(node, "PATCH", "access/client_ids/open", {"password": "kelp"})[0] < 300
        assert rights(node, None, client_id="open") == 0x87


def test_nothing_is_stored_if_a_hash_costs_too_much_or_the_node_would_refuse_a_user(tmp_path):
    with running(tmp_path, f'access.password_file = "{Site(tmp_path).users("users", "bob")}"') as node:
        for user, digest, cause in [("cat", BCRYPT.replace("$10$", "$15$"), "cost 14"), ("bob", BCRYPT, "password file")]:
            rows = [("MQTT_BASIC", {"userName": one, "password": text}) for one, text in [("ann", BCRYPT), (user, digest)]]
            code, text = run("import", "tbmq", export(tmp_path / "table", rows), "--http", node.http)
            assert code == 1 and "line 3: error" in text and cause in text, text
            assert [call(node, "GET", f"access/{kind}")[1]["items"] for kind in ("users", "roles")] == [[], []]


def test_spaces_around_a_password_of_emqx_do_not_belong_to_it(nodes, tmp_path):
    users = Site(tmp_path).write("users.csv", "user_id, password, is_superuser;spaced, kelp, false")
    succeeds("import", "emqx", "--users", users, "--http", nodes[0].http)
    assert attempt(nodes[0], "", login("spaced"))[1] == 0
