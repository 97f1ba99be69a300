"""Commands on the machine of a node whose HTTP port has TLS need no flags for that, and still verify the node."""

import os
import subprocess

import pytest
from broker import Broker, binary, holdfast, started, until

pytestmark = pytest.mark.usefixtures("holdfast_only")


def settings(folder):
    """A certificate without a loopback address, and the settings that use it."""
    holdfast("cert", "server", "--out", folder, "--hosts", "mqtt.example")
    return f'http.tls = true\n[tls]\ncert = "{folder}/server.pem"\nkey = "{folder}/server.key"\n'


def run(node, *arguments, cwd=None, **variables):
    command = [binary(), *map(str, arguments), "--http", node.http, "--data-dir", node.directory / "data"]
    done = subprocess.run(command, cwd=cwd or node.directory, env=os.environ | variables, capture_output=True, text=True,
                          check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.fixture
def node(tmp_path):
    with started(Broker(tmp_path, config=settings(tmp_path / "own"))) as node:
        yield node


def test_commands_find_the_certificate_in_the_settings(node, tmp_path):
    until(lambda: run(node, "admin", "add", "ann"), lambda result: result[0] == 0)
    for command in (["ready"], ["status"], ["backup", "--out", "backup"], ["hand-over", "--force"]):
        code, text = run(node, *command)
        assert code == 0, text
    elsewhere = tmp_path / "own"
    code, text = run(node, "status", cwd=elsewhere)
    assert code == 1 and "HOLDFAST_CONFIG" in text, text
    assert run(node, "status", cwd=elsewhere, HOLDFAST_CONFIG=str(tmp_path / "holdfast.toml"))[0] == 0
    container = {"HOLDFAST_HTTP_TLS": "true", "HOLDFAST_TLS_CERT": "server.pem", "HOLDFAST_TLS_KEY": "server.key"}
    assert run(node, "status", cwd=elsewhere, **container)[0] == 0


def test_a_server_with_another_certificate_is_refused(node, tmp_path):
    (tmp_path / "holdfast.toml").write_text(settings(tmp_path / "other"))
    code, text = run(node, "ready")
    assert code == 1 and "another certificate than tls.cert" in text, text
    (tmp_path / "other/server.pem").unlink()
    code, text = run(node, "ready")
    assert code == 1 and f"cannot verify the node with {tmp_path}/other/server.pem" in text, text


def test_a_node_is_reached_between_the_change_of_its_settings_and_its_restart(own, tmp_path):
    (tmp_path / "holdfast.toml").write_text(settings(tmp_path / "own"))
    assert run(own, "ready") == (0, "ready\n")


def test_a_command_without_the_settings_accepts_only_the_certificate_that_it_is_given(node, tmp_path):
    settings(tmp_path / "other")
    until(lambda: run(node, "backup", "--out", "backup", "--node-cert", "server.pem", cwd=tmp_path / "own"),
          lambda result: result[0] == 0)
    for file in ("other/server.pem", "own/ca.pem"):
        code, text = run(node, "status", "--node-cert", file)
        assert code == 1 and "another certificate than --node-cert" in text, text
