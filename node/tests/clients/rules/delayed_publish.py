"""`$delayed/SECONDS/TOPIC` on three nodes, of which the third ignores its replicas. The last tests kill and replace nodes."""

import base64
import collections
import json
import random
import signal
import struct
import subprocess
import time
from datetime import datetime

import pytest
import raw as mqtt
from access_api import add_user, attempt, enter, metric, put, refusal, store
from broker import Broker, all_items, call, holdfast, until
from integration_api import Integration, running, running_cluster
from joining import free_addresses
from slow_disk import Disk
from tab import Tab, chromium

from cluster import Cluster, Node

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
SETTINGS = 'partitions = 3\nsession_groups = 2\nretention.bytes = "1MiB"\n'
FORBIDDEN, EXCEEDED, INVALID = 0x87, 0x97, 0x99
# Dates in the log are whole milliseconds, and follow the clock of the machine only so closely.
CLOCK_ERROR_SECONDS = 0.005


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("delayed"))
    for node in cluster.nodes:
        node.config = SETTINGS
    cluster.nodes[2].environment = {"HOLDFAST_IGNORE_LOCAL_REPLICAS": "1"}
    try:
        cluster.start()
        yield cluster.nodes
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def login(nodes):
    return add_user(nodes[0], "ann")


@pytest.fixture(scope="module", autouse=True)
def sent(nodes, login):
    """Payloads by topic, for the last test. They are stored first, so that retention cuts their log while the others run."""
    enter(nodes[0], "large-reader", login, durable=True).subscribe("large/#", 1).close()
    writer = enter(nodes[0], "large", login)
    payloads = {f"large/{number}": random.Random(number).randbytes(200_000) for number in range(40)}
    for topic, payload in payloads.items():
        writer.publish(f"$delayed/900/{topic}", payload)
    return payloads


@pytest.fixture(scope="module")
def cut_log(nodes, sent):
    """Waits until the log has lost the first of them. It precedes the kills, as a new leader postpones its first cut."""
    _, partition, offset = map(int, waiting(nodes[0], next(iter(sent)))[0]["id"].split("."))
    until(lambda: call(nodes[0], "GET", "cluster")[1]["partitions"][partition]["first_offset"] > offset)


def command(node, *arguments):
    return holdfast(*arguments, "--http", node.http)


def waiting(node, topic_filter):
    return json.loads(command(node, "delayed", "list", topic_filter, "--limit", 10_000, "--json"))["items"]


def receive(client):
    message = client.message()
    if message.qos:
        client.acknowledge(mqtt.PUBACK, message.packet_id)
    return message


def test_a_message_is_delayed_with_default_settings(shared, speak, name):
    reader = speak().subscribe(name)
    speak(4).publish(f"$delayed/1/{name}", b"on")
    assert reader.message().payload == b"on"


def test_the_api_deletes_a_retained_message_from_before_the_setting_and_not_that_of_its_target(tmp_path):
    def retain(topic, payload):
        assert call(node, "POST", "publish", {"topic": topic, "payload": payload, "retain": True})[0] == 204

    old = ["$delayed/900/lamp", "$delayed/soon"]
    with running(tmp_path, "mqtt.delayed_publish = false\n") as node:
        for topic in old:
            retain(topic, "off")
        assert len(all_items(node, "retained?filter=%24delayed/%23")) == len(old)
        node.config = ""
        node.restart()
        for topic in old:
            retain(topic, "")
        assert not all_items(node, "retained?filter=%24delayed/%23")
        assert not waiting(node, "lamp")
        retain(old[0], "")
        assert len(waiting(node, "lamp")) == 1


def test_a_message_arrives_after_its_delay_as_it_was_sent(nodes, login, name):
    reader = enter(nodes[2], f"{name}-reader", login).subscribe(f"{name}/#", 1)
    writer = enter(nodes[2], name, login, durable=True)
    expiry, content_type, alias = b"\x02\0\0\0\x02", b"\x03" + mqtt.string("kelp"), b"\x23\0\x01"
    start = time.monotonic()
    writer.publish(f"$delayed/2/{name}/a", b"0", 0, props=alias)
    writer.publish("", b"1", 1, props=alias + expiry + content_type)
    writer.publish(f"$delayed/2/{name}/a", b"2", 2, retain=True)
    command(nodes[1], "publish", f"$delayed/2/{name}/a", "api")
    found = [receive(reader)]
    assert time.monotonic() - start >= 2
    found += [receive(reader) for _ in range(3)]
    assert [(message.payload, message.qos) for message in found] == [(b"0", 0), (b"1", 1), (b"2", 1), (b"api", 1)]
    assert dict(found[1].properties)[3] == b"kelp"
    assert 2 in dict(found[1].properties)
    retained = writer.subscribe(f"{name}/a").message()
    assert (retained.topic, retained.payload, retained.retain) == (f"{name}/a", b"2", True)


@pytest.mark.parametrize(
    ("rest", "cause"),
    [
        ("soon/a", "whole number"),
        ("-1/a", "whole number"),
        ("4294968/a", "4294967"),
        ("5", "is missing"),
        ("5/", "is missing"),
        ("5/$SYS/a", "is reserved"),
        ("5/$delayed/5/a", "again"),
    ],
)
def test_a_wrong_delay_or_target_is_refused_with_its_cause(nodes, login, name, rest, cause):
    assert store(enter(nodes[0], name, login), f"$delayed/{rest}") == FORBIDDEN
    assert cause in str(call(nodes[0], "GET", "access/refusals")[1])
    status, problem = call(nodes[0], "POST", "publish", {"topic": f"$delayed/{rest}"})
    assert status == 400
    assert cause in problem["detail"]


def test_a_will_cannot_be_delayed(nodes, login, name):
    assert attempt(nodes[1], name, login, will=mqtt.Will("$delayed/5/a"))[1] == 0x90
    refusal(nodes[1], "its will topic begins with $delayed/")


def test_mount_point_and_topic_rules_apply_to_the_target(nodes, login, name):
    tenant = enter(nodes[2], name, add_user(nodes[0], name, mount_point=f"{name}/"))
    reader = enter(nodes[1], f"{name}-reader", login).subscribe(f"{name}/#")
    forged = b"\x26" + mqtt.string("holdfast-user") + mqtt.string("root")
    assert store(tenant, "$delayed/2/motor", b'{"speed": 1}', props=forged) == 0
    rule = {"filter": f"{name}/motor", "add": ["user"], "require": "payload.speed <= 100"}
    put(nodes[0], f"topic_rules/{name}", rule)
    assert store(tenant, "$delayed/0/motor", b'{"speed": 101}') == INVALID
    assert "refused" in command(nodes[0], "topic-rule", "test", f"$delayed/0/{name}/motor", '{"speed": 101}')
    message = reader.message()
    assert (message.topic, message.properties) == (f"{name}/motor", [(0x26, (b"holdfast-user", name.encode()))])


def test_the_permission_for_the_target_is_checked_at_both_times(nodes, login, name):
    users = ["demoted", "removed", "blocked", "kept"]
    rules = [{"allow": "publish", "topic": name}]
    clients = [enter(nodes[2], user, add_user(nodes[0], user, rules=rules)) for user in users]
    reader = enter(nodes[1], name, login).subscribe(name)
    assert store(clients[0], "$delayed/0/other") == FORBIDDEN
    for user, client in zip(users, clients, strict=True):
        assert store(client, f"$delayed/3/{name}", user.encode()) == 0
    put(nodes[0], "roles/demoted", {"rules": []})
    assert call(nodes[0], "DELETE", "access/users/removed")[0] == 204
    put(nodes[0], "blocks/user/blocked", {})
    assert reader.message().payload == b"kept"
    assert waiting(nodes[0], name) == []
    until(lambda: any(f"its delayed message to {name} was dropped" in line for node in nodes for line in node.lines))


def test_a_user_has_so_many_delayed_messages_and_cannot_retain_more_by_them(nodes, name):
    user = add_user(nodes[0], name, quotas={"delayed_messages": 3, "delayed_bytes": 1000, "retained_messages": 1})
    first, second = enter(nodes[0], f"{name}-0", user), enter(nodes[2], f"{name}-2", user)
    topic = f"$delayed/600/{name}"
    assert store(first, topic, bytes(1000)) == EXCEEDED
    assert store(first, f"{topic}/a", retain=True) == 0
    assert store(second, f"{topic}/b", retain=True) == EXCEEDED
    assert [store(second, f"{topic}/{number}") for number in range(3)] == [0, 0, EXCEEDED]
    assert store(second, name) == 0
    assert "cancelled 1 message" in command(nodes[1], "delayed", "cancel", "--filter", f"{name}/a")
    until(lambda: store(second, f"{topic}/b", retain=True) == 0)


def test_an_operator_lists_traces_and_cancels_messages(nodes, login, name):
    writer = enter(nodes[0], name, login)
    for number in range(12):
        writer.publish(f"$delayed/{9000 - 100 * number}/{name}/{number}", b"<b>\x1b" * (number % 2) + b"<i>off")
    listed = all_items(nodes[2], f"delayed?filter={name}/%23&limit=5")
    assert [(item["topic"], item["user"]) for item in listed] == [(f"{name}/{11 - number}", "ann") for number in range(12)]
    assert "\x1b" not in command(nodes[1], "delayed", "list")
    assert f"due at {listed[0]['due']}" in call(nodes[1], "GET", f"clients/{name}/trace?topic={name}/11")[1]["sentence"]
    until(lambda: sum(metric(node, "holdfast_delayed_messages") for node in nodes) == len(waiting(nodes[0], "#")))

    assert "cancelled 1 message" in command(nodes[2], "delayed", "cancel", listed[0]["id"])
    for wrong, cause in [("1.0.1", "published already"), ("1.9.1", "not the id"), ("x", "not the id")]:
        with pytest.raises(subprocess.CalledProcessError) as failure:
            command(nodes[2], "delayed", "cancel", wrong)
        assert cause in failure.value.stderr
    with chromium() as browser:
        tab = Tab.of_operator(browser, nodes[1]).open(f"delayed?filter={name}/4", "<i>off")
        tab.click("Discard", "Discard the message")
        tab.sees("No delayed message matches")
        assert not tab.faults
    assert "cancelled 10 messages" in command(nodes[0], "delayed", "cancel", "--filter", f"{name}/#")
    assert waiting(nodes[1], f"{name}/#") == []


def test_the_role_of_a_bridge_applies_to_the_target(shared, speak, name, tmp_path):
    with running(tmp_path, SETTINGS) as node:
        reader = enter(node, "reader", add_user(node, "ann")).subscribe("#")
        put(node, "roles/site", {"rules": [{"allow": "publish", "topic": "lamp"}]})
        incoming = [{"filter": f"{name}/#", "remove_prefix": f"{name}/", "local_prefix": "$delayed/"}]
        bridge = Integration(node)
        server = f"mqtt://127.0.0.1:{shared.port}"
        bridge.call("PUT", body={"kind": "mqtt", "server": server, "client_id": f"{name}-site", "role": "site", "in": incoming})
        until(lambda: call(node, "GET", f"{bridge.path}/status")[1].get("state") == "running")
        remote = speak()
        for rest in ["0/door", "soon/lamp", "0/lamp"]:
            remote.publish(f"{name}/{rest}", rest.encode())
        message = reader.message()
        assert (message.topic, message.payload) == ("lamp", b"0/lamp")
        until(lambda: bridge.call("GET", "/status")["messages"]["skipped"] == 2)


def test_delayed_messages_of_qos_0_pause_their_publisher_on_slow_disks(tmp_path):
    disk = Disk(tmp_path)

    def configure(node):
        node.environment = disk.environment
        return "mqtt.delayed_publish = true\n"

    with running_cluster(tmp_path, configure) as by_number:
        node = by_number[1]
        writer = enter(node, "writer")
        until(lambda: store(writer, "$delayed/0/a") == 0)
        disk.delay(0.2)
        # This exceeds the budget of a partition, but is far below the bound at which all publishers wait.
        writer.send(mqtt.publish("$delayed/900/b", bytes(100_000), version=5) * 10)
        until(lambda: len(waiting(node, "b")) == 10)
        disk.delay(0)
        assert metric(node, 'holdfast_limited_total{limit="back_pressure"}') > 0


def quarter_of_an_hour_later(directory):
    """The environment of a node whose clock is that much ahead. It takes the difference for downtime."""
    disk = Disk(directory)
    with disk.faults.open("r+b") as file:
        file.write(struct.pack("q", 900 * 10**9))
    return disk.environment


def test_a_full_node_refuses_delayed_messages_and_publishes_due_ones_only_with_half_of_its_reserve(tmp_path):
    with running(tmp_path, SETTINGS) as node:
        enter(node, "reader", durable=True).subscribe("#", 1).close()
        writer = enter(node, "writer")
        until(lambda: store(writer, "$delayed/600/cancelled") == 0)
        assert store(writer, "$delayed/600/due") == 0
        assert store(writer, "$delayed/9000/large", random.Random(70).randbytes(900_000)) == 0

        node.environment = quarter_of_an_hour_later(tmp_path)
        node.config = SETTINGS + 'storage.reserve_bytes = "1000TiB"\n'
        node.restart()
        until(lambda: metric(node, "holdfast_delayed_overdue_seconds") >= 300)
        assert "cancelled 1 message" in command(node, "delayed", "cancel", "--filter", "cancelled")
        assert [item["topic"] for item in waiting(node, "#")] == ["due", "large"]

        node.config = SETTINGS + 'storage = {bytes_max = "512KiB", reserve_bytes = 0}\n'
        node.restart()
        reader = enter(node, "reader", durable=True)
        assert receive(reader).topic == "due"
        assert store(reader, "$delayed/0/refused") == EXCEEDED
        assert call(node, "POST", "publish", {"topic": "$delayed/0/refused"})[0] == 507


def pause_a_leader(nodes):
    """Pauses it until it is replaced. When it wakes, it may propose the messages that its successor has published."""
    by_number = {call(node, "GET", "cluster")[1]["node_id"]: node for node in nodes}

    def leader_seen_by(node):
        return call(node, "GET", "cluster")[1]["partitions"][0]["leader"]

    paused = by_number.pop(until(lambda: leader_seen_by(nodes[0])))
    paused.process.send_signal(signal.SIGSTOP)
    try:
        until(lambda: all(leader_seen_by(node) in by_number for node in by_number.values()))
    finally:
        paused.process.send_signal(signal.SIGCONT)
    until(lambda: all(metric(node, "holdfast_delayed_overdue_seconds") < 1 for node in nodes))


@pytest.mark.usefixtures("cut_log")
def test_each_message_is_published_once_and_never_early_while_nodes_are_paused_and_killed(nodes, login, name):
    chance = random.Random(70)
    enter(nodes[0], f"{name}-reader", login, durable=True).subscribe(f"{name}/#", 1).close()
    writer = enter(nodes[2], name, login)
    earliest = {}
    # The writing takes more than a second, so some messages are due at every moment.
    for burst in range(50):
        for number in range(1, 21):
            topic, seconds = f"{name}/{burst}/{number}", chance.randrange(7)
            earliest[topic] = time.time() + seconds
            writer.send(mqtt.publish(f"$delayed/{seconds}/{topic}", b"x", 1, number, version=5))
        assert all(len(writer.expect(mqtt.PUBACK)) == 2 for _ in range(20))
        time.sleep(0.02)
    pause_a_leader(nodes)
    for node in nodes:
        node.restart()
    until(lambda: call(nodes[0], "GET", f"delayed?filter={name}/%23")[1].get("items") == [])

    # The time in the log counts, because a subscriber that has lost its node would hide an early message.
    history = all_items(nodes[0], f"messages?filter={name}/%23&from=first&limit=1000")
    assert collections.Counter(message["topic"] for message in history) == dict.fromkeys(earliest, 1)
    for message in history:
        assert datetime.fromisoformat(message["time"]).timestamp() >= earliest[message["topic"]] - CLOCK_ERROR_SECONDS
    reader = enter(nodes[2], f"{name}-reader", login, durable=True)
    assert sorted(receive(reader).topic for _ in earliest) == sorted(earliest)
    reader.nothing()


@pytest.mark.usefixtures("cut_log")
def test_messages_outlast_their_log_a_move_of_the_replicas_and_a_restore(nodes, login, sent, tmp_path):
    name = "large"
    before = waiting(nodes[0], f"{name}/#")
    assert base64.b64decode(before[0]["payload"]) == sent[before[0]["topic"]][:256]

    added = Node(tmp_path / "added", 0, [nodes[0].cluster])
    added.cluster, added.config = free_addresses(1)[0], SETTINGS
    nodes.append(added)
    added.start()
    replaced = call(nodes[2], "GET", "cluster")[1]["node_id"]
    command(nodes[0], "drain", replaced)
    until(lambda: sum("installed a snapshot" in line for line in added.lines) >= 5)
    assert waiting(added, f"{name}/#") == before
    restored = Broker(tmp_path, config=SETTINGS)
    command(added, "backup", "--out", restored.directory / "data")
    nodes.append(restored)
    restored.start()
    assert waiting(restored, f"{name}/#") == before

    restored.kill()
    restored.environment = quarter_of_an_hour_later(tmp_path)
    restored.start()
    reader = enter(restored, f"{name}-reader", login, durable=True)
    assert {message.topic: message.payload for message in (receive(reader) for _ in sent)} == sent
