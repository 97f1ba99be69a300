"""A fleet behind HAProxy and nginx, with the configurations of docs/guides/three-nodes.md and docs/guides/load-balancers.md."""

import collections
import contextlib
import os
import pathlib
import re
import resource
import socket
import subprocess
import threading
import time
import types

import pytest
import raw as mqtt
from access_api import attempt, enter
from broker import binary, call, holdfast, run, until
from outages import settled
from tools import need, program

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(400)]
GUIDES = pathlib.Path(__file__).parents[4] / "docs/guides"
MANUAL = (GUIDES / "three-nodes.md").read_text() + (GUIDES / "load-balancers.md").read_text()
# These nodes also serve clients directly, and have no TLS. three_machines.py tests HAProxy with these words.
LEFT_OUT = [" send-proxy-v2", " port 8083", " check-ssl verify none", "proxy_protocol on;", "group haproxy"]
DEVICES = 61
# The soft limit of open files that systemd sets.
AS_A_SERVICE = ["prlimit", "--nofile=1024:"]


@contextlib.contextmanager
def balancer(kind, nodes, folder):
    text = re.search(rf"```{kind}\n(.*?)```", MANUAL, re.DOTALL)[1]
    for words in LEFT_OUT:
        text = text.replace(words, "")
    for number, node in nodes.items():
        check = f" port {node.http.split(':')[1]}" if kind == "haproxy" else ""
        text = text.replace(f"kelp-{number}:8883", f"127.0.0.1:{node.port}{check}")
    with socket.create_server(("127.0.0.1", 0), backlog=256) as front:
        front.setblocking(False)
        port, descriptor = front.getsockname()[1], front.fileno()
        if kind == "haproxy":
            text = text.replace("user haproxy", "fd-hard-limit 4000").replace("bind :8883", f"bind fd@{descriptor}")
            command = [program("haproxy"), "-db", "-f", "balancer.conf"]
        else:
            module = "/usr/lib/nginx/modules/ngx_stream_module.so"
            need("libnginx-mod-stream", os.path.exists(module))
            start = f"load_module {module}; daemon off; pid nginx.pid;\n"
            hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            text = re.sub(r"(?<=worker_rlimit_nofile )\d+", lambda wanted: str(min(int(wanted[0]), hard_limit)), text)
            text = start + text.replace("listen 8883", f"listen 127.0.0.1:{port}")
            command = [program("nginx"), "-p", folder, "-c", "balancer.conf", "-e", "stderr"]
        (folder / "balancer.conf").write_text(text)
        # nginx takes over the sockets that this variable names.
        with subprocess.Popen([*AS_A_SERVICE, *command], cwd=folder, pass_fds=[descriptor],
                              env=os.environ | {"NGINX": f"{descriptor};"}) as process:
            try:
                yield types.SimpleNamespace(host="127.0.0.1", port=port)
            finally:
                process.terminate()


class Fleet:
    """Devices that connect again at once. Every fourth has a will."""

    def __init__(self, address_of):
        self.address_of = address_of
        self.clients, self.ends, self.refusals = {}, collections.defaultdict(list), []
        self.is_running = True
        self.threads = [threading.Thread(target=self.run, args=(number,), daemon=True) for number in range(DEVICES)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        self.wait_until_connected()
        return self

    def __exit__(self, *_):
        self.is_running = False
        for client in list(self.clients.values()):
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_RDWR)

    def wait_until_connected(self):
        until(lambda: len(self.clients), lambda count: count == DEVICES)

    def run(self, number):
        will = mqtt.Will("gone") if number % 4 == 0 else None
        while self.is_running:
            try:
                client, reason = attempt(self.address_of(number), f"device-{number}", will=will)
            except (OSError, AssertionError) as error:
                client, reason = None, error
            if reason == 0:
                self.clients[number] = client
                client.socket.settimeout(None)
                reason = client.end()
                self.ends[number].append(reason)
                del self.clients[number]
            else:
                self.refusals.append(reason)
            if client:
                client.close()
            # Below the limit on connects of one client id.
            time.sleep(0.2)


def clients(node):
    return [one["clients"] for one in call(node, "GET", "cluster")[1]["nodes"]]


def newcomer_reaches_last_node(front, node):
    with contextlib.closing(enter(front, "")):
        listed = call(node, "GET", "clients?state=connected&limit=1000")[1]["items"]
        return any(one["node"] == 3 for one in listed)


@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
def test_a_rolling_restart_refuses_no_client_and_a_rebalance_fills_the_last_node(tmp_path, kind):
    with settled(tmp_path) as nodes, balancer(kind, nodes, tmp_path) as front, Fleet(lambda _: front) as fleet:
        for node in nodes.values():
            if kind == "haproxy":
                until(lambda node=node: call(node, "GET", "cluster")[1]["balancers"])
            _, text = until(lambda node=node: run(node, "hand-over"), lambda result: result[0] == 0)
            if kind == "haproxy":
                before = call(node, "GET", "clients?state=connected&limit=1000")[1]["items"]
                newcomers = [enter(front, f"new-{number}") for number in range(6)]
                after = call(node, "GET", "clients?state=connected&limit=1000")[1]["items"]
                own = call(node, "GET", "cluster")[1]["node_id"]
                assert [one["node"] for one in after].count(own) == [one["node"] for one in before].count(own), text
                for client in newcomers:
                    client.close()
            assert node.stop() == 0
            until(lambda: sorted(count or 0 for count in clients(nodes[2] if nodes[1].process.poll() == 0 else nodes[1]))[1:],
                  lambda counts: sum(counts) == DEVICES)
            fleet.wait_until_connected()
            node.start()
        assert not fleet.refusals
        until(lambda: clients(nodes[1]), lambda counts: counts[2] == 0 and sum(counts) == DEVICES)
        assert re.search(r"^3 .* 0$", holdfast("status", "--http", nodes[1].http), re.MULTILINE)
        if kind == "haproxy":
            until(lambda: call(nodes[3], "GET", "cluster")[1]["balancers"])
        else:
            # nginx leaves a node out for a while after it has refused a connection.
            until(lambda: newcomer_reaches_last_node(front, nodes[1]))
            until(lambda: clients(nodes[1]), lambda counts: counts[2] == 0 and sum(counts) == DEVICES)
        fleet.ends.clear()
        code, text = run(nodes[1], "rebalance", "--rate", 10)
        assert code == 0 and "about even" in text, text
        until(lambda: clients(nodes[1]), lambda counts: sum(counts) == DEVICES and min(counts) >= 18)
        assert all(number % 4 and ends == [0x9C] for number, ends in fleet.ends.items()), fleet.ends
        events = holdfast("events", "--http", nodes[1].http)
        for number in nodes:
            assert f"Node {number} handed over" in events and f"Node {number} was stopped" in events, events


@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
def test_a_balancer_carries_more_clients_than_the_files_of_a_service_allow(own, tmp_path, kind):
    with balancer(kind, dict.fromkeys([1, 2, 3], own), tmp_path) as front, contextlib.ExitStack() as devices:
        for number in range(600):
            devices.callback(enter(front, f"device-{number}").close)
        until(lambda: clients(own), lambda counts: counts == [600])


def test_a_rebalance_ends_if_the_clients_come_back(tmp_path):
    with settled(tmp_path) as nodes, Fleet(lambda number: nodes[1 + number % 2]) as fleet:
        until(lambda: clients(nodes[3]), lambda counts: sum(counts) == DEVICES)
        code, text = run(nodes[3], "rebalance", "--rate", 4)
        assert code == 1 and "come back to the same nodes" in text, text
        assert all(len(ends) == 1 for ends in fleet.ends.values())


def test_a_drain_moves_clients_at_its_rate_and_refuses_new_ones(tmp_path):
    with settled(tmp_path) as nodes:
        devices = [enter(nodes[3], f"device-{number}") for number in range(25)]
        command = [binary(), "drain", "3", "--rate", "10", "--http", nodes[1].http]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as drain:
            assert drain.stdout.readline() == "node 3 has disconnected 10 clients\n"
            assert attempt(nodes[3], "late")[1] in (0x9C, 0x88)
            assert call(nodes[3], "GET", "/readyz")[1]["reasons"][0]["code"] == "draining"
            rest = drain.stdout.read()
        assert drain.returncode == 0 and re.search("20 clients\n.*25 clients\n(.*\n)*node 3 is drained", rest), rest
        assert [device.end() for device in devices] == [0x9C] * 25


def test_the_clients_of_the_only_node_are_not_moved(own):
    client = enter(own, "device")
    code, text = run(own, "drain", 1, "--rate", 10)
    assert code == 1 and "no other node could take" in text, text
    assert run(own, "rebalance")[0] == 0
    client.nothing()
