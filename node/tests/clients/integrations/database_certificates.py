"""The certificates of PostgreSQL's manual and of Cloud SQL, for the integration and the provider."""

import subprocess

import pytest
from access_api import attempt, put
from broker import call
from database_servers import PASSWORD, Postgres
from integration_api import TIME_LIMIT
from integration_postgres import document
from target_node import TargetNode

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
NEW = "req -new -nodes -text -newkey ec -pkeyopt ec_paramgen_curve:P-256"
SIGN = "x509 -req -in request -text -CA root.pem -CAkey root.key -out server.pem"
QUERY = "SELECT crypt('kelp', gen_salt('bf', 4)) AS password_hash WHERE ${user} = 'ann'"
SELF_SIGN = "x509 -req -in request -key server.key -out server.pem"


def node_with_certificates(folder, command):
    """`other.pem` is a CA with the same name as `root.pem`."""
    (folder / "names").write_text("subjectAltName=DNS:instance.example\n")
    roots = [f"{NEW} -x509 -subj /CN=root -out {name}.pem -keyout {name}.key" for name in ("root", "other")]
    for line in [*roots, f"{NEW} -subj /CN=project:instance -out request -keyout server.key", command]:
        subprocess.run(["openssl", *line.split()], cwd=folder, check=True, capture_output=True)
    files = {name: (folder / f"{name}.pem").read_text() for name in ("root", "other", "server")}
    return TargetNode(folder, files | {"db": PASSWORD})


@pytest.mark.parametrize(("command", "ca", "version", "errors"), [
    (f"{NEW} -x509 -subj /CN=127.0.0.1 -out server.pem -keyout server.key", "server", 3, [None, None]),
    (f"{NEW} -x509 -subj /CN=db.example -out server.pem -keyout server.key", "server", 3, ["skip_name_check", None]),
    (f"{SIGN} -extfile names", "root", 3, ["skip_name_check", None]),
    (SIGN, "root", 3, ["skip_name_check", None]),
    (SIGN, "root", 2, ["skip_name_check", None]),
    (f"{SELF_SIGN} -days -1", "server", 3, ["expired", "expired"]),
], ids=["self-signed", "self-signed-elsewhere", "another-name", "version-1", "version-1-tls-1.2", "expired"])
def test_only_the_check_of_the_name_can_be_skipped(tmp_path, command, ca, version, errors):
    options = ["fsync=off", f"ssl_max_protocol_version=TLSv1.{version}"]
    with node_with_certificates(tmp_path, command) as node, Postgres(tmp_path, options=options) as db:
        db.sql("CREATE EXTENSION pgcrypto", "postgres")
        url = db.url + "?sslmode=verify-ca"
        for file, skips, error in [(ca, False, errors[0]), (ca, True, errors[1]), ("other", True, "certificate")]:
            found = node.steps("out", settings=document(db, url=url, tls={"ca_file": file, "skip_name_check": skips}))["tls"]
            assert error in found if error else found is None
            provider = {"url": url, "password_file": "db", "query": QUERY, "skip_name_check": skips}
            put(node, "providers/db", {"postgres": provider | {"ca": (node.secrets / file).read_text()}})
            assert attempt(node, "a", ("ann", "kelp"))[1] == (0x88 if error else 0)
        assert "needs `ca`" in call(node, "PUT", "access/providers/db", {"postgres": provider})[1]["detail"]


def test_a_provider_sends_its_password_beyond_loopback_only_if_the_url_says_so(tmp_path):
    with node_with_certificates(tmp_path, SELF_SIGN) as node, Postgres() as db:
        db.sql("CREATE EXTENSION pgcrypto", "postgres")
        # Only the resolver takes this short form for loopback, so it stands for a server elsewhere.
        elsewhere = db.url.replace("127.0.0.1", "127.1")
        for url, code in [(db.url, 0), (elsewhere + "?sslmode=disable", 0), (elsewhere, 0x88)]:
            put(node, "providers/db", {"postgres": {"url": url, "password_file": "db", "query": QUERY}})
            assert attempt(node, "a", ("ann", "kelp"))[1] == code, url
        assert "`?sslmode=disable`" in str(call(node, "GET", "access/refusals")[1]["items"])
