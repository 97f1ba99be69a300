"""A request that changes nothing names the nodes that have not confirmed what it repeats."""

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
REPUBLISH = {"kind": "republish", "topics": ["a"], "publish": {"topic": "b"}}
STORED = {
    "access/roles/kept": {"rules": EVERYTHING}, "access/roles/gone": {"rules": EVERYTHING},
    "access/users/ann": {}, "access/users/gone": {}, "access/blocks/user/gone": {},
    "integrations/kept": REPUBLISH, "integrations/gone": REPUBLISH,
}
SAVES = [
    ("PATCH", "access/users/ann", {"disabled": True}),
    ("PUT", "access/roles/kept", {"rules": []}),
    ("PUT", "access/blocks/user/bob", {}),
    ("POST", "integrations/kept/pause", {}),
]
REMOVALS = [("DELETE", path, None) for path in STORED if path.endswith("gone")]


def leads(view, number):
    return any(group["leader"] in (None, number) for group in view["session_groups"])


def test_a_repeat_names_the_node_that_is_still_pending(tmp_path):
    def send_all():
        with ThreadPoolExecutor(10) as pool:
            applied = pool.submit(holdfast, "apply", file, "--json", "--http", node.http)
            imported = pool.submit(holdfast, "access", "import", "--mosquitto-passwords", passwords, "--http", node.http)
            answers = list(pool.map(lambda request: call(node, *request), SAVES + REMOVALS))
            return answers, json.loads(applied.result().splitlines()[-1]).get("pending"), "node 3" in imported.result()

    file = tmp_path / "roles.toml"
    file.write_text("[roles.applied]\nrules = []\n")
    passwords = tmp_path / "passwords"
    subprocess.run([binary(), "passwd", passwords, "imported", "--password-stdin"], input=b"kelp", check=True)
    with running_cluster(tmp_path, lambda _: 'cluster.lease = "2m"\n') as nodes:
        node = nodes[1]
        wait_for_preferred_leaders(nodes.values())
        put(node, "roles/anonymous", {"rules": EVERYTHING})
        for path, document in STORED.items():
            assert call(node, "PUT", path, document)[0] in (200, 204), path
        put(node, "users/imported", {})
        nodes[3].process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: not leads(call(node, "GET", "cluster")[1], 3))
            for _ in ("changes", "repeats"):
                assert send_all() == ([(202, {"pending": [3]})] * len(SAVES + REMOVALS), [3], True)
        finally:
            nodes[3].process.send_signal(signal.SIGCONT)
        confirmed = [204] * len(SAVES) + [404] * len(REMOVALS)
        until(send_all, lambda found: [status for status, _ in found[0]] == confirmed and not any(found[1:]))
