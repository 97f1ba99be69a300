"""One connection's order over five nodes, as a Sparkplug host sees it."""

import collections
import contextlib
import os
import subprocess
import sys
import threading

import pytest
from broker import until
from device_defaults import nodejs
from ordered_traffic import FULL_SIZE, WAIT_SECONDS, running_nodes, timeouts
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
    if shared.is_mosquitto:
        pytest.skip("mosquitto has no cluster")
    with running_nodes(tmp_path_factory.mktemp("five"), 5, "without" in request.param) as started:
        yield started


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
