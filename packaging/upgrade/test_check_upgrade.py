"""`holdfast check-upgrade`, and other commands of this version, with real nodes of 0.6.0."""

import contextlib
import json
import os
import subprocess

import pytest
from access_api import put
from broker import Broker, call, until
from client import Client

from cluster import Cluster

OLD, NEW = os.environ["HOLDFAST_OLD"], os.environ["HOLDFAST_NEW"]
DATABASE = "postgres://a@db.invalid/b"
QUERY = "SELECT password_hash FROM d WHERE name = ${user}"


@pytest.fixture(autouse=True)
def old_program(monkeypatch):
    if not subprocess.check_output([OLD, "version"], text=True).startswith("holdfast 0.6.0"):
        pytest.skip("the command asks 0.6.0")
    monkeypatch.setenv("HOLDFAST_BIN", OLD)


@contextlib.contextmanager
def running(directory, config=""):
    node = Broker(directory, config=config)
    node.start()
    try:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] == 17)
        yield node
    finally:
        node.stop()


def run(program, node, *arguments):
    command = [program, *arguments, "--http", node.http, "--data-dir", node.directory / "data", "--json"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def assert_effects(node, *expected):
    """Each expected text is a part of one effect, and there is no other."""
    done = run(NEW, node, "check-upgrade")
    assert (done.returncode, done.stderr) == (1 if expected else 0, "")
    effects = [item["effect"] for item in json.loads(done.stdout)["items"]]
    assert len(effects) == len(expected) and all(any(text in effect for effect in effects) for text in expected), effects


def test_a_cluster_without_a_key_and_a_silent_node_are_listed(tmp_path):
    cluster = Cluster(tmp_path, 3)
    try:
        cluster.start()
        assert_effects(cluster.nodes[0], "no link key")
        cluster.nodes[2].stop()
        until(lambda: "did not respond" in run(NEW, cluster.nodes[0], "check-upgrade").stdout)
    finally:
        cluster.stop()


def test_each_entry_about_access_ends_with_its_cure(tmp_path):
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/key").write_text("kelp" * 8)
    with running(tmp_path, f'allow_anonymous = true\naccess.secrets_dir = "{tmp_path}/secrets"\n') as node:
        assert_effects(node)
        put(node, "users/ann", {"disabled": True})
        assert_effects(node, "no administrator", "allowed no topic")
        put(node, "providers/tokens", {"jwt": {"secret_file": "key"}})
        put(node, "providers/db", {"enabled": False, "postgres": {"url": DATABASE, "query": QUERY}})
        assert_effects(node, "no administrator", "allowed no topic", "knows them: ann", "tokens that have an audience",
                       "ignore the claim `roles`", "tokens with rules", "Provider db will need verified TLS")
        put(node, "providers/tokens", {"jwt": {"secret_file": "key", "require": [{"claim": "aud", "any_of": ["mqtt"]}]}})
        put(node, "providers/db", {"enabled": False, "postgres": {"url": f"{DATABASE}?sslmode=disable", "query": QUERY}})
        for command in ("role set anonymous --allow #", "user remove ann", "admin add eve"):
            assert run(OLD, node, *command.split()).returncode == 0
        assert_effects(node)
        assert run(OLD, node, "token", "new", "desk", "--role", "operator").returncode == 0
        assert_effects(node, "grant topics: desk")


def test_an_open_port_beside_a_listener_with_users_is_listed(tmp_path):
    (tmp_path / "users").write_text("# none yet\n")
    config = f'[listener.outside]\nkind = "mqtt"\naddress = "127.0.0.1:0"\npassword_file = "{tmp_path}/users"\n'
    with running(tmp_path, config) as node:
        assert_effects(node, "no administrator", "will refuse clients without a user name")
    with running(tmp_path, f"allow_anonymous = true\n{config}") as node:
        assert_effects(node, "no administrator")


def test_dropped_publishes_of_mqtt_3_and_failing_conditions_are_listed(tmp_path):
    with running(tmp_path, 'retention.when_full = "drop_oldest"\n') as node:
        put(node, "roles/anonymous", {"rules": [{"allow": "both", "topic": "plant/#"}, {"allow": "both", "topic": "$delayed/#"}]})
        settings = {"kind": "postgres", "topics": ["plant/#"], "url": "postgres://a@127.1:1/b", "table": "t",
                    "columns": {"a": "1"}, "when": "payload.c > 30"}
        assert call(node, "PUT", "integrations/rows", settings)[0] < 300
        clients = [Client(node, f"pump-{version}", version=version).connect() for version in (4, 5)]
        for client in clients:
            client.paho.publish("plnt/7", "21", 1).wait_for_publish()
        clients[0].publish("plant/7", '{"c": "35"}', 1)
        clients[0].publish("$delayed/a", "x", 1, retain=True)
        until(lambda: call(node, "GET", "integrations/rows/status")[1]["when_errors"])
        assert_effects(node, "no administrator", "Integration rows will need verified TLS", "`when` fails", "`$delayed/`",
                       "failing: rows",
                       "pump-4 will be disconnected if it uses MQTT 3.x and QoS 1 or 2, because it may not publish to plnt/7")
        for client in clients:
            client.disconnect()


def test_an_export_of_this_version_has_no_path_and_is_not_stored_with_its_references(tmp_path):
    with running(tmp_path) as node:
        url = "http://127.0.0.1:9/s3cr3t"
        put(node, "providers/tokens", {"enabled": False, "jwt": {"jwks_url": url}})
        file = tmp_path / "export.json"
        file.write_text(run(NEW, node, "export").stdout)
        refused = run(NEW, node, "apply", file)
        assert "s3cr3t" not in file.read_text() and refused.returncode == 1 and "a release before 0.7.0" in refused.stderr
        assert call(node, "GET", "access/providers/tokens")[1]["jwt"]["jwks_url"] == url
