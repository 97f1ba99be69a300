"""Single sign-on in Chromium against node-oidc-provider, and against a scripted provider whose tokens are wrong."""

import base64
import contextlib
import http.client
import json
import pathlib
import subprocess
import time
import urllib.parse

import pytest
from access_api import administer
from broker import Broker, call, started, until
from database_servers import free_port
from http_target import Answer, HttpTarget
from integration_api import TIME_LIMIT
from matrix import node as nodejs
from tab import Tab, chromium, expect
from tools import installed

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


@contextlib.contextmanager
def with_sso(folder, issuer, settings=""):
    address = f"127.0.0.1:{free_port()}"
    (folder / "secret").write_text("open sesame\r\n")
    node = Broker(folder, config=(
        f'[oidc]\nissuer = "{issuer}"\nclient_id = "holdfast"\nclient_secret_file = "{folder}/secret"\n'
        f'redirect_url = "http://{address}/"\nscopes = ["profile", "groups"]\nadmin_groups = ["it"]\nviewer_groups = ["shift"]\n'
        + settings))
    node.http = address
    with started(node):
        yield node, administer(node)


def test_groups_give_the_role_and_the_local_administrator_needs_no_provider(tmp_path):
    def sign_on(name):
        tab = Tab(browser, base, user=None)
        # The pages of the provider ask for a font.
        tab.context.route("https://**", lambda route: route.abort())
        tab.page.goto(base + "#/settings")
        tab.click("Log in with single sign-on")
        if name:
            tab.page.locator("[name=login]").fill(name)
            tab.page.locator("[name=password]").fill("any")
            tab.click("Sign-in", "Continue")
        return tab

    port, script = free_port(), pathlib.Path(__file__).parents[2] / "console/identity_provider.mjs"
    with with_sso(tmp_path, f"http://localhost:{port}") as (node, operator), chromium() as browser:
        base = f"http://{node.http}/"
        with subprocess.Popen([nodejs(), script, installed("oidc"), str(port), base], stdout=subprocess.PIPE) as provider:
            try:
                assert b"listening\n" in provider.stdout
                tab = sign_on("shift")
                tab.sees("The groups with the role viewer")
                expect(sign_on("guests").page.get_by_role("alert")).to_contain_text("no group")
                cancelled = sign_on(None).page
                cancelled.get_by_text("Cancel").click()
                expect(cancelled.get_by_role("alert")).to_contain_text("End-User aborted interaction")
                cancelled.goto(base + "?state=other&error=forged&error_description=call+me")
                expect(cancelled.get_by_role("alert")).to_contain_text("forged")
                expect(cancelled.get_by_role("alert")).not_to_contain_text("call me")
            finally:
                provider.kill()
        identity = f"sso:http://localhost:{port}#shift"
        # The local administrator has the same name.
        assert tab.context.request.get(base + "api/v1/login").json() == {
            "name": identity, "display_name": "ann", "role": "viewer", "payloads": False}
        assert {(cookie["httpOnly"], cookie["sameSite"]) for cookie in tab.context.cookies(base)} == {(True, "Strict")}
        refused, admitted = call(node, "GET", "audit?limit=2", headers=operator)[1]["items"]
        assert admitted["author"] == identity and refused["author"].endswith("#guests")
        assert "refused" in refused["changes"][0]["name"]
        local = sign_on(None)
        expect(local.page.get_by_role("alert")).to_contain_text("does not respond")
        local.fill({"Name": "ann", "Password": "kelp and seaweed"})
        local.click("Log in")
        local.sees("oidc.issuer")
        node.config = node.config.replace("shift", "other")
        node.restart()
        until(lambda: tab.context.request.get(base + "api/v1/login").status == 401)


@contextlib.contextmanager
def scripted_provider(tmp_path, settings=""):
    """Yields the node, the answer of the provider to each request, and a function that logs in with other claims."""
    def openssl(line):
        return subprocess.run(["openssl", *line.split()], cwd=tmp_path, check=True, capture_output=True).stdout

    def encoded(data):
        return base64.urlsafe_b64encode(data if isinstance(data, bytes) else json.dumps(data).encode()).decode().rstrip("=")

    def log_in(key="key", alg="EdDSA", state=None, field=None, **changes):
        with contextlib.closing(http.client.HTTPConnection(node.http)) as connection:
            connection.request("POST", "/api/v1/login/sso")
            begun = connection.getresponse()
            query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(json.load(begun)["url"]).query))
        claims = {"iss": issuer, "aud": "holdfast", "sub": "7", "exp": int(time.time()) + 600, "nonce": query["nonce"],
                  "groups": ["it"]} | changes
        signed = encoded({"alg": alg}) + "." + encoded({name: value for name, value in claims.items() if value is not None})
        (tmp_path / "signed").write_text(signed)
        answer["id_token"] = signed + "." + encoded(openssl(f"pkeyutl -sign -rawin -inkey {key} -in signed"))
        status, body = call(node, "POST", "login/sso/finish", {"code": "c", "state": state or query["state"]},
                            {"Cookie": begun.headers["Set-Cookie"].split(";")[0]})
        return body[field] if field else status

    for name in ("key", "other"):
        openssl(f"genpkey -algorithm ed25519 -out {name}")
    with HttpTarget(lambda _: Answer(200, json.dumps(answer).encode(), {"Content-Type": "application/json"})) as provider:
        issuer = provider.url
        answer = dict.fromkeys(["issuer", "authorization_endpoint", "token_endpoint", "jwks_uri"], issuer) | {
            "keys": [{"kty": "OKP", "crv": "Ed25519", "x": encoded(openssl("pkey -in key -pubout -outform DER")[-32:])}],
            "access_token": "a", "token_type": "Bearer"}
        with with_sso(tmp_path, issuer, settings) as (node, _):
            yield node, answer, log_in


def test_state_nonce_audience_issuer_expiry_and_signature_are_checked(tmp_path):
    with scripted_provider(tmp_path) as (_, answer, log_in):
        issuer = answer["issuer"]
        assert log_in() == 200 and log_in(groups=["IT"]) == log_in(groups=None) == 403
        for change in [{"state": "0" * 64}, {"nonce": "0" * 64}, {"aud": "other"}, {"aud": ["holdfast", "other"]},
                       {"azp": "other"}, {"iss": issuer + "/x"}, {"exp": 1}, {"nbf": 1 << 40}, {"key": "other"}, {"alg": "none"},
                       {"alg": "HS256"}, *({name: None} for name in ("nonce", "aud", "iss", "exp", "sub"))]:
            assert log_in(**change) == 401, change
        assert log_in(email="a@b.example", email_verified=False) == 200


def test_an_unverified_email_address_gives_no_role(tmp_path):
    email = "ann@plant.example"
    with scripted_provider(tmp_path, f'groups_claim = "email"\noperator_groups = ["{email}"]') as (_, answer, log_in):
        assert [log_in(email=email, email_verified=flag) for flag in (True, "true", False, "false", 0)] == [200] * 2 + [401] * 3
        assert log_in(email=email) == 401 and "sends no `email_verified`" in log_in(field="detail", email=email)
        # Now the address comes from the user info. Its flag counts only for its own address.
        answer |= {"userinfo_endpoint": answer["issuer"], "sub": "7", "email_verified": True}
        assert log_in(email=email) == 401
        answer["email"] = "bob@plant.example"
        assert log_in(email=email) == 403
        answer["email"] = email
        assert (log_in(), log_in(email=email), log_in(email_verified=False)) == (200, 200, 401)
        del answer["email_verified"]
        assert log_in() == 401
        answer["email_verified"] = "false"
        assert log_in(email_verified=True) == 401


def test_a_name_that_people_can_edit_gives_no_role(tmp_path):
    with scripted_provider(tmp_path, 'groups_claim = "preferred_username"\noperator_groups = ["ann"]') as (_, _, log_in):
        assert log_in(preferred_username="ann") == 401


def test_the_ways_of_entra_id_and_keycloak_are_taken_or_explained(tmp_path):
    with scripted_provider(tmp_path) as (node, answer, log_in):
        answer |= {"expires_in": "3599", "scope": ["openid"], "userinfo_endpoint": answer["issuer"], "sub": "7"}
        answer["keys"][0]["x"] += "="
        assert log_in() == 200
        for claims, words in [({"groups": ["/it"]}, "/it"), ({"groups": None}, "sent no claim"),
                              ({"groups": None, "_claim_names": {"groups": "src1"}}, "overage")]:
            assert words in log_in(field="detail", **claims)
            until(lambda words=words: words in "".join(node.lines))
        answer["groups"] = ["it"]
        assert log_in(field="display_name", groups=None, preferred_username="ann") == "ann"
