"""The compose file under Compose 2: it starts a cluster of three that keeps its data, and Prometheus gets its token."""

import json
import pathlib
import re
import shutil
import subprocess
import urllib.request

import yaml
from containers import run, wait_until
from install_guide import COMPOSE_FILE, NODES, add_user, login, start_services

SERVICES = yaml.safe_load(COMPOSE_FILE.read_text())["services"]
# Debian has no Grafana to make an image of.
STARTED = [name for name in SERVICES if name != "grafana"]
NOBODY = 65534


def import_prometheus(podman, root):
    """Puts the Prometheus of this machine into an image with the name, the user and the paths of the official one."""
    program = shutil.which("prometheus")
    assert program, "prometheus is missing; `./just release-test` installs it"
    libraries = re.findall(r"(/\S+) \(0x", subprocess.run(["ldd", program], capture_output=True, text=True).stdout)
    for file in (program, *libraries):
        copy = root / file.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    (root / "prometheus").mkdir()
    shutil.chown(root / "prometheus", NOBODY, NOBODY)
    command = [program, "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
    podman.import_image(f"docker.io/{SERVICES['prometheus']['image']}", root, f"USER {NOBODY}:{NOBODY}",
                        f"CMD {json.dumps(command)}")


def serving_nodes():
    """The targets at which Prometheus has read that the node serves."""
    try:
        with urllib.request.urlopen("http://127.0.0.1:9090/api/v1/query?query=holdfast_serving==1", timeout=10) as response:
            return {series["metric"]["instance"] for series in json.load(response)["data"]["result"]}
    except OSError:
        return set()


def test_the_services_form_a_cluster_that_prometheus_reads_and_that_outlasts_down(podman, compose, tmp_path):
    import_prometheus(podman, tmp_path / "prometheus")
    nodes = start_services(compose, STARTED)
    wait_until("three nodes are alive", lambda: nodes[0].run("status").count("alive") == 3)
    for name, node in zip(NODES, nodes, strict=True):
        mounts = node.inspect()["Mounts"]
        keys = {file.name for mount in mounts for file in pathlib.Path(mount["Source"]).glob("*.key")}
        assert keys == {f"{name}.key", "operator.key"}

    compose.run("exec", "node-1", "holdfast", "admin", "add", "eve")
    wait_until("Prometheus reads all nodes", lambda: serving_nodes() == {f"{name}:8083" for name in NODES})
    for port in (8081, 8082, 8083):
        urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=10).close()

    password = add_user(nodes[0])
    subscriber = login(password, "subscriber", 1881, session=True)
    subscriber.subscribe("kelp", 1)
    subscriber.disconnect()
    login(password, "publisher", 1882).publish("kelp", "deep", 1)

    # The new containers may get other addresses. They keep certificates and data.
    compose.run("down")
    start_services(compose, STARTED)
    assert login(password, "subscriber", 1883, session=True).payload() == "deep"
    assert podman.run("wait", compose.container("token").name) == "0\n", "the token of the first start is kept"


def test_the_other_files_are_there():
    for service in SERVICES.values():
        for volume in service["volumes"]:
            if volume.startswith("."):
                assert (COMPOSE_FILE.parent / volume.split(":")[0]).exists(), volume
    run("promtool", "check", "rules", COMPOSE_FILE.parent / "../../grafana/alerts.yml")
