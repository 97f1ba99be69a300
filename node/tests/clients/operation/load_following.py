"""The commit interval follows the load, and the timers of an idle node sleep."""

import pathlib
import struct
import time

import pytest
import raw as mqtt
from access_api import enter, metric
from broker import Broker, until

pytestmark = pytest.mark.usefixtures("holdfast_only")
INTERVAL = "holdfast_commit_interval_seconds"
WILL_DELAY = b"\x18"


def interval_after_a_message_of_each(node, clients):
    # With a shorter pause they would count as quick clients.
    time.sleep(0.05)
    for client in clients:
        client.send(mqtt.publish("load", b"", 1, 1, version=5))
    for client in clients:
        client.expect(mqtt.PUBACK, 1)
    return metric(node, INTERVAL)


def test_a_fleet_gets_the_commit_interval_and_it_returns_to_zero(tmp_path):
    node = Broker(tmp_path)
    node.start()
    try:
        devices = [enter(node, f"device-{number}") for number in range(300)]
        assert metric(node, INTERVAL) == 0
        until(lambda: interval_after_a_message_of_each(node, devices) == 0.007)
        until(lambda: metric(node, INTERVAL) == 0)
    finally:
        node.kill()


def test_a_commit_interval_that_is_set_holds_on_an_idle_node(tmp_path):
    node = Broker(tmp_path, config='storage.commit_interval = "8ms"')
    node.start()
    try:
        assert metric(node, INTERVAL) == 0.008
    finally:
        node.kill()


def sleeps(node, name):
    """How often the threads with this name have gone to sleep."""
    tasks = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/status")
    statuses = [dict(line.split(":", 1) for line in task.read_text().splitlines()) for task in tasks]
    return sum(int(status["voluntary_ctxt_switches"]) for status in statuses if status["Name"].strip() == name)


def is_asleep(node):
    """Whether hub and worker leave out most of their 20 ticks a second."""
    before = {name: sleeps(node, name) for name in ("hub", "worker")}
    # Each second the monitor asks some questions, and each can wake the hub. Half a second can lie between them.
    time.sleep(0.5)
    return all(0 < sleeps(node, name) - count < 5 for name, count in before.items())


def test_an_idle_node_sleeps_shows_no_stall_and_keeps_its_deadlines(tmp_path):
    node = Broker(tmp_path, config="workers = 1")
    node.start()
    try:
        watcher = enter(node, "watcher").subscribe("gone", 1)
        until(lambda: is_asleep(node) and metric(node, "holdfast_stall_seconds") == 0)
        # The worker is asleep again when the Keep Alive ends, and the hub when the delay does.
        will = mqtt.Will("gone", properties=WILL_DELAY + struct.pack(">I", 2))
        silent = mqtt.Raw(node, 5).send(mqtt.connect("silent", 5, keep_alive=1, props=mqtt.HOUR, will=will))
        assert watcher.message().topic == "gone"
        silent.close()
    finally:
        node.kill()
