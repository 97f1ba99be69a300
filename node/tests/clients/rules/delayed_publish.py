"""`$delayed/SECONDS/TOPIC` with the commands, the console, snapshots and backups. Its rules are tested on the testbed."""

import base64
import json
import random
import struct
import subprocess

import pytest
import raw as mqtt
from access_api import add_user, enter
from broker import Broker, call, holdfast, until
from joining import free_addresses
from slow_disk import Disk
from tab import Tab, chromium

from cluster import Cluster, Node

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
SETTINGS = 'partitions = 3\nsession_groups = 2\nretention.bytes = "1MiB"\n'


def command(node, *arguments):
    return holdfast(*arguments, "--http", node.http)


def waiting(node, topic_filter):
    return json.loads(command(node, "delayed", "list", topic_filter, "--limit", 10_000, "--json"))["items"]


def receive(client):
    message = client.message()
    client.acknowledge(mqtt.PUBACK, message.packet_id)
    return message


def test_a_message_is_delayed_with_default_settings(shared, speak, name):
    reader = speak().subscribe(name)
    speak(4).publish(f"$delayed/1/{name}", b"on")
    assert reader.message().payload == b"on"


def quarter_of_an_hour_later(directory):
    """The environment of a node whose clock is that much ahead. It takes the difference for downtime."""
    disk = Disk(directory)
    with disk.faults.open("r+b") as file:
        file.write(struct.pack("q", 900 * 10**9))
    return disk.environment


def test_an_operator_lists_and_cancels_messages_with_the_commands_and_the_console(own):
    for number in range(4):
        command(own, "publish", f"$delayed/{900 - 100 * number}/t/{number}", "<b>\x1b" * (number % 2) + "<i>off")
    listed = waiting(own, "t/#")
    assert [item["topic"] for item in listed] == ["t/3", "t/2", "t/1", "t/0"]
    assert "\x1b" not in command(own, "delayed", "list")
    assert "cancelled 1 message" in command(own, "delayed", "cancel", listed[0]["id"])
    for wrong, cause in [("1.0.1", "published already"), ("x", "not the id")]:
        with pytest.raises(subprocess.CalledProcessError) as failure:
            command(own, "delayed", "cancel", wrong)
        assert cause in failure.value.stderr
    with chromium() as browser:
        tab = Tab.of_operator(browser, own).open("delayed?filter=t/2", "<i>off")
        tab.click("Discard", "Discard the message")
        tab.sees("No delayed message matches")
        assert not tab.faults
    assert "cancelled 2 messages" in command(own, "delayed", "cancel", "--filter", "t/#")
    assert waiting(own, "#") == []


@pytest.fixture
def nodes(tmp_path):
    """The third ignores its replicas."""
    cluster = Cluster(tmp_path)
    for node in cluster.nodes:
        node.config = SETTINGS
    cluster.nodes[2].environment = {"HOLDFAST_IGNORE_LOCAL_REPLICAS": "1"}
    try:
        cluster.start()
        yield cluster.nodes
    finally:
        cluster.stop()


def test_messages_outlast_their_log_a_move_of_the_replicas_and_a_restore(nodes, tmp_path):
    login = add_user(nodes[0], "ann")
    enter(nodes[0], "reader", login, durable=True).subscribe("large/#", 1).close()
    writer = enter(nodes[0], "writer", login)
    sent = {f"large/{number}": random.Random(number).randbytes(200_000) for number in range(40)}
    for topic, payload in sent.items():
        writer.publish(f"$delayed/900/{topic}", payload)
    _, partition, offset = map(int, waiting(nodes[0], "large/0")[0]["id"].split("."))
    until(lambda: call(nodes[0], "GET", "cluster")[1]["partitions"][partition]["first_offset"] > offset)
    before = waiting(nodes[0], "large/#")
    assert base64.b64decode(before[0]["payload"]) == sent[before[0]["topic"]][:256]

    added = Node(tmp_path / "added", 0, [nodes[0].cluster])
    added.cluster, added.config = free_addresses(1)[0], SETTINGS
    nodes.append(added)
    added.start()
    replaced = call(nodes[2], "GET", "cluster")[1]["node_id"]
    command(nodes[0], "drain", replaced)
    until(lambda: sum("installed a snapshot" in line for line in added.lines) >= 5)
    assert waiting(added, "large/#") == before
    restored = Broker(tmp_path, config=SETTINGS)
    command(added, "backup", "--out", restored.directory / "data")
    nodes.append(restored)
    restored.start()
    assert waiting(restored, "large/#") == before

    restored.kill()
    restored.environment = quarter_of_an_hour_later(tmp_path)
    restored.start()
    reader = enter(restored, "reader", login, durable=True)
    assert {message.topic: message.payload for message in (receive(reader) for _ in sent)} == sent
