"""A jump of the clock is not the passing of time. The archive of a release whose clock was ahead was written by this file:

    HOLDFAST_BIN=$(scripts/env.sh scripts/test/build-commit.sh ca304a1e) ./just clients program FILE
"""

import contextlib
import datetime
import pathlib
import re
import socket
import ssl
import struct
import subprocess
import tarfile
import tempfile
import time

import pytest
import raw as mqtt
from access_api import EVERYTHING, administer, attempt, bearer, enter, put
from broker import Broker, call, holdfast, started, until
from http_target import HttpTarget
from integration_api import LOOPBACK, Integration
from kafka_clients import LISTENER, by_confluent, confluent, library, put_view
from provider_examples import token
from slow_disk import Disk

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
ARCHIVE = pathlib.Path(__file__).parents[2] / "released_data/ca304a1e-clock-ahead.tar.gz"
CONFIG = LOOPBACK + "partitions = 2\nsession_groups = 1\nallow_anonymous = true\n"
HOUR, DAY, YEAR = 3600, 86400, 365 * 86400
KEY, BANNED = b"kelp" * 8, 0x8A
EXPIRES_IN_AN_HOUR = b"\x02" + struct.pack(">I", HOUR)


class Site:
    """Nodes with generated link certificates, whose wall clocks the test sets."""

    def __init__(self, directory, count):
        self.cluster = Cluster(directory, count)
        self.nodes = self.cluster.nodes
        self.faults = [Disk(node.directory) for node in self.nodes]
        (directory / "secrets").mkdir()
        (directory / "secrets/jwt").write_bytes(KEY)
        holdfast("cert", "new", "--out", directory, "--nodes", count)
        for number, (node, faults) in enumerate(zip(self.nodes, self.faults, strict=True), 1):
            node.environment = faults.environment
            node.config = CONFIG + f'access.secrets_dir = "{directory}/secrets"\n'
            if count == 1:
                node.arguments = []
                continue
            files = {"ca": "ca.pem", "cert": f"node-{number}.pem", "key": f"node-{number}.key"}
            node.config += "".join(f'cluster.tls.{key} = "{directory}/{name}"\n' for key, name in files.items())

    def set_clocks(self, ahead, count=None):
        for one in self.faults[:count]:
            with one.faults.open("r+b") as file:
                file.write(struct.pack("q", int(ahead * 1e9)))

    def jump(self, ahead):
        """Sets all clocks, and waits until each node has logged the jump."""
        before = [len(node.lines) for node in self.nodes]
        self.set_clocks(ahead)
        for node, start in zip(self.nodes, before, strict=True):
            logged(node, "the clock jumped", start)


@pytest.fixture
def site(request, tmp_path):
    made = Site(tmp_path, request.param)
    yield made
    made.cluster.stop()


def logged(node, words, start=0):
    until(lambda: "".join(node.lines[start:]), lambda log: words in log)


def seconds(date):
    return datetime.datetime.fromisoformat(date).timestamp()


def text(date):
    return datetime.datetime.fromtimestamp(date, datetime.UTC).isoformat().replace("+00:00", "Z")


def is_now(date, ahead=0):
    return abs(date - ahead - time.time()) < 300


def allow_tokens(node):
    put(node, "roles/anonymous", {"rules": EVERYTHING, "replay": True})
    put(node, "roles/all", {"rules": EVERYTHING})
    put(node, "providers/one", {"roles": ["all"], "jwt": {"secret_file": "jwt"}})


def admits(node, expires):
    return attempt(node, "device", ("ann", token(KEY, sub="ann", exp=int(expires))))[1] == 0


def leave_session(node):
    """An absent session and its message, which both expire in an hour."""
    enter(node, "diver", durable=True).subscribe("kelp", 1).send(b"\xe0\0").expect_closed()
    enter(node, "writer").publish("kelp", b"kept", props=EXPIRES_IN_AN_HOUR)


def assert_session_is_kept(node):
    assert enter(node, "diver", durable=True).message().payload == b"kept"


def dates(node, query):
    return [seconds(item["time"]) for item in call(node, "GET", f"messages?filter={query}")[1]["items"]]


def assert_date(node, ahead=0):
    """Tokens, blocks, dates and searches follow a clock that is so far ahead."""
    now, name = time.time() + ahead, f"t{time.monotonic_ns()}"
    assert admits(node, now + HOUR) and not admits(node, now - HOUR)
    holdfast("block", "add", "client_id", name, "--until", "1h", "--http", node.http)
    assert attempt(node, name)[1] == BANNED
    block = call(node, "GET", f"access/blocks/client_id/{name}")[1]
    assert is_now(seconds(block["until"]), ahead + HOUR) and is_now(seconds(block["changed"]), ahead)
    client = enter(node, "writer").publish(name)
    [date] = until(lambda: dates(node, f"{name}&from=-10m"))
    assert is_now(date, ahead)
    assert dates(node, f"{name}&from={text(date - 1)}&until={text(date + 1)}") == [date]
    assert dates(node, f"{name}&from={text(date + 1)}") == []
    client.subscribe(name, 1, props=b"\x26" + mqtt.string("holdfast-from") + mqtt.string(text(date - 1)))
    assert client.message().topic == name
    assert is_now(seconds(call(node, "GET", "clients/writer")[1]["since"]), ahead)


def jumps(node):
    return [one["detail"] for one in call(node, "GET", "cluster/events")[1]["items"] if one["kind"] == "clock_jumped"]


@pytest.mark.parametrize("site", [1], indirect=True)
def test_a_jump_outlasts_a_restore(site, tmp_path):
    site.cluster.start()
    [first] = site.nodes
    allow_tokens(first)
    leave_session(first)
    site.jump(YEAR)
    holdfast("backup", "--out", tmp_path / "data", "--http", first.http)
    restored = Broker(tmp_path, config=first.config)
    restored.environment = first.environment
    with started(restored):
        assert_date(restored, YEAR)
        assert_session_is_kept(restored)


@pytest.mark.parametrize("site", [1], indirect=True)
@pytest.mark.parametrize("end", [Broker.kill, Broker.stop])
def test_recover_prints_dates_that_follow_a_jump(site, end):
    """After a kill the offsets are only in the log, and after a stop in the state."""
    site.cluster.start()
    [node] = site.nodes
    site.jump(YEAR)
    leave_session(node)
    end(node)
    data, replicas = node.directory / "data", node.directory / "list.json"
    holdfast("recover", "--data-dir", data, "--write-list", replicas)
    for way in ([], ["--lists", replicas]):
        printed = re.findall(r"\d{4}-\S+Z", holdfast("recover", "--data-dir", data, *way))
        assert is_now(max(map(seconds, printed)), YEAR)


@pytest.mark.parametrize("site", [3], indirect=True)
def test_the_node_with_the_one_wrong_clock_judges_by_the_others(site, tmp_path):
    wrong, right, _ = site.nodes
    holdfast("cert", "server", "--out", tmp_path, "--hosts", "localhost")
    subprocess.run("openssl req -x509 -newkey ed25519 -nodes -keyout pump.key -out pump.pem -subj /CN=pump -days 1 "
                   "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE",
                   shell=True, cwd=tmp_path, check=True, capture_output=True)
    wrong.config += (f'tls.cert = ["{tmp_path}/server.pem"]\ntls.key = ["{tmp_path}/server.key"]\n'
                     '[listener.pumps]\nkind = "mqtts"\naddress = "127.0.0.1:0"\n'
                     f'client_ca = "{tmp_path}/ca.pem"\nclient_certificate = "required"\n')
    site.cluster.start()
    allow_tokens(right)
    site.set_clocks(YEAR, count=1)
    logged(wrong, "ahead of the others")
    assert_date(wrong)
    context = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    context.load_cert_chain(tmp_path / "pump.pem", tmp_path / "pump.key")
    plain = socket.create_connection((wrong.host, wrong.addresses["mqtts"][0]))
    with context.wrap_socket(plain, server_hostname="localhost") as pump:
        pump.sendall(mqtt.connect("pump"))
        assert pump.recv(4) == b"\x20\2\0\0"
    assert jumps(wrong) == []
    made = call(right, "POST", "tokens", {"name": "script", "role": "viewer", "expires_in": HOUR}, administer(right))[1]
    assert call(wrong, "GET", "cluster", headers=bearer(made["token"]))[0] == 200


@pytest.mark.parametrize("site", [1], indirect=True)
def test_a_directory_whose_stamps_are_ahead_heals_also_for_kafka_and_integrations(site):
    [node] = site.nodes
    subprocess.run(["tar", "-xzf", ARCHIVE, "-C", node.directory], check=True)
    node.config += LISTENER
    node.start()
    logged(node, "days back")
    put_view(node, "t")
    with HttpTarget() as target:
        Integration(node).to_http(target)
        enter(node, "writer").publish("t/1", b"1")
        date = target.wait_messages(1)[0]["timestamp"]
    assert is_now(date / 1000) and is_now(*dates(node, "kelp"))
    [record], part = by_confluent(node, "t"), library("confluent_kafka").TopicPartition
    with confluent(node) as consumer:
        consumer.assign([part("t", record.partition, 0)])
        assert consumer.poll(30).timestamp()[1] == date
        found = [consumer.offsets_for_times([part("t", record.partition, at)], 30)[0].offset for at in (date, date + 1)]
    assert found == [record.offset, -1]
    allow_tokens(node)
    node.restart()
    assert_date(node)
    assert_session_is_kept(node)


def write_archive(directory):
    """The lead is a century, so that it is one on any day."""
    site = Site(directory, 1)
    [node] = site.nodes
    site.set_clocks(100 * YEAR)
    with contextlib.ExitStack() as stack:
        node.start()
        stack.callback(node.stop)
        site.set_clocks(0)
        leave_session(node)
    with tarfile.open(ARCHIVE, "w:gz") as archive:
        for path in sorted(node.directory.glob("data/**/*")):
            if path.is_file() and not path.name.startswith(("LOG", "OPTIONS", "operator.key")):
                archive.add(path, path.relative_to(node.directory))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        write_archive(pathlib.Path(folder))
