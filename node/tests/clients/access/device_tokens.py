"""Key sets and services as they were made for EMQX, TBMQ and the usual issuers. Tokens are tested on the testbed."""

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
from access_api import EVERYTHING, attempt, enter, put, refusal
from broker import call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import running
from provider_examples import shell, token

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
LATER = 4_000_000_000


@pytest.fixture
def node(tmp_path):
    with running(tmp_path, "partitions = 1\n") as broker:
        put(broker, "roles/all", {"rules": EVERYTHING})
        yield broker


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


def test_a_trial_takes_only_the_claims_that_the_provider_names_and_no_refusal_lists_a_token(tmp_path):
    key = b"kelp" * 8
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/jwt").write_bytes(key)
    signed = token(key, sub="ann", exp=LATER, aud="mqtt", roles=["other"])
    provider = {"roles": ["all"], "jwt": {"secret_file": "jwt", "claims": {"aud": "mqtt"}}}
    with running(tmp_path, f'access.secrets_dir = "{tmp_path}/secrets"\n') as node:
        put(node, "roles/all", {"rules": EVERYTHING})
        put(node, "providers/one", provider)
        trial = {"provider": provider, "client_id": "pump", "password": signed.decode()}
        assert call(node, "POST", "access/providers/one/test", trial)[1]["roles"] == ["all"]
        assert attempt(node, "mixed-up", (signed, "kelp"))[1] == 0x87
        assert refusal(node, "mixed-up")["user"] is None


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
