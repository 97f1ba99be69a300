"""Nodes on machines whose names are shared, whose name server is silent, or whose addresses change."""

import json
import sys

import name_servers
import pytest
from broker import until
from hosts import Network

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
KELP = ["kelp-1", "kelp-2", "kelp-3"]
ADVICE = "replace it in --seeds by a name for each node, or by 10.0.0.1:7883,10.0.0.2:7883,10.0.0.3:7883"
LOGIN_SERVICE = """
import http.server
class Service(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.wfile.write(b'HTTP/1.0 200 OK\\r\\nContent-Length: 20\\r\\n\\r\\n{"result":"success"}')
http.server.ThreadingHTTPServer(("", 9000), Service).serve_forever()
"""
# Prints the return code of a CONNECT of MQTT 3.1.1, with a user name and a password.
LOGIN = r"""
import socket
with socket.create_connection(("127.0.0.1", 1883)) as client:
    client.sendall(b"\x10\x13\0\4MQTT\4\xc2\0\0\0\1c\0\1u\0\1p")
    print(list(client.recv(4)[3:]))
"""


def status(host):
    done = host.attempt("holdfast status --json")
    return json.loads(done.stdout) if done.stdout else {}


def members(host):
    nodes = status(host).get("cluster", {}).get("nodes", [])
    return [node["address"] for node in nodes if node["state"] == "alive"]


def wait_for_members(hosts, *names):
    expected = sorted(f"{name}:7883" for name in names)
    for host in hosts:
        until(lambda host=host: (sorted(members(host)), host.attempt("holdfast ready").returncode, host.log("node")[-2000:]),
              lambda found: found[:2] == (expected, 0))


def findings(host):
    return {finding["code"]: finding for finding in status(host).get("health", {}).get("findings", [])}


def share_link_key(hosts):
    hosts[0].run("holdfast cert key --out link.key")
    for host in hosts[1:]:
        host.write("link.key", hosts[0].path("link.key").read_text()).chmod(0o600)


def start(hosts, seeds, flags=""):
    for host in hosts:
        host.spawn("node", f"holdfast start --seeds {seeds} --link-key-file link.key --data-dir data {flags}")


def give_shared_name(host, addresses):
    host.write("/etc/host.conf", "multi on\n")
    host.write("/etc/hosts", "".join(f"{address} holdfast.test\n" for address in addresses))


def use_name_servers(host, *addresses):
    host.write("/etc/hosts", "127.0.0.1 localhost\n")
    host.write("/etc/nsswitch.conf", "hosts: files dns\npasswd: files\ngroup: files\n")
    host.write("/etc/resolv.conf", "".join(f"nameserver {address}\n" for address in addresses))


def start_name_servers(host, names):
    """Returns the address of the silent one, and that of the one that answers."""
    silent = "10.0.0.53"
    host.write("names.json", json.dumps(names))
    host.run(f"ip address add {silent}/24 dev eth0")
    host.spawn("names", f"{sys.executable} {name_servers.__file__} names.json {silent} {host.address}")
    until(lambda: host.log("names"), lambda log: "listening" in log)
    return silent, host.address


def test_a_name_of_several_nodes_bootstraps_no_cluster(tmp_path):
    with Network(tmp_path, KELP) as network:
        first, second, third = hosts = list(network.hosts.values())
        share_link_key(hosts)
        for host in hosts:
            give_shared_name(host, network.addresses.values())

        start([first], "holdfast.test")
        until(lambda: first.log("node"), lambda log: "names several machines" in log and ADVICE in log)
        start([second, third], "holdfast.test")
        refused, *_ = until(lambda: [host for host in hosts if not host.is_running("node")])
        assert f"the seed holdfast.test:7883 reaches several nodes; a seed is one node, so to bootstrap a cluster, {ADVICE}" \
            in refused.log("node")
        assert not any(host.path("data/IDENTITY").exists() for host in hosts)

        for host in hosts:
            host.run("systemctl stop node")
        start(hosts, ADVICE.split()[-1])
        wait_for_members(hosts, *network.addresses.values())


def test_separate_clusters_are_found_and_their_nodes_join_through_the_shared_name(tmp_path):
    with Network(tmp_path, KELP) as network:
        first, *others = hosts = list(network.hosts.values())
        share_link_key(hosts)
        for host in hosts:
            give_shared_name(host, [host.address])
        start(hosts, "holdfast.test")
        wait_for_members(hosts, "holdfast.test")

        for host in hosts:
            give_shared_name(host, network.addresses.values())
        detail = "The seed holdfast.test:7883 also reaches a separate cluster, at 10.0.0.2:7883 and 10.0.0.3:7883."
        until(lambda: findings(first), lambda found: found.get("separate_clusters", {}).get("detail") == detail)
        for host in hosts:
            until(lambda host=host: findings(host), lambda found: "separate_clusters" in found)
        assert status(first)["health"]["level"] == "bad"

        for host in others:
            host.run("systemctl stop node; holdfast set-aside --data-dir data")
        start(others, "holdfast.test")
        wait_for_members(hosts, "holdfast.test", "10.0.0.2", "10.0.0.3")
        until(lambda: findings(first), lambda found: "separate_clusters" not in found)

        for host in hosts:
            host.kill("node")
        start(hosts, "holdfast.test")
        wait_for_members(hosts, "holdfast.test", "10.0.0.2", "10.0.0.3")


@pytest.mark.parametrize("addresses", [["fd00::1", "10.0.1.1"], ["fd00::2"]], ids=["own", "silent IPv6"])
def test_the_addresses_of_one_machine_are_one_node(tmp_path, addresses):
    with Network(tmp_path, ["kelp-1"]) as network:
        host = network.hosts["kelp-1"]
        if host.attempt("ip address add fd00::1/64 dev eth0 nodad; ip address add 10.0.1.1/24 dev eth0").returncode:
            pytest.skip("this machine has no IPv6")
        share_link_key([host])
        give_shared_name(host, [*addresses, host.address])
        start([host], "holdfast.test", "--cluster [::]:7883")
        wait_for_members([host], "holdfast.test")


def test_nodes_reconnect_and_start_while_the_first_name_server_is_silent(tmp_path):
    with Network(tmp_path, [*KELP, "names"]) as network:
        *hosts, name_host = network.hosts.values()
        silent, answering = start_name_servers(name_host, network.addresses)
        share_link_key(hosts)
        for host in hosts:
            use_name_servers(host, answering)
        start(hosts, ",".join(KELP))
        wait_for_members(hosts, *KELP)

        # Only a connection that exists can end.
        for host in hosts:
            until(lambda host=host: status(host).get("health", {}).get("detail") == "Any one node may fail.")
        ends_before = [host.log("node").count("connection ended") for host in hosts]
        for host in hosts:
            use_name_servers(host, silent, answering)
            network.configure(f"ip link set {host.port} nomaster")
        for host, before in zip(hosts, ends_before, strict=True):
            until(lambda host=host: host.log("node").count("connection ended"), lambda ends, before=before: ends >= before + 2)
        for host in hosts:
            network.configure(f"ip link set {host.port} master switch")
        wait_for_members(hosts, *KELP)

        # Now no node knows an address that has worked.
        for host in hosts:
            host.kill("node")
        start(hosts, ",".join(KELP))
        wait_for_members(hosts, *KELP)


def test_integrations_and_providers_work_while_the_first_name_server_is_silent(tmp_path):
    with Network(tmp_path, ["kelp-1", "services"]) as network:
        host, services = network.hosts.values()
        use_name_servers(host, *start_name_servers(services, dict.fromkeys(["target.test", "login.test"], services.address)))
        services.write("service.py", LOGIN_SERVICE)
        services.spawn("service", f"{sys.executable} service.py")
        until(lambda: services.run("ss -Hltn"), lambda sockets: ":9000" in sockets)
        host.spawn("node", "holdfast start")
        until(lambda: host.attempt("holdfast ready").returncode == 0)

        host.write("out.toml", 'kind = "http"\ntopics = ["reef"]\nurl = "http://target.test:9000/"\ntimeout = "4s"\n')
        host.run("holdfast integration set out out.toml; holdfast integration test out")

        host.write("login.json", '{"http": {"url": "http://login.test:9000/"}}')
        host.run("holdfast provider set login login.json")
        # The first login may end before the look-up does.
        until(lambda: host.run(f"{sys.executable} -", stdin=LOGIN), lambda code: code == "[0]\n")
        assert host.run(f"{sys.executable} -", stdin=LOGIN.replace(r"\1u", r"\1v")) == "[0]\n"


def test_running_nodes_rejoin_at_new_addresses(tmp_path):
    def move(host, address):
        host.run(f"ip address delete {host.address}/24 dev eth0; ip address add {address}/24 dev eth0")

    with Network(tmp_path, KELP) as network:
        first, second, third = hosts = list(network.hosts.values())
        share_link_key(hosts)
        start(hosts, "10.0.0.1,10.0.0.2,kelp-3")
        wait_for_members(hosts, "10.0.0.1", "10.0.0.2", "kelp-3")

        # The others dial these two, and the name keeps its old address.
        move(second, "10.0.0.12")
        move(third, "10.0.0.13")
        wait_for_members(hosts, "10.0.0.1", "10.0.0.12", "kelp-3")
        # The connections that this node has dialed move with it.
        move(first, "10.0.0.11")
        wait_for_members(hosts, "10.0.0.11", "10.0.0.12", "kelp-3")
