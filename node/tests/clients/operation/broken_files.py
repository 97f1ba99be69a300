"""A file that hangs stops no service, and one that the next start would refuse is a finding."""

import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import time

import pytest
from access_api import enter
from broker import Broker, call, holdfast, until
from http_target import HttpTarget
from integration_api import LOOPBACK, Integration, running_cluster
from slow_disk import PRELOAD_CC

pytestmark = pytest.mark.usefixtures("holdfast_only")


def health(node):
    return call(node, "GET", "health")[1]


def details(node, code):
    return [finding["detail"] for finding in health(node)["findings"] if finding["code"] == code]


def wait_for_reserve(node, sentence):
    until(lambda: health(node), lambda found: found["detail"] == sentence)


def hanging_share(share):
    """The variables of a node for which the folder hangs while the returned file exists."""
    source = pathlib.Path(__file__).parents[1] / "helpers/hanging_share.c"
    library, switch = share.with_name("hanging.so"), share.with_name("hangs")
    subprocess.run([PRELOAD_CC, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return {"LD_PRELOAD": str(library), "SHARE": str(share), "SHARE_HANGS": str(switch)}, switch


def tls_listener(folder):
    return f'listeners.mqtts = "127.0.0.1:0"\ntls.cert = "{folder}/server.pem"\ntls.key = "{folder}/server.key"\n'


def test_a_cluster_serves_while_the_share_with_its_keys_and_certificates_hangs(tmp_path):
    share = tmp_path / "share"
    holdfast("cert", "server", "--out", share)
    holdfast("cert", "key", "--out", share / "link.key")
    environment, switch = hanging_share(share)

    def on_share(node):
        node.environment = environment
        return f'{tls_listener(share)}cluster.link_key_file = "{share}/link.key"\n'

    with running_cluster(tmp_path, on_share) as nodes:
        wait_for_reserve(nodes[1], "Any one node may fail.")
        switch.touch()
        try:
            found = until(lambda: details(nodes[1], "link_files"), lambda found: len(found) == 3)
            assert all(f"a read of {share}/link.key hangs" in detail for detail in found), found
            # That has taken five seconds. The API reads the certificates every ten, and must still respond afterwards.
            time.sleep(6)
            assert all(call(node, "GET", "cluster")[0] == 200 for node in nodes.values())
            reader = enter(nodes[2], "reader").subscribe("reef", 1)
            enter(nodes[3], "writer").publish("reef")
            assert reader.message().topic == "reef"
        finally:
            switch.unlink()
        until(lambda: details(nodes[1], "link_files"), lambda found: not found)


def test_an_integration_connects_while_the_cas_of_the_system_hang_and_learns_of_a_new_one(tmp_path):
    share = tmp_path / "share"
    holdfast("cert", "server", "--out", share)
    holdfast("cert", "server", "--out", tmp_path / "target")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "target/server.pem", tmp_path / "target/server.key")
    environment, switch = hanging_share(share)
    node = Broker(tmp_path, config=LOOPBACK)
    node.environment = environment | {"SSL_CERT_FILE": str(share / "ca.pem")}
    node.start()
    try:
        with HttpTarget(tls=tls) as target:
            switch.touch()
            integration = Integration(node).to_http(target)
            enter(node, "writer").publish("t/reef")
            integration.wait(lambda status: "unknown certificate authority" in str(status))
            shutil.copy(tmp_path / "target/ca.pem", share)
            switch.unlink()
            node.process.send_signal(signal.SIGHUP)
            until(lambda: target.requests)
    finally:
        node.kill()


def test_each_file_that_the_next_start_would_refuse_is_a_finding_on_all_nodes(tmp_path):
    good = tmp_path / "good"
    holdfast("cert", "server", "--out", good)
    holdfast("cert", "new", "--out", good / "link", "--nodes", 3)
    holdfast("passwd", good / "passwords", "ann")
    (good / "sealing.key").write_bytes(bytes(32))
    (good / "secrets").mkdir()

    def own_files(node):
        files = shutil.copytree(good, node.directory / "files")
        number = int(node.directory.name[-1]) + 1
        paths = {"access.password_file": "passwords", "access.key_file": "sealing.key", "access.secrets_dir": "secrets",
                 "cluster.tls.ca": "link/ca.pem", "cluster.tls.cert": f"link/node-{number}.pem",
                 "cluster.tls.key": f"link/node-{number}.key"}
        return tls_listener(files) + "".join(f'{key} = "{files}/{path}"\n' for key, path in paths.items())

    with running_cluster(tmp_path, own_files) as nodes:
        wait_for_reserve(nodes[1], "Any one node may fail.")
        files, settings = nodes[2].directory / "files", nodes[2].directory / "holdfast.toml"
        # Not even root can read a link that leads nowhere.
        (files / "server.key").unlink()
        (files / "server.key").symlink_to("renewed.key")
        (files / "passwords").write_text("ann hunter2\nbob hunter2\n")
        (files / "sealing.key").write_text("short")
        (files / "secrets/large").write_bytes(bytes(1 << 20))
        for end in ("pem", "key"):
            shutil.copy(good / f"link/node-3.{end}", files / f"link/node-2.{end}")
        settings.write_text(nodes[2].config + "wokers = 2\n")
        causes = [f"cannot read {files}/server.key", f"{files}/passwords:1 is invalid", "sealing.key: the key must have",
                  "access.secrets_dir", "node-2.pem is not a certificate of node 2", "wokers"]

        def names_each_once(found):
            return len(found) == len(causes) and all(any(cause in detail for detail in found) for cause in causes)

        for node in nodes.values():
            found = until(lambda node=node: details(node, "cannot_restart"), names_each_once)
            assert all(detail.startswith("Node 2 could not start again: ") and "hunter2" not in detail for detail in found)
            assert any(detail.endswith("did you mean workers?") for detail in found), found
        wait_for_reserve(nodes[1], "Node 2 would not come back after a failure.")

        shutil.rmtree(files)
        shutil.copytree(good, files)
        settings.write_text(nodes[2].config)
        wait_for_reserve(nodes[1], "Any one node may fail.")


def test_a_file_that_only_the_changed_settings_name_is_watched_too(tmp_path):
    node = Broker(tmp_path, config="")
    node.start()
    try:
        (tmp_path / "holdfast.toml").write_text(f'access.acl_file = "{tmp_path}/acl"\n')
        until(lambda: details(node, "cannot_restart"))
        (tmp_path / "acl").write_text("topic readwrite #\n")
        until(lambda: not details(node, "cannot_restart"))
        os.remove(tmp_path / "acl")
        until(lambda: details(node, "cannot_restart"), lambda found: f"cannot read {tmp_path}/acl" in "".join(found))
        printed = holdfast("hand-over", "--http", node.http, "--data-dir", tmp_path / "data")
        assert "it could not start again as it is: " in printed and f"cannot read {tmp_path}/acl" in printed
    finally:
        node.kill()
