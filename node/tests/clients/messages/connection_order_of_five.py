"""One connection's order over five nodes: a Sparkplug host, a node that dies, and a partition without a majority.

The tests share their nodes, and each leaves fewer of them.
"""

import collections
import contextlib
import itertools
import os
import subprocess
import sys
import threading
import time

import pytest
import raw as mqtt
from access_api import enter
from broker import call, until
from device_defaults import nodejs
from ordered_traffic import FULL_SIZE, WAIT_SECONDS, ordered_load, prompt, running_nodes, timeouts, view
from retained_order import take
from tools import installed

pytestmark = pytest.mark.timeout(300)
EDGE_NODES = 100
# A birth or a round of data has one message for the edge node, and one for each of its two devices.
ROUND = 3
# The host of PySparkplug. It has its own version of paho, so it is another process.
HOST = """
import sys
import pysparkplug as spb

def show(_, message):
    print(message.topic.edge_node_id, getattr(message.payload, "seq", -1), flush=True)

host = spb.Client(client_id=sys.argv[2])
host.subscribe(spb.Topic.from_str(f"spBv1.0/{sys.argv[2]}/#"), spb.QoS.AT_LEAST_ONCE, show)
host._client.on_subscribe = lambda *_: print("subscribed", flush=True)
host.connect("127.0.0.1", port=int(sys.argv[1]), blocking=True)
"""
# Edge nodes of Eclipse Tahu. Each sends its births and a round of data at once, and another round for each line of input.
EDGES = """
const [groupId, count, ...ports] = process.argv.slice(1);
const lines = require('readline').createInterface({input: process.stdin}).setMaxListeners(0);
const payload = () => ({timestamp: Date.now(), metrics: [{name: 'level', type: 'Int32', value: 1, timestamp: Date.now()}]});
for (let number = 0; number < count; number++) {
    const client = require('sparkplug-client').newClient({
        serverUrl: `tcp://127.0.0.1:${ports[number % ports.length]}`, groupId, edgeNode: `edge${number}`,
        clientId: `${groupId}-${number}`, username: 'edge', password: 'kelp', keepalive: 600,
    });
    const data = () => {
        client.publishNodeData(payload());
        for (const device of ['pump', 'fan']) client.publishDeviceData(device, payload());
    };
    client.on('birth', () => {
        client.publishNodeBirth(payload());
        for (const device of ['pump', 'fan']) client.publishDeviceBirth(device, payload());
        data();
    });
    lines.on('line', data);
}
"""


@pytest.fixture(scope="module", params=["with-replicas", *(["without-replicas"] if FULL_SIZE else [])])
def nodes(request, tmp_path_factory, shared):
    """Five nodes. The last one has no replica of the session group, so that group outlives it and any other."""
    if shared.is_mosquitto:
        pytest.skip("mosquitto has no cluster")
    with running_nodes(tmp_path_factory.mktemp("five"), 5, "without" in request.param) as started:
        for node in started:
            node.id = view(node)["node_id"]
        keepers = replicas(view(started[0])["session_groups"][0])
        yield sorted(started, key=lambda node: node.id not in keepers)


def replicas(group):
    return {replica["node"] for replica in group["replicas"]}


@contextlib.contextmanager
def program(command, **environment):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(list(map(str, command)), env=os.environ | environment, text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


class Plant:
    """`seen` has each `seq` that the host got, by edge node. A death has -1."""

    def __init__(self, host, edges):
        self.edges, self.sent, self.seen = edges, 2 * ROUND, collections.defaultdict(list)
        self.reader = threading.Thread(target=self.read, args=(host.stdout,))
        self.reader.start()

    def read(self, lines):
        for line in lines:
            edge, seq = line.split()
            self.seen[edge].append(int(seq))

    def publish(self):
        self.sent += ROUND
        print(file=self.edges.stdin, flush=True)

    def wait_for(self, count):
        """Waits until the host has so many messages of each edge node."""
        until(lambda: sum(map(len, list(self.seen.values()))), lambda found: found >= count * EDGE_NODES, WAIT_SECONDS)


@contextlib.contextmanager
def running_plant(nodes, group):
    """A host on the first node and edge nodes on all, after their births."""
    with program([sys.executable, "-c", HOST, nodes[0].port, group], PYTHONPATH=str(installed("sparkplug"))) as host:
        assert host.stdout.readline() == "subscribed\n"
        command = [nodejs(), "-e", EDGES, group, EDGE_NODES, *(node.port for node in nodes)]
        with program(command, NODE_PATH=str(installed("js/node_modules"))) as edges:
            plant = Plant(host, edges)
            try:
                plant.wait_for(plant.sent)
                yield plant
            finally:
                host.kill()
                plant.reader.join()


def test_a_sparkplug_host_sees_no_gap_in_seq_and_each_death_last(nodes, name):
    with running_plant(nodes, name) as plant:
        for _ in range(50 if FULL_SIZE else 1):
            plant.publish()
            plant.publish()
            plant.wait_for(plant.sent)
        plant.edges.kill()
        plant.wait_for(plant.sent + 1)
    for edge, seen in plant.seen.items():
        assert seen == [*(number % 256 for number in range(plant.sent)), -1], edge
    assert timeouts(nodes[0]) == 0


def test_the_death_of_a_node_that_serves_no_edge_node_inverts_nothing(nodes, name):
    *others, victim = nodes

    def leaders():
        return {partition["leader"] for node in others for partition in view(node)["partitions"]}

    def publish_and_find_leaders():
        # `seq` must not wrap, because a gap would hide that.
        if plant.sent < (240 if FULL_SIZE else 18):
            plant.publish()
        return leaders()

    assert victim.id in leaders()
    with running_plant(others, name) as plant:
        with ordered_load(others[1], others[0], f"{name}-stored"):
            plant.publish()
            victim.kill()
            until(publish_and_find_leaders, lambda found: not found & {None, victim.id})
        plant.publish()
        last = set(range(plant.sent - ROUND, plant.sent))
        until(lambda: [edge for edge, seen in plant.seen.items() if last - set(seen)], lambda late: not late, WAIT_SECONDS)
    for edge, seen in plant.seen.items():
        assert seen == sorted(set(seen)), edge


def topics_by_partition(node, root):
    client = prompt(enter(node, ""))
    client.send(b"".join(mqtt.publish(f"{root}/{number}", b"x", 1, number, version=5) for number in range(1, 65)))
    for _ in range(64):
        client.expect(mqtt.PUBACK)
    items = until(lambda: call(node, "GET", f"messages?filter={root}/%23")[1]["items"], lambda found: len(found) == 64)
    return {item["partition"]: item["topic"] for item in items}


def test_other_topics_go_on_after_three_seconds_if_a_partition_has_no_majority(nodes):
    topics, partitions = topics_by_partition(nodes[0], "majority"), view(nodes[0])["partitions"]
    victims, stuck, healthy = next(
        ({node, nodes[-1]}, topics[lost["id"]], topics[kept["id"]])
        for node, lost, kept in itertools.product(nodes[:-1], partitions, partitions)
        if (ids := {node.id, nodes[-1].id}) <= replicas(lost) and not ids <= replicas(kept) and kept["leader"] not in ids
    )
    near, far, _ = (node for node in nodes if node not in victims)
    subscriber = prompt(enter(near, "")).subscribe("majority/#", 1)
    publisher, bystander, before = enter(far, ""), enter(near, ""), timeouts(near)
    for node in victims:
        node.kill()
    began = time.monotonic()
    publisher.send(mqtt.publish(stuck, b"earlier", 1, 1, version=5) + mqtt.publish(healthy, b"later", 1, 2, version=5))
    assert take(subscriber).payload == b"later"
    # `a_wait_is_given_up_after_three_seconds` checks the upper bound, on virtual time.
    assert time.monotonic() - began > 2.5
    until(lambda: timeouts(near) > before)
    bystander.publish(healthy, b"other")
    assert take(subscriber).payload == b"other"
    victims.pop().start()
    assert take(subscriber).payload == b"earlier"
