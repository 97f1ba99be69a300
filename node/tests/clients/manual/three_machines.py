"""The commands and files of docs/guides/three-nodes.md and of the recipes that continue it, on machines with names.

The machines have packets of 1,500 bytes, and run the package's units and its script `postinst`.
scripts/release/package-test.sh tries those with real users and systemd.
"""

import json
import pathlib
import re
import shutil
import threading

import pytest
from broker import until
from hosts import Network, Terminal
from tools import installed, need, program

ROOT = pathlib.Path(__file__).parents[4]
NODES = ["kelp-1", "kelp-2", "kelp-3"]
TOPIC = "plant/pump-17/count"
# Each message needs several packets.
PADDING = "x" * 4_000
BATCH = 10
# Exit codes of mosquitto_pub are the reason codes of the CONNACK.
BAD_PASSWORD = 0x87
NOT_CHECKED = 0x88
APT_GET = f"""#!/bin/sh -e
case $* in update) exit ;; *haproxy*) exec mkdir /etc/haproxy /etc/prometheus /var/lib/prometheus ;; esac
test -f "$3"
install -D -m 644 -t /etc/holdfast {ROOT}/packaging/holdfast.toml
mkdir -p /run/systemd/system
exec sh {ROOT}/packaging/debian/postinst configure
"""


def blocks(heading, language="sh", page="three-nodes"):
    text = (ROOT / f"docs/guides/{page}.md").read_text()
    section = text.split(f"\n## {heading}")[1].partition("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


def unit_of_package(name):
    file = pathlib.Path(f"/lib/systemd/system/{name}.service")
    need(file.name, file.exists())
    return file


def dead_nodes(host):
    return re.findall(r"^(\d+) .*\bdead\b", host.run("holdfast status"), re.MULTILINE)


def is_ready(host):
    assert host.is_running("holdfast"), host.log("holdfast")
    return host.attempt("holdfast ready").returncode == 0


def has_three_voters_in_each_group(host):
    cluster = json.loads(host.run("holdfast status --json"))["cluster"]
    groups = [*cluster["partitions"], *cluster["session_groups"], cluster["meta_group"]]
    return all(sum(replica["state"] != "learner" for replica in group["replicas"]) == 3 for group in groups)


def imitate_debian(host, units=(ROOT / "packaging/holdfast.service", ROOT / "packaging/holdfast-backup.service")):
    scripts = {"apt-get": APT_GET, "deb-systemd-helper": "#!/bin/sh\n", "deb-systemd-invoke": '#!/bin/sh\nexec systemctl "$@"\n'}
    for name, text in scripts.items():
        host.write(f"/run/bin/{name}", text).chmod(0o755)
    for unit in units:
        host.install_unit(unit)


def start_store(host, weed):
    identity = {"name": "night", "credentials": [{"accessKey": "KEY_ID", "secretKey": "SECRET"}],
                "actions": ["Admin", "Read", "Write", "List"]}
    host.write("s3.json", json.dumps({"identities": [identity]}))
    host.spawn("store", f"{weed} server -s3 -dir=. -ip={host.address} -s3.config=s3.json -s3.port.iceberg=0 "
                        "-master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=100")


def query(front, expression):
    """The values that Prometheus has. It has none until it listens."""
    answer = front.attempt(f"curl -fs localhost:9090/api/v1/query --data-urlencode 'query={expression}'").stdout
    return [series["value"][1] for series in json.loads(answer)["data"]["result"]] if answer else []


def numbers_in(text):
    return {int(number) for number, _, rest in (line.partition(" ") for line in text.splitlines()) if rest == PADDING}


class Pump:
    """Publishes numbers through the balancer, with a new connection for each few, and notes those that were acknowledged."""

    def __init__(self, host, login):
        self.acknowledged = set()
        # Nothing is published while another thread holds it.
        self.pause = threading.Lock()
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._publish, args=(host, login))

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._is_over.set()
        self._thread.join()

    def _publish(self, host, login):
        first = 0
        while not self._is_over.wait(0.1):
            lines = "".join(f"{number} {PADDING}\n" for number in range(first, first + BATCH))
            with self.pause:
                log = host.attempt(f"timeout 3 stdbuf -oL mosquitto_pub {login} -t {TOPIC} -l -d", stdin=lines).stdout
            self.acknowledged |= {first + int(packet_id) - 1 for packet_id in re.findall(r"PUBACK \(Mid: (\d+), RC:0\)", log)}
            first += BATCH

    def wait_for_more(self):
        wanted = len(self.acknowledged) + 5 * BATCH
        until(lambda: len(self.acknowledged) >= wanted)


class Site:
    """The machines of the guide. `desk` is the operator's own, and also runs the store of the backups and the good device."""

    def __init__(self, network):
        self.network = network
        self.desk = network.hosts["desk"]
        self.front = network.hosts["mqtt.example"]
        self.terminal = Terminal(self.desk)
        self.publish = ""

    @property
    def nodes(self):
        return [self.network.hosts[name] for name in NODES]

    @property
    def login(self):
        return re.search(r"mosquitto_pub (.*) -t ", self.publish)[1]

    @property
    def subscribe(self):
        return f"mosquitto_sub {self.login} -i reader -c -x 3600 -t {TOPIC}"

    def wait_for_device(self, command):
        until(lambda: self.desk.attempt(command), lambda done: done.returncode == 0 and not done.stderr)

    def wait_for_certificate(self, file):
        """Waits until each of the three nodes presents this certificate of the desk."""
        for node in self.nodes:
            until(lambda node=node: node.attempt(f"holdfast ready --node-cert {self.desk.path(file)}").returncode == 0)


def set_up_nodes(site):
    install, _, create_keys = blocks("1")[0].partition("\n")
    assert "apt-get install" in install
    site.desk.write("holdfast_0_amd64.deb", "")
    site.terminal.run(create_keys)
    # The last nodes that stop have no majority, and would wait out their grace.
    site.desk.write("holdfast.toml", 'shutdown.grace = "2s"\n' + blocks("1", "toml")[0])
    site.desk.write("backup.env", blocks("1", "ini")[0] + f"AWS_ENDPOINT_URL=http://{site.desk.address}:8333\n")
    for node in site.nodes:
        imitate_debian(node)
    site.terminal.run(*blocks("2"))
    until(lambda: all(map(is_ready, site.nodes)))
    assert site.nodes[0].path("/etc/holdfast/link.key").stat().st_mode & 0o777 == 0o600
    assert {file.name for file in site.nodes[0].home.iterdir()}.isdisjoint({"backup.env", "link.key", "server.key"})


def set_up_user_and_balancer(site):
    printed = site.terminal.run(*blocks("3"))
    password = re.findall(r"^password.* (\S+)$", printed, re.MULTILINE)[-1]
    install, restart, publish = blocks("4")
    imitate_debian(site.front, map(unit_of_package, ["haproxy", "prometheus"]))
    site.terminal.run(install.replace("/usr/share/holdfast", str(ROOT / "grafana")))
    site.front.write("/etc/haproxy/haproxy.cfg", *blocks("4", "haproxy"))
    site.front.write("/etc/prometheus/prometheus.yml", blocks("4", "yaml")[0].replace("10s", "3s"))
    # Debian builds these two defaults into its Prometheus, and others do not.
    site.front.write("/etc/default/prometheus",
                     'ARGS="--config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/var/lib/prometheus"')
    site.terminal.run(restart)
    assert site.front.path("/etc/prometheus/prometheus.token").stat().st_mode & 0o777 == 0o600
    site.publish = publish.strip().replace("PASSWORD", password)


def check_that_stale_devices_lock_out_only_their_own_address(site):
    def attempts(host, numbers):
        """The reason codes for logins with as many wrong passwords."""
        wrong = re.sub(r"-P \S+", "-P wrong-$number", site.publish).replace("ca.pem", str(site.desk.path("ca.pem")))
        script = f"for number in {' '.join(map(str, numbers))}; do ({wrong} || echo $?) & done; wait"
        return set(map(int, host.run(script).split()))

    stale = site.network.hosts["kelp-4"]
    passwords = iter(range(1_000_000))
    # Six at once reach all three nodes.
    until(lambda: attempts(stale, [next(passwords) for _ in range(6)]), lambda codes: codes == {NOT_CHECKED})
    # A node lets a password in that it has accepted before, so a wrong one shows best that it still checks this address.
    assert attempts(site.desk, [next(passwords) for _ in range(6)]) == {BAD_PASSWORD}
    site.desk.run(site.publish)
    assert stale.address in site.nodes[0].run("holdfast refusals --json")


def back_up(site):
    create_bucket = (f"curl -fs -X PUT http://{site.desk.address}:8333/backups --aws-sigv4 aws:amz:eu-central-1:s3 "
                     "-u KEY_ID:SECRET -H x-amz-content-sha256:UNSIGNED-PAYLOAD")
    until(lambda: site.desk.attempt(create_bucket).returncode == 0)
    site.terminal.run(*blocks("5"))


def restore(site):
    stop, list_backups, restore_one, start, resume, *_ = blocks("Restore", page="backup-and-recovery")
    first = site.nodes[0]
    site.terminal.run(stop)
    # A data disk is a mount point, and has this folder.
    first.run("cd /var/lib; mount --bind holdfast holdfast; mkdir holdfast/lost+found")
    newest = first.run(list_backups).split()[-1]
    first.run(list_backups + restore_one.replace("BACKUP", newest))
    site.terminal.run(start)
    until(lambda: all(map(is_ready, site.nodes)))
    site.terminal.run(resume)
    until(lambda: has_three_voters_in_each_group(first))


def replace_first_machine(site, pump):
    site.nodes[0].power_off()
    pump.wait_for_more()
    new = site.network.boot(NODES[0])
    imitate_debian(new)
    site.terminal.run(blocks("2")[0].replace(" ".join(NODES), NODES[0]))
    until(lambda: is_ready(new))
    lost, = until(lambda: dead_nodes(new))
    new.run(blocks("Replace", page="add-and-remove-nodes")[0].replace("NUMBER", lost))
    # An upgrade begins so. While that node is down, every majority needs the new machine.
    until(lambda: site.nodes[1].attempt("holdfast hand-over"), lambda done: done.returncode == 0)
    site.nodes[1].run("systemctl stop holdfast")
    pump.wait_for_more()
    site.nodes[1].run("systemctl start holdfast")


def renew_certificate(site):
    before = site.desk.path("server.pem").read_text()
    site.terminal.run(*blocks("Renewal", page="tls"))
    assert site.desk.path("server.pem").read_text() != before
    site.wait_for_certificate("server.pem")
    site.wait_for_device(site.publish)


def change_ca(site):
    prepare, change = blocks("Change the CA", page="tls")
    site.terminal.run("cp ca.pem old.pem\n" + prepare)
    with_both = site.publish.replace("ca.pem", "both.pem")
    site.wait_for_device(with_both)
    site.terminal.run(change)
    site.wait_for_certificate("server.pem")
    site.wait_for_device(with_both)
    site.wait_for_device(site.publish)
    # `wait_for_certificate` has seen only the HTTP listeners.
    until(lambda: site.desk.attempt(site.publish.replace("ca.pem", "old.pem")).returncode != 0)


def add_node(site):
    new = site.network.hosts["kelp-4"]
    imitate_debian(new)
    site.terminal.run(*blocks("Add a node", page="add-and-remove-nodes"))
    until(lambda: is_ready(new))
    site.desk.run("curl -fsS --cacert ca.pem https://kelp-4:8083/healthz")


@pytest.mark.timeout(400)
@pytest.mark.usefixtures("holdfast_only")
def test_the_pages_lead_to_a_cluster_that_loses_nothing_with_a_machine(tmp_path):
    weed = shutil.which("weed") or installed("seaweedfs/bin/weed")
    for name in ("haproxy", "prometheus", "curl", "mosquitto_pub", "mosquitto_sub"):
        program(name)
    with Network(tmp_path, [*NODES, "mqtt.example", "desk", "kelp-4"]) as network:
        site = Site(network)
        start_store(site.desk, weed)
        set_up_nodes(site)
        set_up_user_and_balancer(site)
        site.wait_for_device(site.publish)
        check_that_stale_devices_lock_out_only_their_own_address(site)

        site.desk.run(f"{site.subscribe} -E")
        with Pump(site.desk, site.login) as pump:
            pump.wait_for_more()
            with pump.pause:
                back_up(site)
                restore(site)
            pump.wait_for_more()
            replace_first_machine(site, pump)
        site.desk.spawn("reader", f"stdbuf -oL {site.subscribe}")
        until(lambda: pump.acknowledged - numbers_in(site.desk.log("reader")), lambda missing: not missing)

        renew_certificate(site)
        change_ca(site)
        add_node(site)
        # Prometheus reaches all three nodes with its token of the backup and with the new CA.
        until(lambda: query(site.front, 'sum(holdfast_nodes{state="alive"} == bool 4)'), lambda values: values == ["3"])


def test_the_package_refuses_a_folder_without_settings_and_takes_no_key_of_a_ca(tmp_path):
    with Network(tmp_path, ["kelp-1"]) as network:
        host = network.hosts["kelp-1"]
        imitate_debian(host)
        install = "HOLDFAST_SETUP_DIR=$PWD apt-get install -y holdfast.deb"
        host.run("touch holdfast.deb ca.key")
        assert "there is no" in host.attempt(install).stderr and not host.is_running("holdfast")
        host.run(f"cp {ROOT}/packaging/holdfast.toml .; {install}")
        assert [file.name for file in host.path("/etc/holdfast").iterdir()] == ["holdfast.toml"]
