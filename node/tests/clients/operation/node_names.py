"""Findings, events and commands name a node by its host too."""

import json
import subprocess

import pytest
from broker import binary, until
from hosts import Network
from integration_api import running_cluster

pytestmark = pytest.mark.usefixtures("holdfast_only")
# The numbers follow the order of the seeds, so a name does not give its number away.
NAMES = ["kelp-0", "kelp-1", "kelp-2"]
START = "holdfast start --seeds kelp-0,kelp-1,kelp-2 --link-key-file link.key --partitions 2"


def get(host, path):
    request = f"GET /api/v1/{path} HTTP/1.0\r\nHost: localhost\r\n\r\n"
    listed = host.run("exec 3<>/dev/tcp/127.0.0.1/8083; cat >&3; cat <&3", stdin=request)
    return json.loads(listed.partition("\n\n")[2])


def events(host):
    return [event["detail"] for event in get(host, "cluster/events")["items"]]


def test_a_host_with_several_nodes_names_none_of_them(tmp_path):
    with running_cluster(tmp_path) as nodes:
        command = [binary(), "remove", "127.0.0.1", "--force", "--http", nodes[1].http]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 1, done.stderr
        assert f"127.0.0.1 is the host of the nodes 1 ({nodes[1].cluster}), 2 (" in done.stderr


def test_a_node_is_reported_and_removed_by_its_host(tmp_path):
    with Network(tmp_path, NAMES) as network:
        first, second, third = hosts = list(network.hosts.values())
        first.run("holdfast cert key --out link.key")
        for host in hosts:
            host.write("link.key", first.path("link.key").read_text())
            host.spawn("node", START)
        for host in hosts:
            until(lambda host=host: host.attempt("holdfast status").stdout, lambda text: "Any one node may fail" in text)

        assert first.run("holdfast maintenance kelp-2 --for 1h").startswith("node 3 (kelp-2) may be stopped for")
        assert first.run("holdfast maintenance 3 --end") == "the maintenance of node 3 (kelp-2) has ended\n"
        assert get(first, "cluster")["hosts"] == {"1": "kelp-0", "2": "kelp-1", "3": "kelp-2"}
        assert json.loads(first.run("holdfast clients --node kelp-2 --json"))["items"] == []
        for command, cause in [
            ("remove kelp-1", "node 2 (kelp-1) is alive"),
            ("replace kelp-1:7883", "node 2 (kelp-1) is not dead"),
            ("drain kelp-9", "no node has the host kelp-9; the nodes are 1 (kelp-0:7883), 2 (kelp-1:7883) and 3 (kelp-2:7883)"),
        ]:
            done = first.attempt(f"holdfast {command}")
            assert done.returncode == 1 and cause in done.stderr, done.stderr

        second.kill("node")
        until(lambda: first.attempt("holdfast status").stdout, lambda text: "Node 2 (kelp-1) is down." in text)
        until(lambda: first.attempt("holdfast remove kelp-1").stdout, lambda text: "node 2 (kelp-1) is removed" in text)
        until(lambda: events(first), lambda found: "Node 2 (kelp-1) was removed." in found)

        third.kill("node")
        first.kill("node")
        recover = "holdfast recover --data-dir holdfast-data"
        first.run(f"{recover} --write-list list.json")
        assert "has a list, so it is not lost" in first.attempt(f"{recover} --lists list.json --lost kelp-0").stderr
        by_host, by_number = (first.attempt(f"{recover} --lists list.json --lost 2,{node}").stdout for node in ("kelp-2", 3))
        assert by_host == by_number and "lost their majority" in by_host
