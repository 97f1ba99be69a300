"""With `retention.when_full = "drop_oldest"`, the real store shrinks in time. chaos/tests/testbed/messages has the rules."""

import contextlib
import os
import random
import time

import pytest
import raw as mqtt
from access_api import durable, enter, findings, metric, store
from broker import Broker, call, until
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(900)]
FULL_SIZE = "DISK_FULL_SIZE" in os.environ
MIB = 1 << 20
GAP = 'holdfast_messages_dropped_total{reason="retention_gap"}'
QUOTA_EXCEEDED = 0x97
DROP = 'retention.when_full = "drop_oldest"\n'
SMALL = 'partitions = 2\nsession_groups = 2\nstorage.bytes_max = "40MiB"\nstorage.memtable_bytes = "1MiB"\n'
LIMIT = 'storage.bytes_max = "128MiB"\n'
PAYLOAD_BYTES = 10_000


def forget(node, client_id, topic):
    durable(node, client_id).subscribe(topic, 1).send(b"\xe0\0").end()


def numbers_until(client, last):
    """The numbers of the next messages, up to this one."""
    numbers = []
    while numbers[-1:] != [last]:
        message = client.message()
        client.acknowledge(mqtt.PUBACK, message.packet_id)
        numbers.append(int(message.payload[:10]))
    return numbers


def stored(node):
    return max(one["stored_bytes"] for one in call(node, "GET", "cluster")[1]["nodes"])


def lost(nodes):
    return int(sum(metric(node, GAP) for node in nodes))


def wait_for_room(node):
    publisher = enter(node, "")
    until(lambda: store(publisher, "probe") != QUOTA_EXCEEDED and stored(node) < 32 * MIB)


def is_read_ahead(messages):
    """Whether a session that returns between a drop and its cut can have read so many of the counted messages."""
    return 0 <= messages * PAYLOAD_BYTES < 5 * MIB


class Sensor:
    """Publishes numbered messages that do not compress."""

    def __init__(self, node):
        self.node = node
        self.client = enter(node, "")
        self.chance = random.Random(1)
        self.accepted = {}
        self.refused = 0
        self.count = 0

    def publish(self, topic):
        reason = store(self.client, topic, b"%10d" % self.count + self.chance.randbytes(PAYLOAD_BYTES - 10))
        assert reason in (0, 0x10, QUOTA_EXCEEDED), hex(reason)
        if reason == QUOTA_EXCEEDED:
            self.refused += 1
        else:
            self.accepted.setdefault(topic.split("/")[0], []).append(self.count)
        self.count += 1

    def fill(self, root):
        """Publishes as fast as it can, until the first refusal. On a slow machine the first loss may come before it."""
        while not self.refused:
            # Reading the metrics after each message would slow it down.
            if self.count % 100 == 0 and lost([self.node]):
                return
            self.publish(f"{root}/{self.count % 50}")

    def run(self, seconds, roots):
        """Publishes 1 MB a second, to 50 topics below each root in turn. It stops at the first refusal."""
        began = time.monotonic()
        for number in range(seconds * 1_000_000 // PAYLOAD_BYTES):
            time.sleep(max(0, began + number * PAYLOAD_BYTES / 1e6 - time.monotonic()))
            self.publish(f"{roots[number % len(roots)]}/{number // len(roots) % 50}")
            if self.refused:
                return


@contextlib.contextmanager
def nodes_with(directory, configs, speed=None):
    cluster = Cluster(directory, len(configs)) if len(configs) > 1 else None
    nodes = cluster.nodes if cluster else [Broker(directory)]
    for node, config in zip(nodes, configs, strict=True):
        node.config = config
        node.environment = {"HOLDFAST_HOUSEKEEPING_SPEED": str(speed)} if speed else {}
    try:
        (cluster or nodes[0]).start()
        yield nodes
    finally:
        (cluster or nodes[0]).stop()


def test_a_consumer_group_that_fills_the_disk_is_named_and_nothing_is_lost_until_it_is_removed(tmp_path):
    with nodes_with(tmp_path, [LISTENER + SMALL + DROP]) as [node]:
        forget(node, "forgotten", "plant/#")
        put_view(node, "plant")
        consumer = Wire(node)
        until(lambda: consumer.commit("billing", "plant", {0: 0, 1: 0}) == {0})
        Sensor(node).fill("plant")
        # The messages for the session are refused first. The group keeps all others too.
        Sensor(node).fill("other")
        until(lambda: findings(node).get("disk_full", {}).get("advice", ""), lambda text: "Consumer group billing" in text)
        assert lost([node]) == 0
        assert call(node, "DELETE", "kafka/groups/billing")[0] < 300
        wait_for_room(node)
        assert lost([node]) > 0


@pytest.mark.parametrize(
    ("configs", "roots"),
    [
        pytest.param([LIMIT + DROP], ["plant"], id="one"),
        pytest.param([LIMIT + DROP], ["plant", "history"], id="one_with_history"),
        pytest.param([LIMIT + DROP] * 3, ["plant"], id="three"),
        pytest.param([LIMIT + DROP] * 3, ["plant", "history"], id="three_with_history"),
        pytest.param(["", LIMIT + DROP, LIMIT + DROP], ["plant"], id="two_of_three"),
    ],
)
def test_publishers_go_on_at_a_megabyte_a_second_beside_a_forgotten_session(tmp_path, configs, roots):
    with nodes_with(tmp_path, configs, speed=1) as nodes:
        forget(nodes[0], "forgotten", "#" if len(roots) == 1 else "plant/#")
        forget(nodes[0], "sleeper", "command/7")
        sensor = Sensor(nodes[-1])
        sensor.publish("command/7")
        # They are forgotten after two minutes, and the disk would be full by then.
        time.sleep(30)
        sensor.run(200 + 60 * (len(roots) - 1), roots)
        assert sensor.refused == 0, f"refused after {sensor.count} messages"

        sent = sensor.accepted["plant"]
        kept = [number for number in numbers_until(durable(nodes[0], "forgotten"), sent[-1]) if number > 0]
        assert kept == sorted(kept) and len(kept) * PAYLOAD_BYTES > 30 * MIB
        until(lambda: lost(nodes) - (len(sent) - len(kept)), is_read_ahead)
        assert numbers_until(durable(nodes[0], "sleeper"), 0) == [0]


test_publishers_go_on_at_a_megabyte_a_second_beside_a_forgotten_session.__test__ = FULL_SIZE
