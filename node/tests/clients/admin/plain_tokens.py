"""From another machine, a token needs TLS as a password does. Only one of the role `metrics` does not."""

import json
import sys

import pytest
from broker import until
from hosts import Network

pytestmark = pytest.mark.usefixtures("holdfast_only")
START = "holdfast start --config node.toml"
SETTINGS = 'partitions = 1\nsession_groups = 1\nallow_anonymous = false\nlisteners.http = "0.0.0.0:8083"\n'
ASK = """import http.client, sys
connection = http.client.HTTPConnection("kelp", 8083)
connection.request("GET", sys.argv[1], headers={"Host": "localhost", "Authorization": "Bearer " + sys.argv[2]})
response = connection.getresponse()
print(response.status, "http.plain_login = true" in response.read().decode())
"""
# Passes connections on to the node, and writes down what the client sends.
WIRE = """import select, socket
server = socket.create_server(("0.0.0.0", 8000))
print("up", flush=True)
while True:
    with server.accept()[0] as front, socket.create_connection(("kelp", 8083)) as back:
        while data := (source := select.select([front, back], [], [])[0][0]).recv(65536):
            if source is front:
                print(data, flush=True)
            (back if source is front else front).sendall(data)
"""


def start(host, settings):
    host.run("systemctl stop node")
    host.write("node.toml", SETTINGS + settings)
    host.spawn("node", START)
    until(lambda: host.attempt("HOLDFAST_CONFIG=node.toml holdfast ready").returncode == 0)


def test_a_token_crosses_the_network_only_with_tls_or_by_choice(tmp_path):
    with Network(tmp_path, ["kelp", "desk"]) as network:
        kelp, desk = network.hosts["kelp"], network.hosts["desk"]
        start(kelp, "")
        until(lambda: kelp.attempt("holdfast admin add ann").returncode == 0)
        tokens = {role: json.loads(kelp.run(f"holdfast token new {role} --role {role} --json"))["token"]
                  for role in ("metrics", "viewer", "admin")}
        tokens["key"] = kelp.path("holdfast-data/operator.key").read_text().strip()
        desk.write("ask.py", ASK)

        def ask(path, role):
            return desk.run(f"{sys.executable} ask.py {path} {tokens[role]}").strip()

        assert ask("/metrics", "metrics") == ask("/readyz", "admin") == "200 False"
        for role in ("viewer", "admin", "key"):
            assert [ask(path, role) for path in ("/metrics", "/api/v1/login", "/api/v1/cluster")] == ["403 True"] * 3, role

        desk.write("wire.py", WIRE)
        desk.spawn("wire", f"{sys.executable} wire.py")
        until(lambda: desk.attempt("grep -q up /run/wire.log").returncode == 0)
        status = f"HOLDFAST_TOKEN={tokens['admin']} holdfast status"
        for addresses in (f"{desk.address}:8000", f"{desk.address}:8000,{desk.address}:8000"):
            refused = desk.attempt(f"{status} --http {addresses}")
            assert refused.returncode == 1 and "`http.tls = true`" in refused.stderr, refused.stderr
        assert "GET /api/v1/" in desk.log("wire") and tokens["admin"] not in desk.log("wire")

        start(kelp, "http.plain_login = true\n")
        assert "without TLS" in desk.attempt(f"{status} --http {desk.address}:8000").stderr
        assert tokens["admin"] in desk.log("wire") and ask("/api/v1/cluster", "viewer") == "200 False"

        kelp.run("holdfast cert server --out certs --hosts kelp")
        start(kelp, 'http.tls = true\ntls = { cert = "certs/server.pem", key = "certs/server.key" }\n')
        desk.write("ca.pem", kelp.path("certs/ca.pem").read_text())
        desk.run(f"{status} --http https://kelp:8083 --ca ca.pem")
