"""The MQTT bridge against mosquitto."""

import math
import os
import queue
import socket
import subprocess
import tomllib

import pytest
import raw as wire
from bridge_target import WAIT_SECONDS, CuttingProxy, Mosquitto, StallingProxy
from broker import holdfast, until
from cluster import Cluster
from paho.mqtt.subscribeoptions import SubscribeOptions
from paho_loop import stop_loop
from raw import PUBCOMP, PUBREC, publish, string
from target_node import TargetNode, examples

ROUNDS = int(os.environ.get("BRIDGE_FAULTS", 6))
pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120 + 15 * ROUNDS)]


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    one = TargetNode(tmp_path_factory.mktemp("bridge"), {"hub": "open sesame", "wrong": "barley"})
    holdfast("cert", "client", "--out", one.secrets, "--name", "site7")
    with one:
        yield one


@pytest.fixture
def node(started):
    yield started
    started.remove_all()


@pytest.fixture
def hub(tmp_path):
    with Mosquitto(tmp_path / "hub") as one:
        yield one


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as one:
        one.settimeout(WAIT_SECONDS)
        yield one


def document(target, out=(), incoming=(), **more):
    """The settings of a bridge. A text stands for a mapping without prefixes."""
    port = target.getsockname()[1] if isinstance(target, socket.socket) else target.port
    out, incoming = ([{"filter": one} if isinstance(one, str) else one for one in side] for side in (out, incoming))
    return {"kind": "mqtt", "server": f"mqtt://127.0.0.1:{port}", "client_id": "site7", "out": out, "in": incoming,
            "keep_alive": "10m", "retry": {"delay": "20ms", "delay_max": "200ms"}, **more}


def save(node, name, settings):
    status, answer = node.api("PUT", name, settings)
    assert status < 300, answer
    node.names.add(name)


def run(node, name, settings):
    """Saves a bridge, and waits until it is connected and subscribed."""
    save(node, name, settings)
    return node.status(name, lambda status: status["state"] == "running")


def seen(client):
    message = client.message()
    return message.topic, message.payload.decode(), message.qos, bool(message.retain)


def test_both_directions_on_the_same_topics_give_one_copy_on_each_side(node, hub, connect, name):
    here, there = connect(broker=node), connect(broker=hub)
    for client in (here, there):
        client.subscribe(f"{name}/#", options=SubscribeOptions(2, retainAsPublished=True))
    here.publish(f"{name}/a", "old", 1, retain=True)
    there.publish(f"{name}/b", "old", 1, retain=True)
    run(node, name, document(hub, [f"{name}/#"], [f"{name}/#"]))
    for client in (here, there):
        assert sorted([seen(client), seen(client)]) == [(f"{name}/{level}", "old", 1, True) for level in "ab"]
    for sender in (here, there, here):
        for message in [(f"{name}/c", text, qos, retain) for qos in range(3) for text, retain in [("x", False), ("y", True), ("", True)]]:
            sender.publish(*message)
            assert (seen(here), seen(there)) == (message, message)
    for sender, receiver in [(here, there), (there, here)]:
        sender.publish(f"{name}/d", "", 1, ContentType="a/b", CorrelationData=b"7", MessageExpiryInterval=900, UserProperty=("k", "v"))
        sender.message()
        found = receiver.message().properties
        assert (found.ContentType, found.CorrelationData, found.UserProperty[0]) == ("a/b", b"7", ("k", "v"))
        assert 0 < found.MessageExpiryInterval <= 900 and found.UserProperty[1][0] == "holdfast-path"


def test_3_1_1_is_refused_on_the_same_topics_and_works_with_prefixes(node, hub, connect, name):
    status, answer = node.api("PUT", name, document(hub, [f"{name}/#"], [f"{name}/+"], mqtt_version=4))
    assert status == 400 and "loop" in answer["detail"]
    here, there = connect(broker=node), connect(broker=hub)
    here.subscribe(f"{name}/#", 2)
    there.subscribe("up/#", 2)
    there.publish("down/state", "kept", 1, retain=True)
    run(node, name, document(hub, [{"filter": f"{name}/#", "remove_prefix": f"{name}/", "remote_prefix": "up/", "qos_max": 1}],
                             [{"filter": "down/#", "remove_prefix": "down/", "local_prefix": f"{name}/"}], mqtt_version=4))
    assert seen(here) == (f"{name}/state", "kept", 1, False)
    there.publish("down", "parent", 2)
    assert seen(here) == (name, "parent", 2, False)
    here.publish(f"{name}/a", "x", 2)
    assert seen(there) == ("up/a", "x", 1, False), "what came in does not go out"


def test_the_example_of_the_documentation_works(node, hub, connect):
    run(node, "hub", tomllib.loads(examples("integration-mqtt.md", "toml")[0].replace("1884", str(hub.port))))
    here, there = connect(broker=node), connect(broker=hub)
    here.subscribe("command/#", 1)
    there.subscribe("site7/#", 1)
    here.publish("plant/pump", "on", 1)
    there.publish("command/site7/pump", "stop", 1)
    assert (seen(there)[:2], seen(here)[:2]) == (("site7/plant/pump", "on"), ("command/pump", "stop"))


def test_tls_login_test_and_preview(node, tmp_path, connect, name):
    subprocess.run(["mosquitto_passwd", "-c", "-b", tmp_path / "users", "site7", "open sesame"], check=True)
    config = (f"cafile {node.secrets}/ca.pem\ncertfile {node.secrets}/server.pem\nkeyfile {node.secrets}/server.key\n"
              f"require_certificate true\npassword_file {tmp_path}/users\nlog_type all\n")
    with Mosquitto(tmp_path / "hub", config) as hub:
        auth = {"kind": "basic", "user": "site7", "password_file": "hub"}
        good = document(hub, [{"filter": f"{name}/#", "remote_prefix": "up/"}], server=f"mqtts://localhost:{hub.port}",
                        auth=auth, tls={"ca_file": "ca.pem", "cert_file": "site7.pem", "key_file": "site7.key"})
        assert node.steps(name, settings={**good, "tls": {}})["tls"]
        save(node, name, {**good, "auth": {**auth, "password_file": "wrong"}})
        node.wait_error(name, "the target refuses the connection")
        assert "refuses" in node.steps(name)["login"]
        connect(broker=node).publish(f"{name}/a", "x" * 300_000, 2)
        epoch = run(node, name, good)["epoch"]
        node.wait_delivered(name, 1)
        [request] = node.api("POST", f"{name}/preview", {})[1]["requests"]
        assert request["destination"] == f"up/{name}/a" and ["qos", "2"] in request["headers"]
        assert node.steps(name) == dict.fromkeys(["resolve", "connect", "tls", "login"])
        assert node.steps(name, send=True)["send"] is None
        until(lambda: f"'up/{name}/test'" in "".join(hub.lines))
        assert sum("Received PUBLISH" in line for line in hub.lines) == 2
        assert node.status(name)["epoch"] == epoch, "a test does not take over the session"


def add_readers(speak, sides):
    """Leaves a durable session on each side."""
    for broker, _, received in sides:
        speak(4, "reader", broker, clean=False).subscribe(received, 2).send(b"\xe0\0").end()


def fill(speak, sides, count):
    """Publishes numbers at QoS 2 on both sides."""
    for broker, sent, _ in sides:
        client = speak(4, broker=broker)
        for start in range(0, count, 20):
            client.send(b"".join(publish(sent, b"%d" % (start + n), 2, n + 1) for n in range(20)))
            client.send(b"".join(wire.packet(0x62, client.expect(PUBREC)) for _ in range(20)))
            for _ in range(20):
                client.expect(PUBCOMP)


def take(reader):
    """The next payload. A node closes its clients if an election outlasts its lease; the session then continues."""
    while True:
        try:
            return reader.inbox.get(timeout=0.5).payload
        except queue.Empty:
            if reader.closed.is_set():
                stop_loop(reader.paho)
                reader.connect()


def check_exactly_once(connect, sides, count):
    readers = [connect("reader", broker, session=True) for broker, _, _ in sides]
    for reader in readers:
        assert [int(take(reader)) for _ in range(count)] == list(range(count))
    for reader, (_, sent, _) in zip(readers, sides):
        reader.paho.publish(sent, "end", 2)
    for reader in readers:
        assert take(reader) == b"end"
    for reader in readers:
        reader.close()


def pass_some(proxy, size):
    proxy.allow(size)
    until(lambda: proxy.budget <= 0)


@pytest.mark.parametrize("version", [4, 5])
def test_qos_2_arrives_exactly_once_both_ways_over_restarts_of_both_sides(tmp_path, hub, connect, speak, version):
    with TargetNode(tmp_path) as node, StallingProxy(hub) as proxy:
        run(node, "hub", document(proxy, ["up"], ["down"], mqtt_version=version))
        sides = [(node, "up", "down"), (hub, "down", "up")]
        add_readers(speak, sides)
        # Bytes of the exchanges of one round. With many more messages under way, mosquitto 2.0.11 sends a PUBLISH again
        # after its PUBREL when it is restarted, against [MQTT-4.3.3-6].
        size = 880 if version == 4 else 2000
        for fault in range(ROUNDS):
            proxy.allow(0)
            fill(speak, sides, 20)
            pass_some(proxy, size - 1 - fault // 2 * 211 % 800)
            (hub if fault % 2 else node).restart()
            proxy.allow(math.inf)
            check_exactly_once(connect, sides, 20)


def test_a_runner_that_is_cut_off_never_connects_again_and_nothing_arrives_twice(tmp_path, hub, connect, speak):
    cluster = Cluster(tmp_path)
    for at, plain in enumerate(cluster.nodes):
        # The password shows which node connects.
        cluster.nodes[at] = TargetNode(plain.directory, {"hub": plain.cluster})
        cluster.nodes[at].cluster = plain.cluster
    with CuttingProxy(cluster.nodes) as network, StallingProxy(hub) as proxy:
        try:
            cluster.start()
            first = cluster.nodes[0]
            until(lambda: first.get("/api/v1/cluster")[2]["feature_level"] >= 3)
            run(first, "hub", document(proxy, ["up"], ["down"], inflight_max=10,
                                       auth={"kind": "basic", "user": "site7", "password_file": "hub"}))
            first.api("POST", "hub/pause")
            sides = [(first, "up", "down"), (hub, "down", "up")]
            add_readers(speak, sides)
            fill(speak, sides, 80)
            proxy.allow(0)
            first.api("POST", "hub/resume")
            pass_some(proxy, 4_000)
            runner = next(node for data in reversed(proxy.first) for node in cluster.nodes if string(node.cluster) in data)
            network.cut, before = runner, len(proxy.first)
            proxy.allow(math.inf)
            until(lambda: runner.get("/readyz")[0] == 503)
            other = next(node for node in cluster.nodes if node is not runner)
            until(lambda: other.get("/readyz")[0] == 200)
            check_exactly_once(connect, [(other, "up", "down"), (hub, "down", "up")], 80)
            assert proxy.first[before:] and not any(string(runner.cluster) in data for data in proxy.first[before:])
        finally:
            for node in cluster.nodes:
                if node.process:
                    node.kill()
