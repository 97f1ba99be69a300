"""Nodes and numbered messages for the tests of one connection's order. ORDER_FULL_SIZE makes the tests larger."""

import collections
import concurrent.futures
import contextlib
import os
import socket
import threading

import raw as mqtt
from access_api import enter, metric
from broker import Broker, until, view
from integration_api import LOOPBACK
from retained_order import take

from cluster import Cluster

FULL_SIZE = bool(os.environ.get("ORDER_FULL_SIZE"))
TOPICS = 8
WAIT_SECONDS = 30
SETTINGS = """
partitions = 8
session_groups = 1
workers = 2
"""


@contextlib.contextmanager
def running_nodes(folder, count, ignore_replicas=False):
    """Nodes whose leaders stay."""
    whole = Broker(folder) if count == 1 else Cluster(folder, count)
    nodes = [whole] if count == 1 else whole.nodes
    for node in nodes:
        node.config = LOOPBACK + SETTINGS
        node.environment = {"HOLDFAST_IGNORE_LOCAL_REPLICAS": "1"} if ignore_replicas else {}
    try:
        whole.start()
        if count > 1:
            until(lambda: view(nodes[0]), lambda found: is_placed(found, count))
            whole.wait_for_preferred_leaders()
        yield nodes
    finally:
        for node in nodes:
            if node.process:
                node.kill()


def is_placed(cluster, count):
    groups = cluster["partitions"] + cluster["session_groups"]
    leaders = {partition["leader"] for partition in cluster["partitions"]} - {None}
    return len(leaders) == count and all(len(group["replicas"]) == 3 for group in groups)


def timeouts(node):
    return metric(node, "holdfast_order_timeouts_total")


def prompt(client):
    """Lets a client send each packet at once, and wait through an election."""
    client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client.socket.settimeout(WAIT_SECONDS)
    return client


class Device:
    """A connection that numbers its messages, and publishes them to `root`/0, `root`/1, ... in turn."""

    def __init__(self, node, root, label):
        self.client = prompt(enter(node, f"{root}-{label}"))
        self.root, self.label = root, label
        self.sent = self.unfinished = 0

    def burst(self, count, levels):
        """Sends messages in one write. They take the QoS `levels` in turn."""
        packets = []
        for number in range(self.sent, self.sent + count):
            qos, payload = levels[number % len(levels)], b"%d %d" % (self.label, number)
            packets.append(mqtt.publish(f"{self.root}/{number % TOPICS}", payload, qos, number % 60_000 + 1, version=5))
            self.unfinished += qos > 0
        self.sent += count
        self.client.send(b"".join(packets))

    def finish(self):
        """Waits until all messages are acknowledged."""
        while self.unfinished:
            kind, _, body = self.client.receive()
            assert kind != mqtt.DISCONNECT, body
            assert body[2:3] < b"\x80", body
            if kind == mqtt.PUBREC:
                self.client.acknowledge(mqtt.PUBREL, int.from_bytes(body[:2], "big"))
            else:
                self.unfinished -= 1


def total(devices):
    return sum(device.sent for device in devices)


def assert_in_order(payloads, devices):
    """These are all messages of the devices, once each, and those of each device are in order."""
    numbers = collections.defaultdict(list)
    for payload in payloads:
        label, number = map(int, payload.split())
        numbers[label].append(number)
    assert numbers == {device.label: list(range(device.sent)) for device in devices}


@contextlib.contextmanager
def ordered_load(publishers_node, subscribers_node, root):
    """Bursts of QoS 1 and 2 flow before, during and after the block. All must arrive in order."""
    subscriber = prompt(enter(subscribers_node, root)).subscribe(f"{root}/#", 2)
    devices, payloads, done = [Device(publishers_node, root, label) for label in range(3)], [], threading.Event()

    def exchange():
        for device in devices:
            device.burst(16, (1, 1, 2))
        for device in devices:
            device.finish()
        payloads.extend([take(subscriber).payload for _ in range(total(devices) - len(payloads))])

    def repeat():
        while not done.is_set():
            exchange()

    exchange()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        flow = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        flow.result()
    exchange()
    assert_in_order(payloads, devices)
