"""One link key secures a cluster. It can be replaced under load, and is never shown."""

import json
import pathlib
import re
import subprocess

import pytest
from broker import READY_SECONDS, binary, call, holdfast, until, view
from hosts import Network
from ordered_traffic import SETTINGS, is_placed, ordered_load

from cluster import Cluster

pytestmark = pytest.mark.usefixtures("holdfast_only")
GUIDE = pathlib.Path(__file__).parents[4] / "docs/guides/link-key.md"
BLOCKS = re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)


def attempt(*arguments):
    return subprocess.run([binary(), *map(str, arguments)], capture_output=True, text=True, timeout=READY_SECONDS, check=False)


def findings(node):
    return {finding["code"]: finding["detail"] for finding in call(node, "GET", "health")[1]["findings"]}


def wait_for_finding(node, code, words):
    until(lambda: findings(node), lambda found: words in found.get(code, ""))


def secret_of(file):
    return file.read_text().strip().rpartition(":")[2][:16]


def members(host):
    done = host.attempt("holdfast status --json")
    found = json.loads(done.stdout)["cluster"]["nodes"] if done.returncode == 0 else []
    return [node["address"] for node in found if node["state"] == "alive"]


@pytest.fixture
def nodes(tmp_path):
    """Three nodes that are not started yet."""
    cluster = Cluster(tmp_path)
    yield cluster
    for node in cluster.nodes:
        if node.process:
            node.kill()


def install(key, node):
    """Replaces the file in one step, saved as an editor of Windows would."""
    staged = node.directory / "staged.key"
    staged.write_bytes(b"\xef\xbb\xbf" + key.read_bytes().replace(b"\n", b"\r\n"))
    staged.replace(node.directory / "link.key")


def use_key(key, node):
    install(key, node)
    node.config = f'{SETTINGS}cluster.link_key_file = "{node.directory}/link.key"\n'


def test_the_key_is_replaced_under_load_and_a_node_with_the_old_one_is_shut_out(tmp_path, nodes):
    first, second, third = nodes.nodes
    holdfast("cert", "key", "--out", tmp_path / "link.key")
    printed = subprocess.check_output(["sh", "-ec", BLOCKS[1].replace("holdfast", binary())], cwd=tmp_path, text=True,
                                      umask=0o022)
    assert {file.stat().st_mode & 0o777 for file in tmp_path.glob("*.key")} == {0o600}
    new_id = re.search(r"link key (\w{8})", printed)[1]
    for node in nodes.nodes:
        use_key(tmp_path / "link.key", node)
    nodes.start()
    until(lambda: view(first), lambda found: is_placed(found, 3))
    nodes.wait_for_preferred_leaders()
    (old_id,) = view(first)["link_trust"][0]["keys"]

    with ordered_load(first, third, "reef"):
        for step, order in [(1, f"{old_id}, and then {new_id}"), (2, f"{new_id}, and then {old_id}")]:
            for node in nodes.nodes:
                install(tmp_path / f"step-{step}.key", node)
            wait_for_finding(second, "link_key_change", f"All nodes have the link key {order}.")
        for node in nodes.nodes:
            install(tmp_path / "step-3.key", node)
        until(lambda: [trust["keys"] for trust in view(second)["link_trust"]], lambda keys: keys == [[new_id]] * 3)
    assert "link_key_change" not in findings(second)

    install(tmp_path / "link.key", third)
    cause = f"this node does not trust the other node: it does not sign with the link key {new_id}"
    wait_for_finding(first, "link_refused", f"to node 3, and says: {cause}")
    wait_for_finding(third, "link_refused", f"it does not sign with the link key {old_id}")
    removal = holdfast("remove", 3, "--force", "--http", first.http, "--data-dir", first.directory / "data")
    assert "can join as a new node until you replace that key" in removal

    access = ["--http", first.http, "--data-dir", first.directory / "data"]
    holdfast("backup", "--out", tmp_path / "backup", *access)
    shown = [holdfast("export", *access), printed, *("".join(node.lines) for node in nodes.nodes)]
    answers = [call(first, "GET", path) for path in ["cluster", "health", "settings", "/metrics"]]
    assert all(status == 200 for status, _ in answers)
    shown += [json.dumps(body) for _, body in answers]
    stored = [file.read_bytes() for file in (tmp_path / "backup").rglob("*") if file.is_file()]
    for secret in map(secret_of, [tmp_path / "link.key", tmp_path / "new.key"]):
        assert not any(secret in text for text in shown)
        assert stored and not any(secret.encode() in data or bytes.fromhex(secret) in data for data in stored)


def test_a_wrong_ca_is_named_and_the_cluster_changes_to_a_key_with_one_stop(tmp_path, nodes):
    first, _, third = nodes.nodes
    holdfast("cert", "new", "--out", tmp_path / "link", "--nodes", 3)
    holdfast("cert", "server", "--out", tmp_path / "clients")
    for number, node in enumerate(nodes.nodes, 1):
        files = {"ca": "ca.pem", "cert": f"node-{number}.pem", "key": f"node-{number}.key"}
        node.config = SETTINGS + "".join(f'cluster.tls.{key} = "{tmp_path}/link/{file}"\n' for key, file in files.items())
    nodes.start()
    assert call(first, "POST", "publish", {"topic": "reef", "payload": "kept", "qos": 1, "retain": True})[0] < 300
    cluster_id = view(first)["cluster_id"]

    third.kill()
    settings = third.directory / "holdfast.toml"
    assert attempt("check-config", "--config", settings).returncode == 0
    settings.write_text(third.config.replace("link/ca.pem", "clients/ca.pem"))
    cause = f"node-3.pem is not signed by a CA in {tmp_path}/clients/ca.pem"
    checked = attempt("check-config", "--config", settings)
    assert checked.returncode == 2 and cause in checked.stderr
    place = ["--http", third.http, "--data-dir", third.directory / "data"]
    command = [binary(), "start", "--config", settings, "--cluster", third.cluster, "--mqtt", "0", *place, *third.arguments]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as wrong:
        try:
            until(lambda: attempt("status", *place).stdout, lambda text: cause in text)
            wait_for_finding(first, "link_refused", "the other node does not trust this node: its cluster.tls.ca lacks")
        finally:
            wrong.kill()

    nodes.stop()
    holdfast("cert", "key", "--out", tmp_path / "link.key")
    for node in nodes.nodes:
        use_key(tmp_path / "link.key", node)
    nodes.start()
    for number, node in enumerate(nodes.nodes, 1):
        assert (view(node)["cluster_id"], view(node)["node_id"]) == (cluster_id, number)
    until(lambda: view(third)["retained_messages"], lambda count: count == 1)


def test_a_file_without_a_whole_key_is_refused_and_not_repeated(tmp_path):
    key = tmp_path / "link.key"
    holdfast("cert", "key", "--out", key)
    line = key.read_text()
    assert attempt("cert", "key", "--out", key).returncode == 2 and key.read_text() == line
    settings = tmp_path / "holdfast.toml"
    settings.write_text(f'cluster.link_key_file = "{key}"\n')
    ports = ["--data-dir", tmp_path / "data", "--mqtt", "127.0.0.1:0", "--http", "127.0.0.1:0", "--cluster", "127.0.0.1:0"]
    for text, cause in [("correct horse battery staple\n", "a passphrase cannot be one"), (line[:-5], "is cut or changed")]:
        key.write_text(text)
        for done in [attempt("check-config", "--config", settings), attempt("start", "--config", settings, *ports)]:
            assert done.returncode == 2 and cause in done.stderr, done.stderr
            assert text.strip()[-12:] not in done.stdout + done.stderr


def test_four_machines_run_the_same_line_and_find_their_addresses(tmp_path):
    create, start = BLOCKS[0].splitlines()

    with Network(tmp_path, ["kelp-1", "kelp-2", "kelp-3", "kelp-4"]) as network:
        *seeds, fourth = hosts = list(network.hosts.values())
        fourth.run(create)
        for host in seeds:
            host.write("link.key", fourth.path("link.key").read_text())
        # The first seed proposes the cluster. Bound to one interface, it does not listen at the 127.0.1.1 of its name.
        for host in reversed(hosts):
            host.spawn("node", start + (f" --cluster {host.address}:7883" if host is seeds[0] else ""))
        expected = ["kelp-1:7883", "kelp-2:7883", "kelp-3:7883", f"{fourth.address}:7883"]
        until(lambda: members(fourth), lambda found: found == expected)
        listening = sorted(line.split()[3] for line in fourth.run("ss -Hltn").splitlines())
        assert listening == ["127.0.0.1:1883", "127.0.0.1:8083"]


@pytest.mark.parametrize("addresses", [["fd00::{}"], ["fd00::{}", "fd00::1:{}", "10.0.0.{}"]], ids=["IPv6", "both"])
def test_a_node_that_starts_before_its_name_service_reaches_the_seeds_in_any_family(tmp_path, addresses):
    create, start = BLOCKS[0].splitlines()
    with Network(tmp_path, ["kelp-1", "kelp-2", "kelp-3"]) as network:
        *others, early = hosts = list(network.hosts.values())
        names = "".join(f"{form.format(number)} kelp-{number}\n" for number in (1, 2, 3) for form in addresses)
        early.run(create)
        for number, host in enumerate(hosts, 1):
            if host.attempt(f"for a in fd00::{number} fd00::1:{number}; do ip address add $a/64 dev eth0 nodad; done").returncode:
                pytest.skip("this machine has no IPv6")
            host.write("/etc/host.conf", "multi on\n")
            host.write("link.key", early.path("link.key").read_text())

        early.write("/etc/hosts", "127.0.1.1 kelp-3\n")
        early.spawn("node", start)
        until(lambda: early.log("node"), lambda log: "cannot resolve the host name" in log)
        for host in hosts:
            host.write("/etc/hosts", names)
        for host in others:
            host.spawn("node", start)
        until(lambda: members(early), lambda found: found == ["kelp-1:7883", "kelp-2:7883", "kelp-3:7883"])
