"""`holdfast cert` signs with the CA that it is given, and says when it creates one."""

import shutil
import socket
import ssl
import subprocess

import pytest
from broker import Broker, binary, holdfast, until

pytestmark = pytest.mark.usefixtures("holdfast_only")
NEW_CA = "Created a new certificate authority (CA)"


def attempt(*arguments):
    return subprocess.run([binary(), *map(str, arguments)], capture_output=True, text=True, check=False)


def test_a_balancer_accepts_a_certificate_that_was_renewed_into_a_new_folder(tmp_path):
    certs, renewed = tmp_path / "certs", tmp_path / "renewed"
    holdfast("cert", "server", "--out", certs)
    printed = holdfast("cert", "server", "--authority", certs, "--out", renewed, "--hosts", "localhost,mqtt.example")
    assert printed.startswith(f"Signed with the existing certificate authority (CA) in {certs}.")
    assert sorted(file.name for file in renewed.iterdir()) == ["ca.pem", "server.key", "server.pem"]
    balancer = ssl.create_default_context(cafile=certs / "ca.pem")
    node = Broker(tmp_path, "--mqtts", "127.0.0.1:0", "--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key")

    def verified_names():
        with (socket.create_connection(("127.0.0.1", node.addresses["mqtts"][0])) as plain,
              balancer.wrap_socket(plain, server_hostname="localhost") as secure):
            return [name for _, name in secure.getpeercert()["subjectAltName"]]

    node.start()
    try:
        for name in ("server.key", "server.pem"):
            (renewed / name).replace(certs / name)
        until(verified_names, lambda names: "mqtt.example" in names)
    finally:
        node.kill()


@pytest.mark.parametrize("command", [["server"], ["client", "--name", "diver"], ["node", 4]], ids=lambda words: words[0])
def test_a_command_says_whether_it_has_created_a_ca(tmp_path, command):
    certs = tmp_path / "certs"
    authority = ["--authority", certs] if command[0] == "node" else []
    assert holdfast("cert", *command, "--out", certs, *authority).startswith(NEW_CA)
    assert NEW_CA not in holdfast("cert", *command, "--authority", certs, "--out", tmp_path / "second")
    assert (tmp_path / "second/ca.pem").read_text() == (certs / "ca.pem").read_text()


def test_a_wrong_authority_is_refused_and_nothing_is_written(tmp_path):
    assert holdfast("cert", "new", "--out", tmp_path / "link", "--nodes", 1).startswith(NEW_CA)
    holdfast("cert", "server", "--out", tmp_path / "mixed")
    shutil.copy(tmp_path / "link/ca.key", tmp_path / "mixed")
    for authority, cause in [("mistyped", "cannot read"), ("mixed", "ca.key is not the key of")]:
        done = attempt("cert", "server", "--authority", tmp_path / authority, "--out", tmp_path / "renewed")
        assert done.returncode == 1 and cause in done.stderr, done.stderr
    assert sorted(file.name for file in tmp_path.iterdir()) == ["link", "mixed"]
