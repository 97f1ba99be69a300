"""The commands and files of docs/guides/three-nodes.md, on machines with names and packets of 1,500 bytes."""

import concurrent.futures
import json
import pathlib
import re
import shutil
import threading

import pytest
from broker import until
from hosts import Network
from tools import installed, need, program

ROOT = pathlib.Path(__file__).parents[4]
PAGE = (ROOT / "docs/guides/three-nodes.md").read_text()
NODES = ["kelp-1", "kelp-2", "kelp-3"]
TOPIC = "plant/pump-17/count"
# Each message needs several packets.
PADDING = "x" * 4_000
BATCH = 10


def blocks(heading, language):
    section = PAGE.split(f"\n## {heading}")[1].partition("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


def copy(source, target, *names):
    for name in names:
        shutil.copy(source.path(name), target.path(name))


def unit_of_package(name):
    file = pathlib.Path(f"/lib/systemd/system/{name}.service")
    need(file.name, file.exists())
    return file


def dead_nodes(host):
    return re.findall(r"^(\d+) .*\bdead\b", host.run("holdfast status"), re.MULTILINE)


def is_ready(host):
    assert host.is_running("holdfast"), host.log("holdfast")
    return host.attempt("holdfast ready").returncode == 0


def install_package(host):
    """The package starts a node of its own."""
    host.write("/etc/holdfast/holdfast.toml", (ROOT / "packaging/holdfast.toml").read_text())
    host.install_unit(ROOT / "packaging/holdfast.service")
    host.install_unit(ROOT / "packaging/holdfast-backup.service")
    host.run("systemctl start holdfast")
    until(lambda: is_ready(host))


def set_up_node(desk, host):
    copy(desk, host, "holdfast.toml", "link.key", "server.pem", "server.key")
    host.run(*blocks("2", "sh"))


def set_up_balancer(desk, first, front):
    front.write("/etc/haproxy/ca.pem", desk.path("ca.pem").read_text())
    copy(first, front, "prometheus.token")
    shutil.copy(ROOT / "grafana/alerts.yml", front.home)
    front.write("/etc/haproxy/haproxy.cfg", *blocks("4", "haproxy"))
    front.write("prometheus.yml", *blocks("4", "yaml"))
    front.run("mkdir /etc/prometheus /var/lib/prometheus")
    # Debian builds these two defaults into its Prometheus, and others do not.
    front.write("/etc/default/prometheus",
                'ARGS="--config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/var/lib/prometheus"')
    for name in ("haproxy", "prometheus"):
        front.install_unit(unit_of_package(name))
    front.run(blocks("4", "sh")[0])


def start_store(host, weed):
    identity = {"name": "night", "credentials": [{"accessKey": "KEY_ID", "secretKey": "SECRET"}],
                "actions": ["Admin", "Read", "Write", "List"]}
    host.write("s3.json", json.dumps({"identities": [identity]}))
    host.spawn("store", f"{weed} server -s3 -dir=. -ip={host.address} -s3.config=s3.json -s3.port.iceberg=0 "
                        "-master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=100")


def back_up(host, store):
    endpoint = f"http://{store.address}:8333"
    create_bucket = (f"curl -fs -X PUT {endpoint}/backups --aws-sigv4 aws:amz:eu-central-1:s3 -u KEY_ID:SECRET "
                     "-H x-amz-content-sha256:UNSIGNED-PAYLOAD")
    until(lambda: store.attempt(create_bucket).returncode == 0)
    host.write("backup.env", blocks("5", "ini")[0] + f"AWS_ENDPOINT_URL={endpoint}\n")
    host.run(*blocks("5", "sh"))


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
            log = host.attempt(f"timeout 3 stdbuf -oL mosquitto_pub {login} -t {TOPIC} -l -d", stdin=lines).stdout
            self.acknowledged |= {first + int(packet_id) - 1 for packet_id in re.findall(r"PUBACK \(Mid: (\d+), RC:0\)", log)}
            first += BATCH

    def wait_for_more(self):
        wanted = len(self.acknowledged) + 5 * BATCH
        until(lambda: len(self.acknowledged) >= wanted)


@pytest.mark.timeout(400)
@pytest.mark.usefixtures("holdfast_only")
def test_the_page_leads_to_a_cluster_that_loses_nothing_with_a_machine(tmp_path):
    weed = shutil.which("weed") or installed("seaweedfs/bin/weed")
    for name in ("haproxy", "prometheus", "curl", "mosquitto_pub", "mosquitto_sub"):
        program(name)
    with Network(tmp_path, [*NODES, "mqtt.example", "desk"]) as network:
        *nodes, front, desk = network.hosts.values()
        start_store(desk, weed)
        desk.run(*blocks("1", "sh"))
        desk.write("holdfast.toml", *blocks("1", "toml"))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(install_package, nodes))
        set_up_node(desk, nodes[2])
        until(lambda: nodes[2].attempt("holdfast ready").stderr, lambda text: "not ready" in text)
        set_up_node(desk, nodes[0])
        set_up_node(desk, nodes[1])
        until(lambda: is_ready(nodes[0]))
        password = re.search(r"^password.* (\S+)$", nodes[0].run(*blocks("3", "sh")), re.MULTILINE)[1]

        set_up_balancer(desk, nodes[0], front)
        publish = blocks("4", "sh")[1].replace("PASSWORD", password)
        until(lambda: desk.attempt(publish), lambda done: done.returncode == 0 and not done.stderr)
        login = re.search(r"mosquitto_pub (.*) -t ", publish)[1]
        subscribe = f"mosquitto_sub {login} -i reader -c -x 3600 -t {TOPIC}"
        desk.run(f"{subscribe} -E")
        back_up(nodes[0], desk)
        until(lambda: query(front, "sum(holdfast_serving) and count(holdfast_last_backup_timestamp_seconds)"),
              lambda values: values == ["3"])

        with Pump(desk, login) as pump:
            pump.wait_for_more()
            nodes[0].power_off()
            pump.wait_for_more()
            new = network.boot(NODES[0])
            install_package(new)
            set_up_node(desk, new)
            until(lambda: is_ready(new))
            lost, = until(lambda: dead_nodes(new))
            new.run(blocks("Replace", "sh")[0].replace("NUMBER", lost))
            until(lambda: query(front, 'holdfast_nodes{instance="kelp-1:8083",state="dead"}'), lambda values: values == ["0"])
            # An upgrade begins so. From here on, every majority needs the new machine.
            until(lambda: nodes[1].attempt("holdfast hand-over"), lambda done: done.returncode == 0)
            nodes[1].run("systemctl stop holdfast")
            pump.wait_for_more()

        desk.spawn("reader", f"stdbuf -oL {subscribe}")
        until(lambda: pump.acknowledged - numbers_in(desk.log("reader")), lambda missing: not missing)
