"""What a release has stored opens whole. The archives in node/tests/released_data were written by this file:

    HOLDFAST_BIN=$(scripts/env.sh scripts/test/build-commit.sh COMMIT) ./just clients program FILE COMMIT

RocksDB stores the host name, so run that under `unshare --uts`, after `hostname localhost`.
"""

import os
import pathlib
import shutil
import struct
import subprocess
import sys
import tarfile
import tempfile
import time

import pytest
import raw as mqtt
import released_levels
import released_levels_15
import released_levels_16
import released_levels_17
import released_levels_18
from access_api import EVERYTHING, add_user, allow_anonymous, enter, findings, leave, store
from broker import Broker, binary, call, started, until
from slow_disk import PRELOAD_CC, Disk

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
ARCHIVES = pathlib.Path(__file__).parents[2] / "released_data"
CONFIG = "partitions = 4\nsession_groups = 2\nallow_anonymous = true\n" + released_levels.SESSIONS_STAY
FOR_EVER, NO_LOCAL, CONTENT_TYPE = b"\x11\xff\xff\xff\xff", 4, b"\x03\0\x04kelp"
# The first part is in the flushed state, and the second only in the log of a node that was killed.
PARTS = ("flushed", "logged")
# The stored forms that each release has added.
LEVELS = {
    "ca304a1e": released_levels,
    "62c16269": released_levels_15,
    "c3d6eb9a": released_levels_16,
    "7d4bb589": released_levels_17,
    "559e63f0": released_levels_18,
}


def session(node, client_id, present=False, **options):
    client = mqtt.Raw(node, 5).send(mqtt.connect(client_id, 5, False, 0, FOR_EVER, **options))
    assert client.expect(mqtt.CONNACK)[:2] == bytes([present, 0]), client_id
    return client


def open_publish(part, dup):
    return mqtt.publish(f"{part}/t/once", b"once", 2, 7, dup, version=5)


def fill(nodes, part):
    """Leaves one of each kind of state. Returns the clients that have to stay connected."""
    first, last = nodes[0], nodes[-1]
    leave(session(first, f"{part}-absent").subscribe(f"{part}/t/#", 1, props=b"\x0b\x09"))
    leave(session(last, f"{part}-member").subscribe(f"$share/all/{part}/jobs", 1))
    # Takeovers and ended sessions use up epochs and leave fences.
    held = [enter(node, f"{part}-publisher").subscribe("$share/gone/x").publish("y", qos=2) for node in (first, last, first)]
    publisher = held[-1]
    for number in range(20):
        publisher.publish(f"{part}/t/{number % 5}", b"%d" % number)
    publisher.publish(f"{part}/jobs", b"job").publish(f"{part}/value", bytes(5000), retain=True, props=CONTENT_TYPE)
    publisher.publish(f"{part}/deleted", b"x", retain=True).publish(f"{part}/deleted", retain=True)
    # Its window is full, so its own message is behind its cursor.
    bridge = mqtt.Raw(last, 5).send(mqtt.connect(f"{part}-bridge", 5, False, 0, FOR_EVER + b"\x21\0\x01"))
    bridge.expect(mqtt.CONNACK)
    bridge.subscribe(f"{part}/bridged", 1 | NO_LOCAL)
    publisher.publish(f"{part}/bridged", b"1").publish(f"{part}/bridged", b"2")
    bridge.message()
    bridge.publish(f"{part}/bridged", b"own")
    sender = session(first, f"{part}-sender", will=mqtt.Will(f"{part}/t/will", b"will", 1))
    sender.send(open_publish(part, False)).expect(mqtt.PUBREC)
    receiver, follower = (session(last, f"{part}-{name}").subscribe(f"{part}/{name}", 2) for name in ("receiver", "follower"))
    publisher.publish(f"{part}/receiver", b"released", 2).publish(f"{part}/receiver", b"sent", 2)
    publisher.publish(f"{part}/follower", b"read")
    released, _ = receiver.message(), receiver.message()
    receiver.acknowledge(mqtt.PUBREC, released.packet_id).expect(mqtt.PUBREL)
    follower.acknowledge(mqtt.PUBACK, follower.message().packet_id)
    # Cursors are committed a little later.
    time.sleep(3)
    return [*held, bridge, sender, receiver, follower]


def check(node, part):
    sender = session(node, f"{part}-sender", True)
    sender.send(open_publish(part, True)).expect(mqtt.PUBREC)
    sender.acknowledge(mqtt.PUBREL, 7).expect(mqtt.PUBCOMP)
    for topic in ("t/once", "bridged", "follower"):
        sender.publish(f"{part}/{topic}", b"new", 2)
    absent, by_topic = session(node, f"{part}-absent", True), {}
    for message in (absent.message() for _ in range(23)):
        assert (0x0B, 9) in message.properties
        by_topic.setdefault(message.topic.split("/")[-1], []).append(message.payload.decode())
    backlog = {str(at): [str(number) for number in range(at, 20, 5)] for at in range(5)}
    assert by_topic == backlog | {"once": ["once", "new"], "will": ["will"]}
    absent.nothing()
    for name, payloads in {"member": [b"job"], "bridge": [b"1", b"2", b"new"], "follower": [b"new"]}.items():
        client = session(node, f"{part}-{name}", True)
        assert [client.message().payload for _ in payloads] == payloads
    receiver = session(node, f"{part}-receiver", True)
    receiver.expect(mqtt.PUBREL)
    message = receiver.message()
    assert (message.payload, message.dup, message.qos) == (b"sent", True, 2)
    message = sender.subscribe(f"{part}/deleted").subscribe(f"{part}/value").message()
    assert (message.payload, message.retain, message.properties) == (bytes(5000), True, [(3, b"kelp")])


def set_clocks_after(monkeypatch, disk, file):
    """Sessions expire and delayed messages become due, so the clocks show an hour after this unpacked file was written."""
    with disk.faults.open("r+b") as faults:
        faults.write(struct.pack("q", int((file.stat().st_mtime + 3600 - time.time()) * 1e9)))
    for name, value in disk.environment.items():
        monkeypatch.setenv(name, value)


def disk_with_clock(directory):
    disk = Disk(directory)
    disk.environment["LD_PRELOAD"] += " " + os.environ.get("LD_PRELOAD", "")
    return disk


@pytest.fixture
def unpack(monkeypatch, tmp_path):
    disk = disk_with_clock(tmp_path)

    def run(commit, directory):
        subprocess.run(["tar", "-xzf", ARCHIVES / f"{commit}.tar.gz", "-C", directory], check=True)
        if commit != "ca304a1e":
            set_clocks_after(monkeypatch, disk, directory / "single/data/IDENTITY")

    return run


def contents(directory):
    return {path.relative_to(directory): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def check_single_node(directory):
    node = Broker(directory, config=CONFIG)
    for part in PARTS:
        node.start()
        try:
            allow_anonymous(node)
            check(node, part)
        finally:
            node.kill()


@pytest.mark.parametrize("commit", ["4ffbf04", "80d465c", "ca304a1e", "62c16269", "c3d6eb9a", "7d4bb589", "559e63f0"])
def test_the_directory_of_a_release_opens_whole(tmp_path, unpack, commit):
    unpack(commit, tmp_path)
    check_single_node(tmp_path / "single")


@pytest.mark.parametrize("commit", LEVELS)
def test_the_stored_forms_of_the_feature_levels_of_a_release_keep_their_meaning(tmp_path, unpack, commit):
    unpack(commit, tmp_path)
    node = LEVELS[commit].node_in(tmp_path / "levels")
    for part in PARTS:
        node.start()
        try:
            allow_anonymous(node)
            LEVELS[commit].check(node, part)
        finally:
            node.kill()


def test_the_backup_archive_of_a_release_is_restored(tmp_path, unpack):
    unpack("c3d6eb9a", tmp_path)
    node = released_levels_16.node_in(tmp_path / "restored")
    released_levels_16.restore(tmp_path / "levels" / released_levels_16.BACKUP, node)
    node.start()
    try:
        allow_anonymous(node)
        released_levels_16.check_backup(node)
    finally:
        node.kill()


def test_a_stored_deny_with_an_unknown_placeholder_denies_and_is_named(tmp_path, unpack):
    unpack("80d465c", tmp_path)
    node = Broker(tmp_path / "single")
    with started(node):
        client = enter(node, "ann", ("ann", call(node, "PATCH", "access/users/ann", {"generate_password": True})[1]["password"]))
        assert [store(client, f"valves/{name}") for name in ("ann", "${username}", "bob")] == [0x87, 0x87, 0]
        assert findings(node)["role_ambiguous"]["subject"] == "ann"


def test_a_kill_at_any_step_of_the_conversion_loses_nothing_and_changes_no_old_file(tmp_path, unpack):
    # It kills the program before the rename with the number $KILL_AT, also one of RocksDB.
    source = """#include <fcntl.h>\n#include <signal.h>\n#include <stdio.h>\n#include <stdlib.h>
        int rename(const char *from, const char *to) {
            static int count;
            if (++count == atoi(getenv("KILL_AT"))) raise(SIGKILL);
            return renameat(AT_FDCWD, from, AT_FDCWD, to);
        }"""
    subprocess.run([PRELOAD_CC, "-shared", "-fPIC", "-xc", "-", "-o", tmp_path / "kill.so"], input=source, text=True, check=True)
    data, step, code = tmp_path / "single/data", 0, -9
    while code == -9:
        step += 1
        unpack("4ffbf04", tmp_path)
        before = contents(data)
        killer = os.environ | {"LD_PRELOAD": f"{tmp_path}/kill.so {os.environ['LD_PRELOAD']}", "KILL_AT": str(step)}
        code = subprocess.run([binary(), "convert", "--data-dir", data], env=killer).returncode
        check_single_node(data.parent)
        assert contents(data / "layout-1") == before, step
        shutil.rmtree(data)
    assert code == 0 and step > 10


def test_a_cluster_of_layout_1_is_converted_from_a_majority_and_the_other_nodes_join(tmp_path, unpack):
    unpack("4ffbf04", tmp_path)
    cluster = Cluster(tmp_path)
    # The first node was stopped before the second part.
    outdated, current, _ = directories = [node.directory / "data" for node in cluster.nodes]
    before = contents(outdated), contents(current)
    ports = [word for kind in ("--mqtt", "--http", "--cluster") for word in (kind, "127.0.0.1:0")]
    alone = subprocess.run([binary(), "start", "--data-dir", outdated, *ports], capture_output=True, text=True)
    assert alone.returncode == 2 and "holdfast convert" in alone.stderr
    convert = [binary(), "convert", "--data-dir", outdated, "--other-dir"]
    assert [subprocess.run([*convert, other]).returncode for other in (outdated, tmp_path / "single/data", current)] == [2, 2, 0]
    assert (contents(outdated / "layout-1"), contents(current)) == before
    for directory in directories[1:]:
        shutil.rmtree(directory)
    for node in cluster.nodes:
        node.config = f'{CONFIG}cluster.advertise = "{node.cluster}"'
    try:
        cluster.start()
        until(lambda: [node["votes"] for node in call(cluster.nodes[1], "GET", "cluster")[1]["nodes"]] == [7] * 3)
        check(cluster.nodes[1], PARTS[0])
        cluster.nodes[0].stop()
        check(cluster.nodes[2], PARTS[1])
    finally:
        cluster.stop()


def pack(name, directory):
    """Archives the data directories and backups below a directory."""
    with tarfile.open(ARCHIVES / f"{name}.tar.gz", "w:gz") as archive:
        for path in sorted([*directory.glob("*/data/**/*"), *directory.glob("*/*.backup"), *directory.glob("backup/**/*")]):
            if path.is_file() and not path.name.startswith(("LOG", "OPTIONS", "operator.key")):
                archive.add(path, path.relative_to(directory))


def write_archive(commit, directory):
    single = Cluster(directory, 0)
    single.nodes = [Broker(directory / "single")]
    (directory / "single").mkdir()
    for cluster in [single, Cluster(directory)] if commit == "4ffbf04" else [single]:
        for node in cluster.nodes:
            node.config = CONFIG
        cluster.start()
        held = fill(cluster.nodes, PARTS[0])
        cluster.stop()
        cluster.nodes = cluster.nodes[-2:]
        cluster.start()
        if commit != "4ffbf04":
            allow_anonymous(cluster.nodes[0])
            add_user(cluster.nodes[0], "ann", rules=[*EVERYTHING, {"deny": "both", "topic": "valves/${username}"}])
        held += fill(cluster.nodes, PARTS[1])
        for node in cluster.nodes:
            node.kill()
    if commit in LEVELS:
        node = LEVELS[commit].node_in(directory / "levels")
        for part, end in zip(PARTS, (node.stop, node.kill), strict=True):
            node.start()
            try:
                held += LEVELS[commit].fill(node, part)
            finally:
                end()
    pack(commit, directory)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        write_archive(sys.argv[1], pathlib.Path(folder))
