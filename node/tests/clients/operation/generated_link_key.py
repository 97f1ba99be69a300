"""Nodes on loopback whose settings name no key share one that is generated in their user's own files."""

import os
import pathlib
import subprocess
import tempfile

import pytest
from broker import Broker, binary, call, holdfast, until

from cluster import Cluster

pytestmark = pytest.mark.usefixtures("holdfast_only")

KEY = ".local/share/holdfast/link.key"
NOBODY = 65534


def of_user(home):
    return {"HOME": str(home), "XDG_DATA_HOME": ""}


def refusal(directory, variables, *flags):
    command = [binary(), "start", "--seeds", "127.0.0.1:1,127.0.0.1:2", "--mqtt", "0", "--http", "0", "--cluster", "0", *flags]
    done = subprocess.run(command, cwd=directory, env=os.environ | variables, capture_output=True, text=True, timeout=60,
                          check=False)
    assert done.returncode == 2, done.stderr
    return done.stderr


def test_the_nodes_of_one_user_form_a_cluster_that_the_node_of_another_user_cannot_join(tmp_path):
    cluster = Cluster(tmp_path)
    stranger = Broker(tmp_path / "stranger", *cluster.nodes[0].arguments)
    stranger.environment = of_user(tmp_path / "eve")
    for node in cluster.nodes:
        node.environment = of_user(tmp_path / "ann")
    try:
        cluster.start()
        assert (tmp_path / "ann" / KEY).stat().st_mode & 0o777 == 0o600
        stranger.spawn()
        until(lambda: "".join(stranger.lines), lambda log: f"does not use the link key in {tmp_path / 'eve' / KEY}" in log)
        assert len(call(cluster.nodes[0], "GET", "cluster")[1]["nodes"]) == 3
        cluster.nodes[0].stop()
        cluster.nodes[0].start()
    finally:
        cluster.nodes.append(stranger)
        cluster.stop()


def test_a_single_node_creates_no_key(tmp_path):
    node = Broker(tmp_path)
    node.environment = of_user(tmp_path / "ann")
    node.start()
    assert node.stop() == 0
    assert not (tmp_path / "ann").exists()


@pytest.mark.parametrize("home", ["", "relative", "/dev/null"])
def test_a_node_that_cannot_create_the_key_names_the_flag(tmp_path, home):
    assert "--link-key-file" in refusal(tmp_path, of_user(home))


def test_a_generated_key_that_another_user_could_know_is_refused(tmp_path):
    key = tmp_path / KEY
    key.parent.mkdir(parents=True)
    holdfast("cert", "key", "--out", key)
    key.chmod(0o640)
    assert "chmod 600" in refusal(tmp_path, of_user(tmp_path))
    if os.geteuid() == 0:
        key.chmod(0o600)
        os.chown(key, NOBODY, NOBODY)
        assert "belongs to another user" in refusal(tmp_path, of_user(tmp_path))


def test_a_named_key_that_every_user_can_read_is_refused(tmp_path):
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        key = pathlib.Path(name, "link.key")
        holdfast("cert", "key", "--out", key)
        key.chmod(0o644)
        key.parent.chmod(0o755)
        assert "chmod o-r" in refusal(tmp_path, {}, "--link-key-file", key)
