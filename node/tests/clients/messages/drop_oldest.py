"""With `retention.when_full = "drop_oldest"`, the offline sessions that hold most make room, and publishers go on."""

import contextlib
import os
import random
import threading
import time

import pytest
import raw as mqtt
from access_api import enter, findings, metric, store
from broker import Broker, all_items, call, until
from http_target import HttpTarget
from integration_api import LOOPBACK, Integration
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire
from reshaping import reshape

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(900)]
FULL_SIZE = "DISK_FULL_SIZE" in os.environ
MIB = 1 << 20
GAP = 'holdfast_messages_dropped_total{reason="retention_gap"}'
ONE_HOUR = b"\x11\0\0\x0e\x10"
QUOTA_EXCEEDED = 0x97
DROP = 'retention.when_full = "drop_oldest"\n'
SMALL = 'partitions = 2\nsession_groups = 2\nstorage.bytes_max = "40MiB"\nstorage.memtable_bytes = "1MiB"\n'
LIMIT = 'storage.bytes_max = "128MiB"\n'
PAYLOAD_BYTES = 10_000
# A consumer that is absent for so long counts as forgotten, and may lose messages.
ABSENCE_SECONDS = 120 / int(os.environ.get("HOLDFAST_HOUSEKEEPING_SPEED", 1))


def durable(node, client_id, props=b""):
    client = mqtt.Raw(node, 5).send(mqtt.connect(client_id, 5, clean=False, keep_alive=0, props=ONE_HOUR + props))
    assert client.expect(mqtt.CONNACK)[1] == 0
    return client


def forget(node, client_id, topic):
    durable(node, client_id).subscribe(topic, 1).send(b"\xe0\0").end()


def stuck(node, client_id):
    """Resumes a session with room for one message, which it does not acknowledge."""
    return durable(node, client_id, b"\x21\0\x01")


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


def test_a_full_node_names_the_setting_and_with_it_only_the_largest_offline_backlogs_lose_their_oldest_messages(tmp_path):
    with nodes_with(tmp_path, [SMALL]) as [node]:
        forget(node, "forgotten", "plant/#")
        forget(node, "worker", "$share/gone/jobs/#")
        forget(node, "sleeper", "command/7")
        forget(node, "slow", "audit/#")
        forget(node, "member", "$share/busy/orders/#")
        sensor = Sensor(node)
        sensor.publish("command/7")
        while not sensor.refused:
            for root in 5 * ["plant"] + 4 * ["jobs"] + ["orders", "audit"]:
                sensor.publish(f"{root}/1")
        assert 'retention.when_full = "drop_oldest"' in until(lambda: findings(node).get("disk_full"))["advice"]
        assert lost([node]) == 0

        node.stop()
        node.config = SMALL + DROP
        node.start()
        slow = stuck(node, "slow")
        member = stuck(node, "member")
        wait_for_room(node)
        removed = until(lambda: findings(node).get("messages_removed"))
        assert "forgotten" in removed["detail"] and "retention.when_full is drop_oldest" in removed["detail"]

        missing = 0
        for client_id, root in [("forgotten", "plant"), ("worker", "jobs")]:
            sent = sensor.accepted[root]
            kept = numbers_until(durable(node, client_id), sent[-1])
            assert kept == sorted(kept) and kept[0] > sent[100] and kept[-300:] == sent[-300:]
            missing += len(sent) - len(kept)
        until(lambda: lost([node]) - missing, is_read_ahead)
        for client, root in [(durable(node, "sleeper"), "command"), (slow, "audit"), (member, "orders")]:
            assert numbers_until(client, sensor.accepted[root][-1]) == sensor.accepted[root]


def test_a_lagging_consumer_that_is_back_within_the_stated_absence_loses_nothing(tmp_path):
    with nodes_with(tmp_path, [SMALL + DROP]) as [node]:
        forget(node, "forgotten", "plant/#")
        forget(node, "lagging", "audit/#")
        lagging = stuck(node, "lagging")
        sensor = Sensor(node)
        while not lost([node]):
            for root in 20 * ["audit", "audit", "plant"]:
                sensor.publish(f"{root}/1")
            time.sleep(0.2)
        lagging.message()
        lagging.send(b"\xe0\0").end()
        # Rounds follow every two seconds, and the tests' absence is 24 seconds.
        left_at = time.monotonic()
        while time.monotonic() < left_at + 10:
            sensor.publish("audit/1")
            time.sleep(0.01)
        assert numbers_until(durable(node, "lagging"), sensor.accepted["audit"][-1]) == sensor.accepted["audit"]


@pytest.mark.parametrize("is_paused, limit", [(False, {}), (True, {"backlog_max": "10GiB"})])
def test_an_integration_that_is_paused_or_failing_for_the_stated_absence_loses_its_oldest_messages(tmp_path, is_paused, limit):
    with nodes_with(tmp_path, [LOOPBACK + SMALL + DROP]) as [node], HttpTarget(lambda request: 503) as target:
        began = time.monotonic()
        # The messages of the window stay, and those of a default one would take all the room of this small disk.
        out = Integration(node).to_http(target, topics=["plant/#"], format="raw", window=64, **limit)
        if is_paused:
            out.post("pause")
        sensor = Sensor(node)
        sensor.fill("plant")
        until(lambda: out.status()["messages"]["lost"])
        assert time.monotonic() - began >= ABSENCE_SECONDS
        wait_for_room(node)
        assert "$integration/out" in until(lambda: findings(node).get("messages_removed"))["detail"]
        counted = out.status()["messages"]["lost"]

        # A worker may still have the removed messages in memory.
        node.restart()
        target.script = lambda request: 200
        until(lambda: call(node, "POST", f"{out.path}/resume", {})[0] < 300)
        sent = sensor.accepted["plant"]
        out.wait(lambda status: status["messages"]["delivered"] and not any(status["lag"].values()))
        kept = sorted({int(request.body[:10]) for request in target.wait_accepted(300)})
        # The messages that it was retrying stay, as those in flight to a session do.
        retried = {int(request.body[:10]) for request in target.requests if request.status == 503}
        assert retried <= set(kept) and kept[-300:] == sent[-300:]
        assert len(sent) - len(kept) >= max(counted, 100)


def test_an_integration_that_its_dead_letters_have_stopped_loses_its_oldest_messages_and_no_letter(tmp_path):
    def letters():
        return [letter["position"] for letter in all_items(node, f"{out.path}/dead_letters?limit=1000") if letter["owed"]]

    with nodes_with(tmp_path, [LOOPBACK + SMALL + DROP]) as [node], HttpTarget() as target:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        out = Integration(node).to_http(target, topics=["plant/#"], url=target.url + "/${payload.missing}", window=2)
        sensor = Sensor(node)
        for _ in range(600):
            sensor.publish("plant/1")
        out.wait_state("retrying")
        before = letters()
        sensor.fill("plant")
        wait_for_room(node)
        assert lost([node]) > 0 and len(before) > 300 and letters() == before


def test_a_working_integration_keeps_its_range_and_so_does_the_forgotten_session_within_it(tmp_path):
    may_answer = threading.Event()
    slow_target = HttpTarget(lambda request: may_answer.wait(300) and 200)
    with nodes_with(tmp_path, [LOOPBACK + SMALL + DROP]) as [node], slow_target as target:
        forget(node, "forgotten", "#")
        sensor = Sensor(node)
        for number in range(1_200):
            sensor.publish(f"old/{number}")
        out = Integration(node).to_http(target, topics=["plant/#"], format="raw", backlog_max="10GiB", timeout="5m")
        out.wait_state("running")
        while not sensor.refused:
            sensor.publish(f"plant/{sensor.count}")
        assert until(lambda: lost([node])) <= 1_200
        sent = sensor.accepted["plant"]
        assert numbers_until(durable(node, "forgotten"), sent[-1])[-len(sent):] == sent
        may_answer.set()
        assert sorted(int(request.body[:10]) for request in target.wait_accepted(len(sent))) == sent


def test_a_consumer_group_that_fills_the_disk_is_named_and_nothing_is_lost_until_it_is_removed(tmp_path):
    with nodes_with(tmp_path, [LISTENER + SMALL + DROP]) as [node]:
        forget(node, "forgotten", "plant/#")
        put_view(node, "plant")
        consumer = Wire(node)
        until(lambda: consumer.commit("billing", "plant", {0: 0, 1: 0}) == {0})
        Sensor(node).fill("plant")
        until(lambda: findings(node).get("disk_full", {}).get("advice", ""), lambda text: "Consumer group billing" in text)
        assert lost([node]) == 0
        assert call(node, "DELETE", "kafka/groups/billing")[0] < 300
        wait_for_room(node)
        assert lost([node]) > 0


def test_a_burst_of_history_costs_a_modest_backlog_nothing(tmp_path):
    with nodes_with(tmp_path, [SMALL + DROP]) as [node]:
        forget(node, "modest", "meter/#")
        sensor = Sensor(node)
        for number in range(800):
            sensor.publish(f"meter/{number}")
        until(lambda: call(node, "GET", "retention")[1]["owed_bytes"] > 700 * PAYLOAD_BYTES)
        while store(sensor.client, "camera", sensor.chance.randbytes(250_000)) != QUOTA_EXCEEDED:
            pass
        wait_for_room(node)
        assert lost([node]) == 0


def test_sealed_partitions_make_room_too_and_each_loss_is_counted(tmp_path):
    with nodes_with(tmp_path, [SMALL + DROP]) as [node]:
        forget(node, "forgotten", "plant/#")
        forget(node, "sleeper", "command/7")
        sensor = Sensor(node)
        sensor.publish("command/7")
        for number in range(2_500):
            sensor.publish(f"plant/{number}")
        reshape([node], "--partitions", "3")
        sensor.client = enter(node, "")
        for number in range(1_100):
            sensor.publish(f"plant/{number}")
        until(lambda: lost([node]))
        wait_for_room(node)
        sent = sensor.accepted["plant"]
        kept = numbers_until(durable(node, "forgotten"), sent[-1])
        assert kept == sorted(kept) and kept[0] > sent[100]
        until(lambda: lost([node]) - (len(sent) - len(kept)), is_read_ahead)
        assert numbers_until(durable(node, "sleeper"), 0) == [0]


def test_a_small_backlog_in_one_partition_outlasts_a_large_one_that_is_spread_over_all(tmp_path):
    with nodes_with(tmp_path, [SMALL.replace("partitions = 2", "partitions = 16") + DROP]) as [node]:
        forget(node, "forgotten", "#")
        forget(node, "modest", "meter/1")
        sensor = Sensor(node)
        while sensor.count < 3_600 and not sensor.refused:
            sensor.publish("meter/1" if sensor.count % 20 == 0 else f"plant/{sensor.count % 400}")
        until(lambda: lost([node]) > 0 and stored(node) < 32 * MIB)
        assert numbers_until(durable(node, "modest"), sensor.accepted["meter"][-1]) == sensor.accepted["meter"]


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


@pytest.mark.parametrize(
    ("configs", "is_refused"),
    [
        pytest.param([LIMIT], True, id="one"),
        pytest.param([LIMIT] * 3, True, id="three"),
        pytest.param([LIMIT, LIMIT, LIMIT + DROP], True, id="setting_on_one_of_three"),
        pytest.param([DROP, DROP, LIMIT + DROP], False, id="one_full_of_three"),
    ],
)
def test_nothing_is_deleted_unless_a_majority_has_the_setting_and_is_nearly_full(tmp_path, configs, is_refused):
    with nodes_with(tmp_path, configs, speed=1) as nodes:
        forget(nodes[0], "forgotten", "#")
        sensor = Sensor(nodes[0])
        sensor.run(160, ["plant"])
        assert (sensor.refused > 0, lost(nodes)) == (is_refused, 0)
        assert "retention.when_full" in until(lambda: findings(nodes[0]).get("disk_full"))["advice"]
        sent = sensor.accepted["plant"]
        assert numbers_until(durable(nodes[0], "forgotten"), sent[-1]) == sent


test_a_working_integration_keeps_its_range_and_so_does_the_forgotten_session_within_it.__test__ = FULL_SIZE
test_publishers_go_on_at_a_megabyte_a_second_beside_a_forgotten_session.__test__ = FULL_SIZE
test_nothing_is_deleted_unless_a_majority_has_the_setting_and_is_nearly_full.__test__ = FULL_SIZE
