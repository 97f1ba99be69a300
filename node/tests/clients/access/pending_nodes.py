"""A command that changes nothing names the nodes that have not confirmed what it repeats."""

import json
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from access_api import EVERYTHING, put
from broker import binary, call, holdfast, until
from integration_api import TIME_LIMIT, running_cluster

from cluster import wait_for_preferred_leaders

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def leads(view, number):
    return any(group["leader"] in (None, number) for group in view["session_groups"])


def test_a_repeat_names_the_node_that_is_still_pending(tmp_path):
    def send_all():
        with ThreadPoolExecutor() as pool:
            applied = pool.submit(holdfast, "apply", file, "--json", "--http", node.http)
            imported = pool.submit(holdfast, "access", "import", "--mosquitto-passwords", passwords, "--http", node.http)
            return json.loads(applied.result().splitlines()[-1]).get("pending"), "node 3" in imported.result()

    file = tmp_path / "roles.toml"
    file.write_text("[roles.applied]\nrules = []\n")
    passwords = tmp_path / "passwords"
    subprocess.run([binary(), "passwd", passwords, "imported", "--password-stdin"], input=b"kelp", check=True)
    with running_cluster(tmp_path, lambda _: 'cluster.lease = "2m"\n') as nodes:
        node = nodes[1]
        wait_for_preferred_leaders(nodes.values())
        put(node, "roles/anonymous", {"rules": EVERYTHING})
        put(node, "users/imported", {})
        nodes[3].process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: not leads(call(node, "GET", "cluster")[1], 3))
            for _ in ("changes", "repeats"):
                assert send_all() == ([3], True)
        finally:
            nodes[3].process.send_signal(signal.SIGCONT)
        until(send_all, lambda found: not any(found))
