"""The examples of docs/guides/providers.md in their order, and the keys, tokens and certificates that are refused."""

import base64
import hmac
import json
import os
import pathlib
import re
import signal
import ssl
import subprocess
import time
import types

import pytest
import raw as mqtt
from access_api import administer, attempt, enter, put, store
from broker import binary, call, holdfast, until
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
PAGE = pathlib.Path(__file__).parents[4] / "docs/guides/providers.md"
NOT_AUTHORIZED = 0x87


def shell(script, directory):
    path = f"{pathlib.Path(binary()).parent}:{os.environ['PATH']}"
    return subprocess.run(["sh", "-ec", script], cwd=directory, env=os.environ | {"PATH": path, "no_proxy": "*"},
                          check=True, stdout=subprocess.PIPE, text=True).stdout


def token(key, **claims):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    signed = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    return signed + b"." + encode(hmac.digest(key, signed, "sha256"))


def with_certificate(node, subject, client_id):
    shell("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA certs/ca.pem -CAkey certs/ca.key "
          f"-addext basicConstraints=CA:FALSE -subj {subject} -keyout client.key -out client.pem", node.directory)
    context = ssl.create_default_context(cafile=node.directory / "certs/ca.pem")
    context.load_cert_chain(node.directory / "client.pem", node.directory / "client.key")
    client = mqtt.Raw(types.SimpleNamespace(host=node.host, port=node.addresses["mqtts"][0]), 5)
    client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
    return client, client.send(mqtt.connect(client_id, 5)).expect(mqtt.CONNACK)[1]


def test_the_examples_of_the_manual_admit_their_clients_and_lock_nobody_out(tmp_path):
    certs = tmp_path / "certs"
    holdfast("cert", "server", "--out", certs)
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/service.token").write_text("kelp")
    config = (f'access.secrets_dir = "{tmp_path}/secrets"\n[tls]\ncert = ["{certs}/server.pem"]\nkey = ["{certs}/server.key"]\n'
              '[listener.devices]\nkind = "mqtts"\naddress = "127.0.0.1:0"\n'
              f'client_certificate = "required"\nclient_ca = "{certs}/ca.pem"')
    with running(tmp_path, config) as node:
        put(node, "roles/device", {"rules": [{"allow": "both", "topic": "plant/${user}/#"}]})
        login = "ann", put(node, "users/ann", {"roles": ["device"]})["password"]
        stored, operator = enter(node, "ann", login), administer(node)
        script = "".join(re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.S))
        # The service of the example does not answer.
        script = script.replace("127.0.0.1:8083", node.http).replace("auth.example", node.http)
        alias = f'holdfast() {{ command holdfast "$@" --http {node.http} --data-dir data; }}\n'
        assert '"status"' not in shell(alias + script, tmp_path)
        node.process.send_signal(signal.SIGHUP)
        until(lambda: "reloaded the changed" in "".join(node.lines))
        assert store(stored, "plant/ann/a") == store(enter(node, "again", login), "plant/ann/a") == 0
        key, claims = (tmp_path / "secrets/jwt.key").read_bytes(), {"sub": "bob", "aud": "holdfast", "device": "bob"}
        assert store(enter(node, "bob", ("bob", token(key, exp=time.time() + 600, **claims))), "plant/bob/a") == 0
        # The service behind this provider cannot be asked, so the refusal is "Server unavailable".
        for expiry in (1e300, time.time() * 1000):
            assert attempt(node, "bob", ("bob", token(key, exp=expiry, **claims)))[1] == 0x88
        assert store(with_certificate(node, "/CN=pump-1", "pump-1")[0], "plant/pump-1/a") == 0
        assert with_certificate(node, "/CN=eve/CN=pump-1", "pump-1")[1] == NOT_AUTHORIZED
        assert call(node, "PUT", "access/certificates/pumps", {"common_name": ".*", "roles": ["device"]}, operator)[0] == 204
        assert with_certificate(node, "/CN=pump-2", "pump-2")[1] == 0x85
        refusals = json.dumps(call(node, "GET", "access/refusals", headers=operator))
        assert "several Common Names" in refusals and "whose value is missing for this client" in refusals


def test_only_a_public_key_that_can_verify_is_stored(own, tmp_path):
    def status(key):
        return call(own, "PUT", "access/providers/tokens", {"jwt": {"public_key": key}})[0]

    curves = {"P-256": 204, "P-384": 204, "P-521": 400, "secp256k1": 400}
    kinds = {"RSA": 204, "RSA -pkeyopt rsa_keygen_bits:1024": 400, "ED25519": 204, "ED448": 400, "X25519": 400}
    for kind, expected in (kinds | {f"EC -pkeyopt ec_paramgen_curve:{curve}": code for curve, code in curves.items()}).items():
        private = shell(f"openssl genpkey -algorithm {kind} | tee key.pem", tmp_path)
        public = shell("openssl pkey -pubout -in key.pem", tmp_path)
        assert [status(public), status(private), status(public + private)] == [expected, 400, 400], kind
