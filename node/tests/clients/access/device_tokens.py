"""Tokens, key sets and services as they were made for EMQX, TBMQ and the usual issuers."""

import base64
import contextlib
import http.server
import json
import select
import socket
import ssl
import subprocess
import threading
import urllib.parse

import pytest
import raw as mqtt
from access_api import EVERYTHING, attempt, enter, put, refusal, store, subscribed
from broker import call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import running
from provider_examples import shell, token

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
KEY, LATER, ANN = b"kelp" * 8, 4_000_000_000, ("ann", "kelp")


@pytest.fixture
def node(tmp_path):
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/jwt").write_bytes(b"\xef\xbb\xbf" + KEY + b"\r\n")
    with running(tmp_path, f'partitions = 1\naccess.secrets_dir = "{tmp_path}/secrets"\n') as broker:
        put(broker, "roles/all", {"rules": EVERYTHING})
        tokens(broker, roles_claim=True, rules_claims=["acl"])
        yield broker


def tokens(node, **settings):
    put(node, "providers/one", {"roles": ["all"], "jwt": {"secret_file": "jwt", **settings}})


def login(**claims):
    claims = {"sub": "ann", "exp": LATER} | claims
    return "any", token(KEY, **{name: value for name, value in claims.items() if value is not None})


def rule(permission, action, topic, **conditions):
    return {"permission": permission, "action": action, "topic": topic, **conditions}


def allowed(client, *topics):
    return [topic for topic in topics if store(client, topic) == 0]


def test_the_first_rule_of_emqx_that_matches_decides(node):
    acl = [rule("allow", "publish", "t/${clientid}"), rule("deny", "all", "t/#"), rule("allow", "publish", "t/late"),
           rule("deny", "publish", "u/${username}"), rule("deny", "publish", "u/state", retain=True),
           rule("deny", "subscribe", "eq u/#"), rule("deny", "subscribe", "u/hidden"), rule("allow", "all", "u/#"),
           rule("allow", "subscribe", "eq e/#", qos=[1]), rule("allow", "publish", "q", qos=0)]
    client = enter(node, "pump", login(acl=acl), will=mqtt.Will("t/pump", b"gone"))
    topics = ["t/pump", "t/late", "t/${clientid}", "u/ann", "u/state", "q", "none"]
    assert allowed(client, *topics) == ["t/pump", "u/state"]
    assert store(client, "u/state", retain=True) == 0x87
    asked = [("u/#", 0), ("u/+", 0), ("$queue/u/+", 0), ("e/#", 1), ("e/#", 0), ("e/a", 1), ("#", 0)]
    assert [one for one in asked if subscribed(client, *one)] == [("u/+", 0), ("e/#", 1)]
    client.subscribe("u/+").subscribe("e/#", 1)
    other = enter(node, "other", login()).subscribe("t/#").publish("u/hidden").publish("u/a").publish("e/a")
    assert [client.message().topic for _ in range(2)] == ["u/a", "e/a"]
    client.close()
    assert other.message().payload == b"gone"
    assert attempt(node, "pump", login(acl=acl), will=mqtt.Will("u/state", retain=True))[1] == 0x87


def test_the_lists_of_emqx_have_placeholders_and_exact_topics(node):
    for more in [{}, {"sub": ["eq s/#"]}]:
        client = enter(node, "pump", login(acl={"pub": ["t/${clientid}"], "all": ["u/%u"], **more}))
        assert allowed(client, "t/pump", "t/${clientid}", "u/ann", "u/%u") == ["t/pump", "u/ann"]
        assert (subscribed(client, "s/#"), subscribed(client, "s/a")) == (bool(more), False)


def test_what_is_not_understood_refuses_the_client(node):
    for acl, named in [([rule("deny", "all", "${zone}/#")], "${zone}"), ({"pub": ["${peerhost}"]}, "${peerhost}"),
                       ([rule("allow", "all", "#", ipaddr="192.0.2.1")], "ipaddr"),
                       ({"all": ["#"], "deny": ["a"]}, "is not pub, sub"),
                       ([rule("deny", "connect", "#")], "is not publish"), ([{"deny": "both", "topic": "eq a"}], "`eq`")]:
        assert attempt(node, "pump", login(acl=acl))[1] == 0x87
        refusal(node, named)


def test_the_claims_of_an_issuer_can_be_expressed(node):
    good = {"sub": None, "username": "bob", "aud": "b", "scope": "openid mqtt", "roles": ["App.Read"],
            "realm_access": {"roles": ["own", "offline_access"]}}
    assert attempt(node, "", login(**good | {"aud": None}))[1] == 0x87
    refusal(node, "jwt.user_claim")
    require = [{"claim": "aud", "any_of": ["a", "b"]}, {"claim": "scope", "all_of": ["mqtt"]},
               {"claim": "realm_access.roles", "all_of": ["own"]}]
    put(node, "roles/own", {"rules": [{"allow": "both", "topic": "${user}"}]})
    for claim, topics in [(True, []), (False, ["bob", "a"]), (None, ["bob", "a"]), ("realm_access.roles", ["bob"])]:
        tokens(node, require=require, user_claim="username", roles_claim=claim)
        assert allowed(enter(node, "", login(**good)), "bob", "a") == topics
    for bad in [{"aud": ["c", "x b"]}, {"scope": "openid mqtts"}, {"realm_access": {}}]:
        assert attempt(node, "", login(**good | bad))[1] == 0x87


def test_a_token_leaves_neither_its_rules_nor_the_mount_point_of_its_provider(node):
    assert allowed(enter(node, "", login(acl=[rule("allow", "all", "a")], roles=["all"])), "a", "b") == ["a"]
    put(node, "roles/all", {"mount_point": "t/${user}/"})
    assert allowed(enter(node, "", login(acl={"all": ["t/ann/a", "b"]})), "a", "b") == ["a"]


def test_expired_and_foreign_tokens_with_a_good_signature_lock_nobody_out(node):
    put(node, "providers/first", {"basic": {}})
    assert {attempt(node, "", login(exp=1_000_000 + number))[1] for number in range(14)} == {0x87}
    assert {attempt(node, "", login(aud=f"wiki-{number}"))[1] for number in range(7)} == {0x87}
    enter(node, "", login())


@contextlib.contextmanager
def serving(answer, certs=None):
    """An HTTP server and proxy. `answer` makes status, headers and body for a request."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
            server.requests.append(self)
            status, headers, body = answer(self)
            self.send_response(status)
            for header in headers.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(b"" if body is None else json.dumps(body).encode())

        def do_POST(self):
            self.do_GET()

        def do_CONNECT(self):
            server.requests.append(self)
            with socket.create_connection(("127.0.0.1", int(self.path.split(":")[1]))) as target:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                ends = {target: self.connection, self.connection: target}
                while data := (source := select.select(ends, [], [])[0][0]).recv(65_536):
                    ends[source].sendall(data)

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests, server.url = [], f"http://127.0.0.1:{server.server_port}"
        if certs:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certs / "server.pem", certs / "server.key")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def issuer(folder):
    """A key set, and a login with a token that it verifies."""
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    modulus = shell("openssl genrsa -out issuer.key 2048 && openssl rsa -in issuer.key -noout -modulus", folder).split("=")[1]
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, {"sub": "ann", "exp": LATER}))
    signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", folder / "issuer.key"], input=signed.encode())
    return {"keys": [{"kty": "RSA", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}]}, ("ann", f"{signed}.{encode(signature)}")


def test_a_key_set_is_read_through_firewall_redirect_private_authority_and_proxy(node, tmp_path):
    def answer(request):
        path = urllib.parse.urlsplit(request.path).path
        if "User-Agent" not in request.headers:
            return 403, {"Content-Length": 0}, None
        target = {"/old": "/id/moved", "/id/moved": "keys", "/away": f"{proxy.url}/id/keys"}.get(path)
        body = keys if path == "/id/keys" else {}
        return 302 if target else 200, {"Location": target, "Content-Length": len(json.dumps(body))}, body

    (keys, signed), certs = issuer(tmp_path), tmp_path / "certs"
    holdfast("cert", "server", "--out", certs, "--hosts", "127.0.0.1,issuer.invalid")
    with serving(answer, certs) as secure, serving(answer) as proxy:
        port, ca = secure.server_port, (certs / "ca.pem").read_text()
        put(node, "providers/one", {"jwt": {"jwks_url": f"https://127.0.0.1:{port}/away", "ca": ca}})
        until(lambda: "a redirect leads to another" in "".join(node.lines))
        assert (attempt(node, "", signed)[1], proxy.requests) == (0x88, [])
        for url, through in [(f"https://127.0.0.1:{port}/old", None), (f"https://issuer.invalid:{port}/old", proxy.url),
                             ("http://issuer.invalid/old", proxy.url)]:
            put(node, "providers/one", {"jwt": {"jwks_url": url, "ca": ca, "proxy": through}})
            until(lambda: attempt(node, "", signed)[1] == 0, seconds=30)


def test_logins_share_a_connection_to_their_service_and_a_closed_one_refuses_nobody(node):
    success = b'{"result": "success"}'
    with HttpTarget(lambda _: Answer(body=success)) as service:
        put(node, "providers/one", {"http": {"url": service.url}})
        assert [attempt(node, "", (f"ann-{number}", "kelp"))[1] for number in range(5)] == [0] * 5
        assert (len(service.requests), service.connections) == (5, 1)
        # The service closes the idle connection just when the next request arrives.
        service.script = lambda _: None if len(service.requests) == 6 else Answer(body=success)
        assert attempt(node, "", ("bob", "kelp"))[1] == 0
        assert (len(service.requests), service.connections) == (7, 2)
        # A request that ends each connection is not repeated for ever.
        service.script = lambda _: None
        assert attempt(node, "", ("eve", "kelp"))[1] == 0x88 and len(service.requests) <= 9


def test_a_request_has_each_header_once_and_the_placeholders_of_other_brokers(node):
    body = {"u": "${username}", "c": "${clientid}@${clientId}", "p": "${password}"}
    forms = {"application/json": json.loads, "application/x-www-form-urlencoded": lambda text: dict(urllib.parse.parse_qsl(text))}
    with serving(lambda _: (200, {}, {"result": "success", "expires": LATER + 0.5})) as service:
        for kind, parse in forms.items():
            put(node, "providers/one", {"http": {"url": service.url, "headers": {"Content-Type": kind}, "body": body}})
            enter(node, "${password}", ("ann", 'a&u="b'))
            assert service.requests[-1].headers.get_all("content-type") == [kind]
            assert parse(service.requests[-1].body.decode()) == {"u": "ann", "c": "${password}@${password}", "p": 'a&u="b'}
        for setting, value in [("body", {"a": ["x${peerhost}"]}), ("ca", "/etc/ca.pem"), ("headers", {"a": "${username}"})]:
            status, problem = call(node, "PUT", "access/providers/one", {"http": {"url": service.url, setting: value}})
            assert (status, f"`{setting}`" in problem["detail"]) == (400, True)


ANSWERS = {
    "emqx": [(200, {"result": "allow", "is_superuser": False, "client_attrs": {}, "expire_at": LATER}, ["a", "b"]),
             (200, {"result": "allow", "acl": [rule("allow", "publish", "a")]}, ["a"]), (204, None, ["a", "b"]),
             (200, {"result": "allow", "is_superuser": True, "acl": []}, ["a", "b"]), (200, {"result": "deny"}, 0x87),
             (200, {"result": "ignore"}, 0x87), (200, {}, 0x87), (403, {"result": "allow"}, 0x87), (500, None, 0x88)],
    "tbmq": [(200, {"result": "SUCCESS", "clientType": "DEVICE", "authRules": {"pubAuthRulePatterns": ["a.*"]}}, ["a"]),
             (200, None, ["a", "b"]), (200, {"result": "failure"}, 0x87), (200, {"result": "skipped"}, 0x87), (401, None, 0x87),
             (200, False, 0x88)],
    "holdfast": [(200, {"result": "allow"}, 0x88), (204, None, 0x88)],
}


@pytest.mark.parametrize("dialect", ANSWERS)
def test_a_service_is_understood_in_its_dialect(node, dialect):
    answers = ((status, {}, body) for status, body, _ in ANSWERS[dialect])
    with serving(lambda _: next(answers)) as service:
        put(node, "providers/one", {"roles": ["all"], "http": {"url": service.url, "dialect": dialect}})
        for _, body, expected in ANSWERS[dialect]:
            client, code = attempt(node, "", ANN)
            assert (code or allowed(client, "a", "b")) == expected, body
        assert json.loads(service.requests[0].body)["user" if dialect == "holdfast" else "username"] == "ann"


def test_a_token_in_place_of_the_user_name_is_not_among_the_refusals(node):
    _, signed = login()
    assert attempt(node, "mixed-up", (signed, "kelp"))[1] == 0x87
    assert refusal(node, "mixed-up")["user"] is None


def test_an_unverified_email_address_neither_names_nor_admits_a_client(node):
    def codes():
        return [attempt(node, "", login(email="a@b.example", email_verified=flag))[1] for flag in (True, None, False, "false")]

    assert codes() == [0] * 4
    for settings in ({"user_claim": "email"}, {"claims": {"email": "a@b.example"}}, {"roles_claim": "email"},
                     {"require": [{"claim": "email", "any_of": ["a@b.example"]}]}):
        tokens(node, **settings)
        assert codes() == [0, 0x87, 0x87, 0x87], settings
    refusal(node, "has not verified")
    tokens(node, user_claim="email", require=[{"claim": "email_verified", "any_of": [True, None]}])
    assert codes() == [0, 0, 0x87, 0x87]
    tokens(node, user_claim="email", require=[{"claim": "email_verified", "any_of": [True, False]}])
    assert attempt(node, "", login(email="a@b.example", email_verified=False))[1] == 0


def test_a_token_gives_only_what_the_provider_names(node):
    put(node, "roles/device", {"rules": [{"allow": "both", "topic": "own"}]})

    def provider(**settings):
        put(node, "providers/one", {"roles": ["device"], "jwt": {"secret_file": "jwt", **settings}})

    def topics(**claims):
        client, code = attempt(node, "pump", login(**claims))
        return code or allowed(client, "own", "listed", "other")

    provider()
    assert [topics(aud=audience, roles=["all"]) for audience in ("wiki", ["wiki"], None)] == [0x87, 0x87, ["own"]]
    refusal(node, "the provider names none")
    provider(claims={"aud": "mqtt"}, user_claim="name")
    good = {"aud": ["wiki", "mqtt"], "name": "ann"}
    assert topics(**good, roles=["all"]) == ["own"]
    assert [topics(**good | rules) for rules in ({"acl": {"pub": ["#"]}}, {"pub": ["#"]}, {"sub": ["#"]})] == [0x87] * 3
    refusal(node, "does not name their claim")
    provider(claims={"aud": "mqtt"}, user_claim="name", roles_claim="roles", rules_claims=["pub"])
    assert topics(**good, roles=["all"]) == ["own", "listed", "other"]
    assert (topics(**good, pub=["listed"]), topics(**good, pub=["listed"], acl=[])) == (["listed"], 0x87)


def test_a_list_in_sub_has_the_filters_of_a_token_with_a_good_signature(node):
    tokens(node, user_claim="name", rules_claims=["sub"])
    client = enter(node, "pump", login(name="ann", sub=["a/#"]))
    assert (subscribed(client, "a/b"), subscribed(client, "b")) == (True, False)
    assert attempt(node, "pump", ("any", token(b"reef" * 8, name="ann", sub=["#"], exp=LATER)))[1] == 0x87


def test_a_provider_with_an_audience_is_shown_as_written_and_saved_again_without_harm(node):
    written = {"roles": ["all"], "jwt": {"secret_file": "jwt", "claims": {"aud": "mqtt"}}}
    request = {"method": "PUT", "path": "access/providers/one", "body": written}
    [effect] = call(node, "POST", "harm", {"request": request})[1]["effects"]
    assert "no permissions from `roles` and `acl`" in effect
    put(node, "providers/one", written)
    client, shown = enter(node, "pump", login(aud="mqtt")), call(node, "GET", "access/providers/one")[1]
    put(node, "providers/one", written)
    assert (shown["jwt"], call(node, "GET", "access/providers/one")[1]) == (written["jwt"], shown)
    assert allowed(client, "a") == ["a"]
    trial = {"provider": written, "client_id": "pump", "password": login(aud="mqtt", roles=["other"])[1].decode()}
    assert call(node, "POST", "access/providers/one/test", trial)[1]["roles"] == ["all"]


def test_a_string_is_a_role_only_if_its_claim_is_named(node):
    put(node, "roles/device", {"rules": [{"allow": "both", "topic": "own"}]})
    assert attempt(node, "pump", login(roles="device"))[1] == 0x87
    refusal(node, "to take a string as one role")
    tokens(node, roles_claim="roles")
    assert allowed(enter(node, "pump", login(roles="device")), "own", "other") == ["own"]


def test_a_modulus_may_have_a_leading_zero_and_padding(node, tmp_path):
    def openssl(line, data=None):
        return subprocess.run(["openssl", *line.split()], input=data, cwd=tmp_path, check=True, capture_output=True).stdout

    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    def is_admitted(key):
        parts = [{"alg": "RS256", "kid": key["kid"]}, {"sub": "ann", "exp": LATER}]
        signed = b".".join(encoded(json.dumps(part).encode()) for part in parts)
        password = signed + b"." + encoded(openssl("dgst -sha256 -sign rsa", signed))
        return attempt(node, "pump", ("any", password.decode()))[1] == 0

    openssl("genrsa -out rsa 2048")
    modulus = bytes.fromhex(openssl("rsa -in rsa -noout -modulus").decode().split("=")[1])
    forms = [encoded(b"\0" + modulus), base64.urlsafe_b64encode(modulus), base64.b64encode(b"\0" + modulus)]
    keys = [{"kty": "RSA", "kid": str(at), "e": "AAEAAQ==", "n": form.decode()} for at, form in enumerate(forms)]
    with HttpTarget(lambda _: Answer(200, json.dumps({"keys": keys}).encode())) as issuer:
        put(node, "providers/one", {"roles": ["all"], "jwt": {"jwks_url": issuer.url}})
        until(lambda: all(map(is_admitted, keys)))
