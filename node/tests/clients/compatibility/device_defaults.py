"""Devices that work with a default mosquitto work with default settings. BROKER=mosquitto runs what both have."""

import concurrent.futures
import contextlib
import os
import random
import socket
import subprocess

import pytest
import raw as mqtt
from access_api import enter, metric, refusal, store
from broker import call, until
from client import V311
from integration_api import running
from matrix import node as nodejs
from tools import installed

from cluster import Cluster

pytestmark = pytest.mark.timeout(180)
holdfast_only = pytest.mark.usefixtures("holdfast_only")
MIB = 1 << 20
DAY_MS = 86_400_000


def mqtt_js(script, *arguments):
    environment = os.environ | {"NODE_PATH": str(installed("js/node_modules"))}
    command = [nodejs(), "-e", f"const mqtt = require('mqtt'); {script}", *arguments]
    subprocess.run(command, env=environment, check=True, timeout=60)


def small_window(node, client_id, topic, qos=0):
    """A subscriber for which the kernel buffers little."""
    client = enter(node, client_id).subscribe(topic, qos)
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    client.socket.settimeout(60)
    return client


def send_burst(publisher, topic, count=20):
    burst = b"".join(mqtt.publish(topic, bytes([number]) * 500_000, version=5) for number in range(count))
    publisher.send(burst).nothing()


def dropped(node, reason):
    return metric(node, f'holdfast_messages_dropped_total{{reason="{reason}"}}')


@pytest.mark.parametrize(("size", "qos"), [(1_100_000, 0), (4_000_000, 1), (8 * MIB - 100, 2)])
def test_a_picture_of_some_megabytes_arrives(connect, name, size, qos):
    reader, picture = connect(version=V311), bytes(range(250)) * (size // 250)
    reader.subscribe(name, qos)
    connect(version=V311).publish(name, picture, qos)
    assert reader.message().payload == picture


def test_a_burst_of_large_qos_0_waits_for_its_reader(shared, name):
    reader = small_window(shared, name, name)
    send_burst(enter(shared, ""), name)
    assert [reader.message().payload[-1] for _ in range(20)] == list(range(20))


def test_a_client_is_heard_while_a_large_message_waits_for_it(shared, name):
    reader, witness = small_window(shared, name, name, 1), enter(shared, "").subscribe(f"{name}/alive")
    enter(shared, "").publish(name, bytes(8 * MIB - 100))
    reader.socket.recv(1, socket.MSG_PEEK)
    reader.publish(f"{name}/alive", b"yes", 0)
    assert witness.message().payload == b"yes"
    reader.close()


def test_mqtt_js_publishes_in_a_loop_beyond_the_receive_maximum(shared, name):
    mqtt_js("""mqtt.connectAsync(process.argv[1], {protocolVersion: 5, reconnectPeriod: 0}).then(async (client) => {
      client.on('close', () => process.exit(1));
      await Promise.all(Array.from({length: 3000}, () => client.publishAsync(process.argv[2], 'x', {qos: 1})));
      process.exit(0);
    })""", f"mqtt://{shared.host}:{shared.port}", name)


@pytest.mark.parametrize("root", ["$aws/things", "$iothub/twin", "$"])
def test_topics_of_the_clouds_are_delivered_and_no_wildcard_matches_them(speak, name, root):
    topic, everything = f"{root}/{name}", speak().subscribe(f"+/+/{name}").subscribe(f"+/{name}")
    reader, absent = speak().subscribe(f"{topic}/#"), speak(client_id=name, clean=False).subscribe(topic, 1)
    absent.send(b"\xe0\0").expect_closed()
    device = speak(will=mqtt.Will(topic, b"gone")).publish(topic, b"kept", retain=True)
    assert reader.message().payload == speak(client_id=name, clean=False).message().payload == b"kept"
    assert speak().subscribe(topic).message().payload == b"kept"
    device.publish(topic, b"live", 0)
    assert reader.message().payload == b"live"
    device.close()
    assert reader.message().payload == b"gone"
    everything.nothing()


@holdfast_only
def test_the_levels_of_the_broker_stay_reserved(speak):
    client = speak()
    for level in ["SYS", "share", "queue", "events", "dead_letter", "integration", "sparkplug", "kafka", "CONTROL"]:
        assert [store(client, topic) for topic in (f"${level}", f"${level}/a", f"${level}2/a")] == [0x87, 0x87, 0]


@holdfast_only
def test_queue_is_a_shared_subscription(speak, name):
    members, publisher = [speak(version).subscribe(f"$queue/{name}") for version in (4, 5)], speak()
    publisher.publish(name, b"1", 0).publish(name, b"2", 0)
    assert sorted(member.message().payload for member in members) == [b"1", b"2"]
    assert members[1].send(mqtt.unsubscribe(f"$queue/{name}", version=5)).expect(mqtt.UNSUBACK)[-1] == 0
    members[0].nothing()


@holdfast_only
def test_bursts_pictures_and_topics_of_the_clouds_cross_the_nodes(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        readers = [small_window(node, "", "$aws/#", 1) for node in cluster.nodes]
        for node in cluster.nodes:
            send_burst(enter(node, ""), "$aws/a")
            for reader in readers:
                assert [reader.message().payload[-1] for _ in range(20)] == list(range(20))
        enter(cluster.nodes[0], "").publish("$aws/b", bytes(8 * MIB - 100))
        assert [len(reader.message().payload) for reader in readers] == [8 * MIB - 100] * 3
    finally:
        cluster.stop()


@holdfast_only
def test_the_slowest_reader_gives_way_first(tmp_path):
    with running(tmp_path, 'workers = 1\nmqtt.outgoing_node_bytes = "28MiB"\n') as node:
        stalled, reader, publisher = small_window(node, "", "old"), small_window(node, "", "new"), enter(node, "")
        send_burst(publisher, "old", 80)
        until(lambda: dropped(node, "outgoing_full"))
        send_burst(publisher, "new")
        assert [reader.message().payload[-1] for _ in range(20)] == list(range(20))
        assert stalled.message().payload[-1] == 0


@holdfast_only
def test_a_reader_that_keeps_a_large_message_unread_gives_way(tmp_path):
    with running(tmp_path, 'mqtt.outgoing_node_bytes = "1MiB"\n') as node:
        stalled, publisher = small_window(node, "stalled", "old"), enter(node, "")
        readers = [small_window(node, "", "new", 1) for _ in range(3)]
        publisher.publish("old", bytes(8_000_000))
        stalled.socket.recv(1, socket.MSG_PEEK)
        publisher.publish("new", bytes(2 * MIB))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            assert [len(message.payload) for message in pool.map(mqtt.Raw.message, readers)] == [2 * MIB] * 3
        assert refusal(node, "mqtt.outgoing_node_bytes")["client_id"] == "stalled"


@holdfast_only
def test_slow_senders_of_large_packets_hold_up_neither_small_ones_nor_quick_senders(tmp_path):
    with running(tmp_path, 'workers = 1\nmqtt.incoming_node_bytes = "2MiB"\n') as node:
        slow = [enter(node, f"slow-{number}") for number in range(30)]
        for client in slow:
            client.socket.setblocking(False)
            client.socket.send(mqtt.publish("a", bytes(8_000_000), version=5)[:MIB])
        assert store(enter(node, ""), "a") == 0
        quick = [small_window(node, "", "other") for _ in range(4)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            assert list(pool.map(lambda client: store(client, "a", bytes(3 * MIB)), quick)) == [0] * 4
        assert refusal(node, "mqtt.incoming_node_bytes")["client_id"].startswith("slow-")


@holdfast_only
def test_a_close_for_a_limit_names_its_setting_once(tmp_path):
    with running(tmp_path, "mqtt.receive_maximum = 2\nmqtt.receive_maximum_strict = true\n") as node:
        for setting, packet in [
            ("mqtt.packet_bytes_max", b"\x30\xff\xff\xff\x05"),
            ("mqtt.topic_levels_max", mqtt.publish("/" * 200, b"", version=5)),
            ("mqtt.topic_alias_max", mqtt.publish("a", b"", version=5, props=b"\x23\1\0")),
            ("mqtt.receive_maximum_strict", b"".join(mqtt.publish("a", b"", 2, at, version=5) for at in (1, 2, 3))),
        ]:
            for _ in range(3):
                assert enter(node, setting[5:]).send(packet).end() >= 0x80
            assert refusal(node, setting)["count"] == 3
            assert sum(setting in line for line in node.lines) == 1
        for setting, packet in [("mqtt.client_id_bytes_max", mqtt.connect("x" * 2000)), ("listeners.ws", b"GET / HTTP/1.1\r\n"),
                                ("mqtt.connect_bytes_max", b"\x10\xff\xff\x10"), ("listeners.mqtts", b"\x16\3\1\2\0")]:
            with contextlib.closing(mqtt.Raw(node).send(packet)):
                refusal(node, setting)


def restart_after(node, days, settings=""):
    node.stop()
    node.config += settings
    node.environment["HOLDFAST_FAULT"] = f"clock-ms={days * DAY_MS}"
    node.start()


@holdfast_only
def test_a_session_outlasts_a_month_and_keeps_its_backlog_on_a_low_disk(tmp_path, speak):
    def first_offset():
        return call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"]

    def leave_with_backlog(client_id):
        speak(4, client_id, node, clean=False).subscribe("t", 1).send(b"\xe0\0").expect_closed()
        publisher = enter(node, "")
        for number in range(40):
            publisher.publish("t", f"{client_id} {number} ".encode() + random.Random(number).randbytes(100_000))

    with running(tmp_path, 'partitions = 1\nsession_groups = 1\nretention.bytes = "1MiB"\n') as node:
        leave_with_backlog("month")
        restart_after(node, 28)
        leave_with_backlog("days")
        restart_after(node, 30, 'storage.bytes_max = "300MiB"\nstorage.low = 1\n')
        publisher = enter(node, "")
        for number in range(100):
            publisher.publish("history", random.Random(number).randbytes(100_000))
        until(first_offset, lambda offset: offset > 80)
        assert [one["hard_bytes"] for one in call(node, "GET", "retention")[1]["partitions"]] == [0]
        for client_id in ("days", "month"):
            assert speak(4, client_id, node, clean=False).message().payload.startswith(f"{client_id} 0 ".encode())
        assert dropped(node, "retention_gap") == 0
