"""A listener on a Unix socket, with rules of its own."""

import contextlib
import stat
import subprocess

import pytest
from access_api import attempt
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


def test_a_unix_socket_serves_its_group_and_outlives_a_kill(tmp_path):
    path = tmp_path / "s"
    config = f'allow_anonymous = false\nlistener.local = {{kind = "mqtt", socket = "{path}", allow_anonymous = true}}\n'
    with running(tmp_path, config) as node:
        assert stat.filemode(path.stat().st_mode) == "srw-rw----"
        subprocess.run(["mosquitto_pub", "--unix", path, "-t", "a", "-m", "kelp", "-r", "-q", "1"], check=True)
        node.restart()
        assert subprocess.check_output(["mosquitto_sub", "--unix", path, "-t", "a", "-C", "1"]) == b"kelp\n"
        assert attempt(node, "")[1] == 0x87
    assert not path.exists()
    path.write_text("precious")
    with contextlib.suppress(RuntimeError):
        node.start()
    assert node.process.wait(60) != 0
    assert "is not a socket" in "".join(node.lines)
    assert path.read_text() == "precious"
