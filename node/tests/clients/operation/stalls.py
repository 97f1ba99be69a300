"""A node whose disk hangs, or whose process stands still, among its clients and supervisors."""

import concurrent.futures
import contextlib
import os
import signal
import socket
import time

import pytest
import raw as mqtt
from access_api import add_user, administer, attempt, bearer, enter, metric
from broker import Broker, call, until
from database_servers import free_port
from integration_api import running_cluster
from slow_disk import Disk

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
USE_ANOTHER_SERVER, SHUTTING_DOWN = 0x9C, 0x8B


def by_folder(nodes):
    return sorted(nodes.values(), key=lambda node: node.directory)


def test_a_node_with_a_stalled_disk_closes_its_clients_before_their_wills_and_shows_the_stall(tmp_path):
    disk = Disk(tmp_path)
    with running_cluster(tmp_path, disk.of("node-0")) as nodes:
        stalled, other, _ = by_folder(nodes)
        token = bearer(call(other, "POST", "tokens", {"name": "scraper", "role": "metrics"}, administer(other))[1]["token"])
        watcher = enter(other, "watcher").subscribe("gone", 1)
        device = enter(stalled, "device", will=mqtt.Will("gone", qos=1))
        # The node remembers the tokens once a second.
        time.sleep(3)
        disk.delay(3600)
        device.send(mqtt.publish("t", b"", 1, 1, version=5))
        watcher.socket.settimeout(90)
        assert watcher.message().topic == "gone"
        assert device.send(mqtt.PING).end() == USE_ANOTHER_SERVER
        assert attempt(stalled, "late")[1] != 0
        until(lambda: call(stalled, "GET", "/healthz")[0] == 503)
        assert call(stalled, "GET", "/readyz")[1]["reasons"][0]["code"] == "disk_stalled"
        assert metric(stalled, "holdfast_stall_seconds", token) >= 6 and metric(stalled, "holdfast_serving", token) == 0
        assert call(stalled, "GET", "/metrics", headers=bearer("hf_wrong"))[0] == 401
        disk.delay(0)
        until(lambda: attempt(stalled, "device")[1] == 0)
        enter(stalled, "device").publish("t")
        until(lambda: call(stalled, "GET", "/healthz")[0] == 200)


def test_qos_0_subscribe_and_the_api_go_on_while_a_sync_hangs(tmp_path):
    disk, node = Disk(tmp_path), Broker(tmp_path)
    node.environment = disk.environment
    node.start()
    try:
        writer, reader = enter(node, "writer"), enter(node, "reader")
        disk.delay(3600)
        writer.send(mqtt.publish("stored", b"", 1, 1, version=5))
        until(lambda: call(node, "GET", "/readyz")[0] == 503)
        reader.subscribe("#", 1).send(mqtt.publish("live", b"", version=5))
        assert reader.message().topic == "live" and call(node, "GET", "cluster")[0] == 200
        writer.send(mqtt.PING).expect(mqtt.PINGRESP)
        until(lambda: metric(node, 'holdfast_thread_busy_ratio{thread="writer"}') > 0.1)
        disk.delay(0)
        writer.expect(mqtt.PUBACK, 1)
        assert reader.message().topic == "stored"
    finally:
        node.kill()


def test_the_time_of_a_commit_includes_the_disks_of_the_other_nodes(tmp_path):
    disk = Disk(tmp_path)
    with running_cluster(tmp_path, disk.of("node-1", "node-2")) as nodes:
        node = by_folder(nodes)[0]
        client, before = enter(node, "client"), metric(node, "holdfast_commit_seconds_sum")
        disk.delay(0.2)
        for _ in range(5):
            client.publish("t")
        disk.delay(0)
        assert metric(node, "holdfast_commit_seconds_sum") - before >= 1


def test_a_stalled_node_gives_no_sign_of_life_and_ends_after_the_timeout(tmp_path):
    disk, node = Disk(tmp_path), Broker(tmp_path, config='storage.stall_timeout = "5s"')
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")
        manager.settimeout(30)
        name = manager.getsockname()[1:].decode()
        node.environment = disk.environment | {"NOTIFY_SOCKET": f"@{name}", "WATCHDOG_USEC": "4000000"}
        node.start()
        try:
            until(lambda: manager.recv(64) == b"WATCHDOG=1")
            client = enter(node, "client")
            client.socket.settimeout(90)
            disk.delay(3600)
            client.send(mqtt.publish("t", b"", 1, 1, version=5))
            until(lambda: call(node, "GET", "/readyz")[0] == 503)
            manager.sendto(b"stalled", manager.getsockname())
            until(lambda: manager.recv(64) == b"stalled")
            assert client.end() == SHUTTING_DOWN and node.process.wait(60) == 1
            manager.sendto(b"ended", manager.getsockname())
            assert manager.recv(64) == b"ended"
        finally:
            node.kill()
    assert "storage.stall_timeout" in node.lines[-1]


@contextlib.contextmanager
def starting(node):
    """Starts a node with a short timeout for stalls, and goes on when its HTTP server answers."""
    def answers():
        with contextlib.suppress(OSError):
            return call(node, "GET", "/healthz")

    node.http = f"127.0.0.1:{free_port()}"
    node.config = 'storage.stall_timeout = "5s"\ncluster.lease = "2s"'
    with concurrent.futures.ThreadPoolExecutor() as pool:
        started = pool.submit(node.start)
        try:
            until(answers)
            yield started
        finally:
            node.kill()


@pytest.mark.parametrize("hangs", ["each sync", "one file"])
def test_a_disk_that_hangs_while_the_directory_is_opened_ends_the_node(tmp_path, hangs):
    disk, node = Disk(tmp_path), Broker(tmp_path)
    node.start()
    node.stop()
    if hangs == "each sync":
        node.environment = disk.environment
        disk.delay(3600)
    else:
        (tmp_path / "data/state/CURRENT").unlink()
        os.mkfifo(tmp_path / "data/state/CURRENT")
    with starting(node):
        until(lambda: call(node, "GET", "/healthz")[0] == 503)
        assert call(node, "GET", "/readyz")[1]["reasons"][0]["code"] == "disk_stalled"
        assert node.process.wait(60) == 1
    assert "storage.stall_timeout" in node.lines[-1]


def test_a_start_on_a_slow_disk_and_the_wait_for_other_nodes_may_outlast_the_timeout(tmp_path):
    disk, slow, lonely = Disk(tmp_path), Broker(tmp_path), Cluster(tmp_path).nodes[0]
    slow.environment = disk.environment
    disk.delay(1)
    with starting(slow) as started, starting(lonely):
        time.sleep(7)
        assert not started.done()
        disk.delay(0)
        started.result()
        assert [call(node, "GET", "/healthz")[0] for node in (slow, lonely)] == [200, 200]


def test_a_thawed_node_passes_on_nothing_of_a_user_that_was_removed_meanwhile(tmp_path):
    with running_cluster(tmp_path) as nodes:
        healthy, frozen = nodes[1], nodes[3]
        ann, eve = add_user(healthy, "ann"), add_user(healthy, "eve")
        readers = [enter(node, f"reader-{number}", ann).subscribe("#", 1) for number, node in nodes.items()]
        intruder = enter(frozen, "intruder", eve)
        frozen.process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: call(healthy, "GET", "cluster")[1]["nodes"][2]["state"] == "dead")
            time.sleep(6)
            assert call(healthy, "DELETE", "access/users/eve")[0] == 204
            intruder.send(b"".join(mqtt.publish(f"t/{number}", b"", version=5) for number in range(200)))
        finally:
            frozen.process.send_signal(signal.SIGCONT)
        intruder.expect_closed([USE_ANOTHER_SERVER])
        assert readers.pop(list(nodes).index(3)).end() == USE_ANOTHER_SERVER
        until(lambda: attempt(frozen, "last", ann)[1] == 0)
        enter(frozen, "last", ann).publish("last")
        assert [reader.message().topic for reader in readers] == ["last", "last"]
