"""A session holds only the messages that it is owed, and a loss is announced and named."""

import contextlib
import re

import pytest
import raw as mqtt
from access_api import enter, findings, metric
from broker import call, holdfast, until
from integration_api import running

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(400)]
GROUPS = "partitions = 2\nsession_groups = 2\n"
TIGHT = GROUPS + 'retention.bytes = "1MiB"\n'
MIB = 1 << 20
PICTURE = bytes(100_000)
GAP = 'holdfast_messages_dropped_total{reason="retention_gap"}'
ONE_HOUR = b"\x11\0\0\x0e\x10"


def durable(node, client_id, expiry=ONE_HOUR):
    client = mqtt.Raw(node, 5).send(mqtt.connect(client_id, 5, clean=False, keep_alive=0, props=expiry))
    assert client.expect(mqtt.CONNACK)[1] == 0
    return client


def leave(client):
    client.send(b"\xe0\0").end()


def usage(node):
    return call(node, "GET", "retention")[1]


def bury(node):
    """Publishes pictures to all partitions, and waits until retention has cut every log behind its earlier messages."""

    def partitions():
        return call(node, "GET", "cluster")[1]["partitions"]

    camera = enter(node, "")
    for number in range(120):
        camera.publish(f"camera/{number}", PICTURE)
        if number == 30:
            ends = [partition["next_offset"] for partition in partitions()]
    until(partitions, lambda now: all(partition["first_offset"] >= end for partition, end in zip(now, ends, strict=True)), 150)


def receive(client, count):
    """The payloads of the next messages, each with its whole exchange. Nothing may follow them."""
    payloads = []
    unfinished = count
    while unfinished:
        kind, flags, body = client.receive()
        if kind == mqtt.PUBREL:
            client.acknowledge(mqtt.PUBCOMP, int.from_bytes(body[:2]))
            unfinished -= 1
            continue
        message = mqtt.message(flags, body, 5)
        payloads.append(message.payload.rstrip())
        client.acknowledge(mqtt.PUBREC if message.qos == 2 else mqtt.PUBACK, message.packet_id)
        unfinished -= message.qos == 1
    client.nothing()
    return payloads


def trace(node, client_id, query):
    return call(node, "GET", f"clients/{client_id}/trace?{query}")[1]


def test_filters_no_local_expiry_and_the_setting_for_qos_0_decide_what_is_kept(tmp_path):
    with running(tmp_path, TIGHT) as node:
        for client_id, topic, options in [
            ("siren", "alarm/#", 2),
            ("once", "alarm/#", 1),
            ("viewer", "camera/#", 0),
            ("worker", "$share/crew/alarm/#", 1),
            ("echo", "chat", 5),
            ("late", "offer", 1),
        ]:
            leave(durable(node, client_id).subscribe(topic, options))
        stuck = durable(node, "stuck").subscribe("ticket", 1)
        publisher = enter(node, "")
        publisher.publish("ticket", b"in flight", props=b"\x02\0\0\0\x05")
        stuck.message()
        leave(stuck)
        echo = durable(node, "echo")
        alarms = [b"%d" % number for number in range(20)]
        for number, alarm in enumerate(alarms):
            publisher.publish(f"alarm/{number}", alarm, 2).publish("offer", PICTURE, props=b"\x02\0\0\0\x01")
            echo.publish("chat", PICTURE)
        leave(echo)
        bury(node)
        until(lambda: usage(node), lambda now: 0 < now["owed_bytes"] < len(PICTURE) and now["history_bytes"] < 3 * MIB)
        assert "waits for siren" in trace(node, "siren", "topic=alarm/7")["sentence"]
        assert "removed by retention" in trace(node, "viewer", "topic=camera/0")["sentence"]
        assert call(node, "GET", "messages?filter=alarm/%23")[1]["items"] == []
        assert call(node, "POST", "shared_subscriptions/%24share%2Fcrew%2Falarm%2F%23/reset", {"to": "first"})[0] == 202
        assert sorted(receive(durable(node, "worker"), 20)) == sorted(alarms)
        until(
            lambda: call(node, "GET", "shared_subscriptions")[1]["items"][0],
            lambda share: share["behind"] == share["unacknowledged"] == 0,
        )

        node.restart()
        assert receive(durable(node, "siren"), 20) == alarms
        assert receive(durable(node, "once", expiry=b""), 20) == alarms
        assert receive(durable(node, "stuck"), 1) == [b"in flight"]
        assert metric(node, GAP) == 0
        until(lambda: usage(node), lambda now: now["history_bytes"] > 0 and now["owed_bytes"] == 0)


def test_kept_messages_reach_a_replica_that_was_down_and_a_backup(tmp_path):
    cluster = Cluster(tmp_path)
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.stop)
        for node in cluster.nodes:
            node.config = TIGHT
        cluster.start()
        first, _, last = cluster.nodes
        leave(durable(first, "siren").subscribe("alarm/#", 2))
        last.stop()
        alarms = [b"%d" % number for number in range(20)]
        publisher = enter(first, "")
        for number, alarm in enumerate(alarms):
            publisher.publish(f"alarm/{number}", alarm, 2)
        bury(first)
        last.start()
        cluster.wait_for_preferred_leaders()
        until(lambda: [holder["name"] for holder in usage(last)["holders"]] == ["siren"])
        (tmp_path / "restored").mkdir()
        holdfast("backup", "--out", tmp_path / "restored/data", "--http", last.http, "--other-http", first.http)
        first.stop()
        assert receive(durable(last, "siren"), 20) == alarms
    with running(tmp_path / "restored", TIGHT) as restored:
        assert receive(durable(restored, "siren"), 20) == alarms


def test_a_loss_is_announced_before_it_happens_and_counted_once(tmp_path):
    with running(tmp_path, GROUPS + 'retention.hard_bytes = "8MiB"\n') as node:
        leave(durable(node, "billing").subscribe("orders", 1))
        orders = [b"%d" % number for number in range(150)]
        publisher = enter(node, "")
        for order in orders[:50]:
            publisher.publish("orders", order.ljust(100_000))
        early = trace(node, "billing", "topic=orders")["time"]
        warning = until(lambda: findings(node).get("backlog_near_limit"))
        assert warning["subject"] == "billing" and "retention.hard_bytes" in warning["detail"]
        until(lambda: metric(node, "holdfast_retention_hard_limit_ratio") > 0.5)
        assert re.search(r"owed +4\.\d+ MiB to billing", holdfast("status", "--http", node.http))
        assert metric(node, GAP) == 0

        publisher = enter(node, "")
        for order in orders[50:]:
            publisher.publish("orders", order.ljust(100_000))
        until(
            lambda: usage(node),
            lambda now: 7 * MIB < now["owed_bytes"] + now["history_bytes"] <= 8 * MIB and metric(node, GAP) > 60,
        )
        lost = int(metric(node, GAP))
        sentence = f"{lost} undelivered messages for billing were removed by retention: a partition reached retention.hard_bytes."
        until(lambda: findings(node).get("messages_removed", {}).get("detail") == sentence)
        events = call(node, "GET", "cluster/events")[1]["items"]
        assert [(event["client_id"], event["detail"]) for event in events if event["kind"] == "messages_removed"] == [
            ("billing", sentence)
        ]
        assert any("removed by retention" in line and "billing" in line for line in node.lines)
        for query in ("topic=orders", f"topic=orders&at={early}"):
            assert "removed by retention" in trace(node, "billing", query)["sentence"]

        assert receive(durable(node, "billing"), len(orders) - lost) == orders[lost:]
        until(lambda: "backlog_near_limit" not in findings(node))
        assert metric(node, GAP) == lost
