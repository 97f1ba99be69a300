"""A connected device is never shown as offline, whenever the will of its old connection comes."""

import contextlib
import os
import signal
import threading
import time

import pytest
import raw as mqtt
from bridge_target import CuttingProxy
from broker import WAIT_SECONDS, call, until
from http_target import HttpTarget
from integration_api import Integration, running, running_cluster
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire, advance
from reshaping import reshape

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]

IS_LONG = bool(os.environ.get("RETAINED_FULL_SIZE"))
long_only = pytest.mark.skipif(not IS_LONG, reason="it is one of the long tests")
DEVICES = [f"device-{number}" for number in range(30)]
PINGREQ = b"\xc0\0"


def wait_for_level(nodes):
    until(lambda: all(call(node, "GET", "cluster")[1]["feature_level"] >= 18 for node in nodes))


@pytest.fixture(scope="module", params=[1, 3], ids=["one node", "three nodes"])
def nodes(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("wills")
    with running(folder) if request.param == 1 else running_cluster(folder) as started:
        nodes = [started] if request.param == 1 else list(started.values())
        wait_for_level(nodes)
        yield nodes


def connect(node, topic=None, delay=0, qos=1, *, client_id="", keep_alive=0, payload=b"offline", retain=True):
    """A client with the will "offline". Its CONNACK is not read yet."""
    will = topic and mqtt.Will(topic, payload, qos, retain, b"\x18" + delay.to_bytes(4, "big"))
    client = mqtt.Raw(node, 5).send(mqtt.connect(client_id, 5, True, keep_alive, mqtt.HOUR if delay else b"", will))
    client.socket.settimeout(WAIT_SECONDS)
    return client


def accepted(client):
    assert client.expect(mqtt.CONNACK)[1] == 0
    return client


def come_online(nodes, names, delay=0, *, has_will=True):
    """Connects all devices at once, without client ids. Each retains "online". Its will and that message have QoS 0, 1 or 2."""
    topics = [f"status/{name}" for name in names]
    clients = [
        connect(nodes[number % len(nodes)], topic if has_will else None, delay, number // 3 % 3)
        for number, topic in enumerate(topics)
    ]
    for number, (client, topic) in enumerate(zip(clients, topics, strict=True)):
        accepted(client).publish(topic, b"online", number % 3, retain=True)
    return clients


def retained(node, prefix):
    """What a new subscriber gets, by the last level of each topic."""
    with contextlib.closing(accepted(connect(node))) as client:
        client.subscribe(f"{prefix}/#").publish(f"{prefix}/end", b"", 0)
        found = {}
        while (message := client.message()).topic != f"{prefix}/end":
            found[message.topic.rpartition("/")[2]] = message.payload
        return found


def offline(node):
    return {name for name, payload in retained(node, "status").items() if payload == b"offline"}


def watch(node, topic_filter):
    return accepted(connect(node)).subscribe(topic_filter)


def payloads(watcher, count):
    return [watcher.message().payload for _ in range(count)]


def await_online(watcher, names):
    got = [watcher.message() for _ in names]
    assert {(message.topic, message.payload) for message in got} == {(f"status/{name}", b"online") for name in names}


def leave_a_late_will(node, topic):
    """Stores "online", a late will with its repeat, and "end" on a topic."""
    with contextlib.closing(watch(node, topic)) as watcher, contextlib.closing(accepted(connect(node))) as other:
        with contextlib.closing(accepted(connect(node, topic))):
            # Stamps count milliseconds, and the value must be the later one.
            time.sleep(0.05)
            other.publish(topic, b"online", retain=True)
        assert payloads(watcher, 3) == [b"online", b"offline", b"online"]
        other.publish(topic, b"end")


def split_off_meta_leader(nodes):
    """The node that knows when the leases were renewed, and the others."""
    leader = until(lambda: call(nodes[1], "GET", "cluster")[1]["meta_group"]["leader"])
    return nodes[leader], [node for number, node in nodes.items() if number != leader]


@contextlib.contextmanager
def stuttering(node):
    """Stops a node for 20 ms at a time."""
    ended = threading.Event()

    def stutter():
        while not ended.wait(0.01):
            node.process.send_signal(signal.SIGSTOP)
            time.sleep(0.02)
            node.process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=stutter)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def test_the_will_of_a_takeover_comes_before_whatever_the_new_connection_publishes(nodes, name):
    watchers = [watch(node, f"{name}/#") for node in nodes]
    devices = range(24)
    clients = {}

    def returns(turn):
        for number in devices:
            node, topic = nodes[(number + turn) % len(nodes)], f"{name}/{number}/status"
            clients[number, turn] = connect(node, topic, qos=number % 2, client_id=f"{name}-{number}", retain=False)
        for number in devices:
            level = ("status", "status", "other")[number // 2 % 3]
            accepted(clients[number, turn]).send(mqtt.publish(f"{name}/{number}/{level}", b"online", number // 12, 1, version=5))
        for watcher in watchers:
            got = {number: [] for number in devices}
            for _ in range(len(devices) * (2 if turn else 1)):
                message = watcher.message()
                got[int(message.topic.split("/")[-2])].append(message.payload)
            assert got == {number: [b"offline", b"online"] if turn else [b"online"] for number in devices}

    returns(0)
    with stuttering(nodes[-1]):
        for turn in range(1, 5):
            returns(turn)


@pytest.mark.parametrize("end", ["keep alive", "reset"])
def test_a_device_that_returns_while_its_old_connection_lingers_stays_online(nodes, name, end):
    topic = f"{name}/status"
    watcher = watch(nodes[-1], topic)
    old = accepted(connect(nodes[0], topic, keep_alive=3 if end == "keep alive" else 0)).publish(topic, b"online", retain=True)
    new = accepted(connect(nodes[-1], topic)).publish(topic, b"online again", retain=True)
    if end == "reset":
        old.close()
    assert payloads(watcher, 4) == [b"online", b"online again", b"offline", b"online again"]
    assert retained(nodes[0], name) == {"status": b"online again"}
    new.close()
    assert payloads(watcher, 1) == [b"offline"]
    assert retained(nodes[0], name) == {"status": b"offline"}


def test_the_will_of_a_client_that_was_heard_after_the_message_of_another_is_the_last_word(nodes, name):
    topic = f"{name}/status"
    device = accepted(connect(nodes[0], topic))
    with contextlib.closing(accepted(connect(nodes[0], topic)).publish(topic, b"online", retain=True)):
        watcher = watch(nodes[-1], topic)
        # Input that follows a stall of the node counts as older for a second, and a busy machine can cause one.
        time.sleep(1.1)
        device.send(PINGREQ).expect(mqtt.PINGRESP)
        device.close()
        assert payloads(watcher, 2) == [b"online", b"offline"]
        assert retained(nodes[0], name) == {"status": b"offline"}


def test_devices_that_share_a_topic_lose_no_will(nodes, name):
    topic = f"{name}/status"
    watcher = watch(nodes[-1], topic)
    devices = [accepted(connect(nodes[0], topic, payload=b"%d offline" % number)) for number in range(3)]
    accepted(connect(nodes[-1])).publish(topic, b"3 online", retain=True)
    for device in devices:
        device.close()
    got = payloads(watcher, 7)
    assert sorted(got[1::2]) == [b"0 offline", b"1 offline", b"2 offline"] and set(got[::2]) == {b"3 online"}


def test_an_integration_and_a_kafka_consumer_get_a_late_will_and_a_bridge_also_gets_the_repeat(tmp_path):
    (tmp_path / "remote").mkdir()
    with running(tmp_path, LISTENER + "partitions = 1\n") as node, running(tmp_path / "remote") as remote, HttpTarget() as target:
        wait_for_level([node])
        put_view(node, "status")
        server = f"mqtt://127.0.0.1:{remote.port}"
        bridge = Integration(node, "bridge").put(kind="mqtt", server=server, client_id="site", out=[{"filter": "status/#"}])
        for integration in (bridge, Integration(node).to_http(target, topics=["status/#"])):
            integration.wait_state("running")
        watcher = watch(remote, "status/#")
        leave_a_late_will(node, "status/pump")
        assert payloads(watcher, 4) == [b"online", b"offline", b"online", b"end"]
        assert retained(remote, "status") == {"pump": b"online"}
        target.wait(lambda: any(message["payload"] == "end" for message in target.messages()))
        # A request that is sent again has the same ids.
        assert list({message["id"]: message["payload"] for message in target.messages()}.values()) == ["online", "offline", "end"]
        parts = until(lambda: Wire(node).fetch("status", {0: 0}), lambda found: b"end" in found[0].data)
        assert advance({}, parts) == 3 and b"offline" in parts[0].data


def test_the_topic_that_a_status_is_republished_to_does_not_stay_offline(nodes, name):
    output = {"topic": f"{name}/house/status", "retain": True}
    Integration(nodes[0], "house").put(kind="republish", topics=[f"{name}/status"], publish=output).wait_state("running")
    watcher = watch(nodes[-1], output["topic"])
    leave_a_late_will(nodes[0], f"{name}/status")
    assert payloads(watcher, 3) == [b"online", b"offline", b"online"]


def test_input_that_has_waited_in_the_node_does_not_make_a_will_the_last_word(tmp_path):
    with running(tmp_path, 'limits.client.messages_in = ["4/s"]\n') as node:
        wait_for_level([node])
        watcher = watch(node, "status/pump")
        old = accepted(connect(node, "status/pump"))
        old.send(b"".join(mqtt.publish("level", b"7", 1, number, version=5) for number in range(1, 13))).expect(mqtt.PUBACK)
        # Stamps count milliseconds, and the value must be the later one.
        time.sleep(0.05)
        with contextlib.closing(accepted(connect(node, "status/pump")).publish("status/pump", b"online", retain=True)):
            for _ in range(11):
                old.expect(mqtt.PUBACK)
            old.close()
            assert payloads(watcher, 2) == [b"online", b"offline"]
            assert retained(node, "status") == {"pump": b"online"}


def test_after_the_death_of_a_node_only_the_devices_that_have_not_returned_are_offline(tmp_path):
    with running_cluster(tmp_path) as nodes:
        wait_for_level(nodes.values())
        victim, others = split_off_meta_leader(nodes)
        watcher = watch(others[0], "status/+")
        names = [*DEVICES, "gone", "lingering", "written", "cleared"]
        clients = come_online([victim], names)
        await_online(watcher, names)
        clients += come_online(others, ["lingering"]) + come_online(others, ["written"], has_will=False)
        await_online(watcher, ["lingering", "written"])
        # The victim renews its lease each second, and nothing tells a client of that.
        time.sleep(3)
        clients[names.index("written")].send(PINGREQ).expect(mqtt.PINGRESP)
        victim.kill()
        clients += come_online(others, DEVICES[:15]) + come_online(others, DEVICES[15:], has_will=False)
        accepted(connect(others[1])).publish("status/cleared", b"", retain=True)
        # On a slow machine a will can come first. It is then not late, and has no repeat.
        got = {name: [] for name in names}
        last = {name: "offline" if name in ("gone", "written") else "online" for name in names if name != "cleared"}
        while not all("offline" in got[name] and got[name][-1] == last.get(name, got[name][-1]) for name in names):
            message = watcher.message()
            got[message.topic.partition("/")[2]].append(message.payload.decode())
        assert all(history.count("offline") == 1 for history in got.values()), got
        assert got["lingering"] == ["offline", "online"]
        assert offline(others[0]) - {"cleared"} == {"gone", "written"}


def test_the_devices_that_have_left_a_frozen_node_stay_online(tmp_path):
    with running_cluster(tmp_path) as nodes:
        wait_for_level(nodes.values())
        victim, others = split_off_meta_leader(nodes)
        watcher = watch(others[0], "status/+")
        clients = come_online([victim], [*DEVICES, "gone"])
        await_online(watcher, [*DEVICES, "gone"])
        victim.process.send_signal(signal.SIGSTOP)
        try:
            thaw_at = time.monotonic() + 3
            # A device notices the outage by a PINGREQ without answer. The node reads that after it has thawed.
            for client in clients:
                client.send(PINGREQ).close()
            clients = come_online(others, DEVICES[:15]) + come_online(others, DEVICES[15:], has_will=False)
            time.sleep(max(0, thaw_at - time.monotonic()))
        finally:
            victim.process.send_signal(signal.SIGCONT)
        wills = set()
        while len(wills) <= len(DEVICES):
            message = watcher.message()
            wills |= {message.topic} if message.payload == b"offline" else set()
        until(lambda: offline(others[0]), lambda found: found == {"gone"})


@long_only
def test_the_devices_that_have_left_a_node_that_is_cut_off_stay_online(tmp_path):
    cluster = Cluster(tmp_path)
    for node in cluster.nodes:
        node.config = "partitions = 4\nsession_groups = 2\n"
    with CuttingProxy(cluster.nodes) as network:
        try:
            cluster.start()
            wait_for_level(cluster.nodes)
            victim, others = split_off_meta_leader({call(node, "GET", "cluster")[1]["node_id"]: node for node in cluster.nodes})
            clients = come_online([victim], [*DEVICES, "gone"])
            network.cut = victim
            clients += come_online(others, DEVICES)
            until(lambda: "gone" in offline(others[0]))
            network.cut = None
            until(lambda: victim.get("/readyz")[0] == 200)
            until(lambda: offline(victim), lambda found: found == {"gone"})
        finally:
            cluster.stop()


@long_only
def test_a_will_that_waits_through_a_reshape_is_late_behind_a_value_that_has_moved(tmp_path):
    with running(tmp_path, "partitions = 2\nsession_groups = 2\n") as node:
        wait_for_level([node])
        clients = come_online([node], ["before", "after", "gone"], delay=20)
        node.restart()
        accepted(connect(node)).publish("status/before", b"online", retain=True).close()
        reshape([node], "--partitions", "4", "--session-groups", "4")
        clients += come_online([node], ["after"])
        until(lambda: offline(node), lambda found: found == {"gone"})


def test_a_single_node_knows_the_late_wills_of_its_earlier_boot_also_after_another_restart(tmp_path):
    with running(tmp_path) as node:
        wait_for_level([node])
        clients = come_online([node], ["back", "twice", "gone"], delay=3)
        node.restart()
        clients += come_online([node], ["twice"], delay=3)
        accepted(connect(node)).publish("status/back", b"online", retain=True)
        node.restart()
        # The new connection of one device has died too, so its second will is the last word.
        until(lambda: offline(node), lambda found: found == {"twice", "gone"})
