"""The compose file: its own settings found a cluster of three, and Prometheus gets its token."""

import pathlib
import urllib.request

import yaml
from containers import run, wait_until

FOLDER = pathlib.Path(__file__).resolve().parent.parent / "compose"


def start(make, service, name):
    """Starts a service of the file."""
    volumes = {place: volume for volume, place, *_ in (text.split(":") for text in service["volumes"])}
    container = make(service.get("environment"), volumes, service.get("command"))
    return container.start(name)


def test_the_services_found_a_cluster_that_prometheus_can_read(make, tmp_path):
    services = yaml.safe_load((FOLDER / "compose.yml").read_text())["services"]
    for number in (1, 2, 3) * 2:
        # At each start; only the first one makes certificates.
        assert start(make, services[f"certificate-{number}"], None).wait_end() == 0
    nodes = {name: start(make, services[name], name) for name in ("node-2", "node-3", "node-1")}
    for name, node in nodes.items():
        node.wait_ready()
        keys = {file.name for folder in node.volumes.values() for file in folder.glob("*.key")}
        assert keys == {f"{name}.key", "operator.key"}
    status = nodes["node-1"].run("status")
    assert status.count("alive") == 3, status

    # `network_mode: service:node-1`, and `restart: on-failure`.
    token = services["token"]
    command = [word.replace("/etc/holdfast", "/var/lib/holdfast") for word in token["command"]]
    assert token["network_mode"] == "service:node-1"
    assert "create an administrator first" in nodes["node-1"].run(*command, check=False)
    nodes["node-1"].run("admin", "add", "ann")
    nodes["node-1"].run(*command)
    secret = (tmp_path / "data-1/prometheus.token").read_text()
    settings = yaml.safe_load((FOLDER / "prometheus.yml").read_text())
    targets = settings["scrape_configs"][0]["static_configs"][0]["targets"]
    assert {target.split(":")[0] for target in targets} == set(nodes)
    for target in targets:
        name, port = target.split(":")
        request = urllib.request.Request(f"http://{nodes[name].host}:{port}/metrics")
        request.add_header("Host", target)
        request.add_header("Authorization", f"Bearer {secret}")

        def is_readable():
            with urllib.request.urlopen(request, timeout=10) as answer:
                return b"holdfast_serving 1" in answer.read()
        wait_until(f"{target} is readable", is_readable)


def test_the_other_files_are_there():
    services = yaml.safe_load((FOLDER / "compose.yml").read_text())["services"]
    for service in services.values():
        for volume in service["volumes"]:
            if volume.startswith("."):
                assert (FOLDER / volume.split(":")[0]).exists(), volume
    run("promtool", "check", "rules", FOLDER / "../../grafana/alerts.yml")
