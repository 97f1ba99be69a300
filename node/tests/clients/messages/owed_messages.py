"""What retention keeps for a session is copied with the log, to a replica and to a backup."""

import contextlib
import re

import pytest
import raw as mqtt
from access_api import durable, enter, leave
from broker import call, holdfast, until
from integration_api import running

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(400)]
GROUPS = "partitions = 2\nsession_groups = 2\n"
TIGHT = GROUPS + 'retention.bytes = "1MiB"\n'
PICTURE = bytes(100_000)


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
    payloads, held = [], set()
    unfinished = count
    while unfinished:
        kind, flags, body = client.receive()
        if kind == mqtt.PUBREL:
            client.acknowledge(mqtt.PUBCOMP, int.from_bytes(body[:2]))
            # After a restore a PUBREL also precedes each message.
            unfinished -= int.from_bytes(body[:2]) in held
            continue
        message = mqtt.message(flags, body, 5)
        payloads.append(message.payload.rstrip())
        held.add(message.packet_id)
        client.acknowledge(mqtt.PUBREC if message.qos == 2 else mqtt.PUBACK, message.packet_id)
        unfinished -= message.qos == 1
    client.nothing()
    return payloads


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
        assert re.search(r"owed +[\d.]+ \w+ to siren", holdfast("status", "--http", last.http))
        (tmp_path / "restored").mkdir()
        holdfast("backup", "--out", tmp_path / "restored/data", "--http", last.http, "--other-http", first.http)
        first.stop()
        assert receive(durable(last, "siren"), 20) == alarms
    with running(tmp_path / "restored", TIGHT) as restored:
        assert receive(durable(restored, "siren"), 20) == alarms
