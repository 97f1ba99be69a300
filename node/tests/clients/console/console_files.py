"""The files of the web console, as a node serves them."""

import gzip
import hashlib
import http.client
import json
import pathlib
import re

import pytest

pytestmark = pytest.mark.usefixtures("holdfast_only")
WEB = pathlib.Path(__file__).parents[3] / "web"
HEADERS = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer",
           "Cross-Origin-Opener-Policy": "same-origin", "Cross-Origin-Resource-Policy": "same-origin"}
POLICY = ("default-src 'none'; script-src 'self'( 'sha256-[^']{44}'){2}; style-src 'self'; img-src 'self' data:; "
          "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")


def fetch(broker, path, headers=None):
    connection = http.client.HTTPConnection(broker.http, timeout=30)
    connection.request("GET", path, headers=headers or {})
    answer = connection.getresponse()
    result = answer.status, answer.headers, answer.read()
    connection.close()
    return result


def test_every_file_of_the_console_is_served_with_the_security_headers(shared):
    files = [file for file in WEB.rglob("*") if file.is_file()]
    assert len(files) > 50
    for file in files:
        path = "/" + str(file.relative_to(WEB)).removesuffix("index.html")
        status, headers, body = fetch(shared, path, {"Accept-Encoding": "gzip;q=0"})
        assert (status, body) == (200, file.read_bytes()), path
        assert {name: headers[name] for name in HEADERS} == HEADERS
        assert re.fullmatch(POLICY, headers["Content-Security-Policy"])
        assert gzip.decompress(fetch(shared, path, {"Accept-Encoding": "br, gzip"})[2]) == body
        assert fetch(shared, path, {"If-None-Match": headers["ETag"]})[::2] == (304, b"")
    assert fetch(shared, "/", {"If-None-Match": fetch(shared, "/icon.svg")[1]["ETag"]})[0] == 200


def test_no_other_file_is_served_and_none_under_a_foreign_name(shared):
    for path in ["/../Cargo.toml", "/src/../../build.rs", "/src/", "/vendor/%2e%2e/index.html"]:
        assert fetch(shared, path)[0] == 404
    assert fetch(shared, "/", {"Host": "evil.example"})[0] == 403


def test_packages_of_the_console_are_those_of_the_manifest():
    vendor = WEB / "vendor"
    manifest = json.loads((vendor / "manifest.json").read_text())
    found = {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in vendor.glob("*.js")}
    assert found == {package["file"]: package["sha256"] for package in manifest}
    assert all((vendor / package["license_file"]).is_file() for package in manifest)


def test_a_node_says_where_its_console_is(shared):
    assert any(f"console=http://{shared.http}/" in line for line in shared.lines)
