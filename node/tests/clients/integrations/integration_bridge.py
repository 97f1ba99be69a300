"""The MQTT bridge, against mosquitto and against a broker of hand-written bytes."""

import math
import os
import queue
import socket
import subprocess
import tomllib

import pytest
import raw as wire
from bridge_target import PINGREQ, WAIT_SECONDS, Accepted, CuttingProxy, Mosquitto, StallingProxy
from broker import call, holdfast, until
from cluster import Cluster
from paho.mqtt.subscribeoptions import SubscribeOptions
from paho_loop import stop_loop
from raw import DISCONNECT, PUBACK, PUBCOMP, PUBREC, PUBREL, SUBSCRIBE, UNSUBSCRIBE, publish, string
from target_node import TargetNode, dead_letters, examples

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


@pytest.mark.parametrize("change", [
    {"server": "mqtt://ann:sesame@hub"}, {"server": "http://hub"}, {"tls": {}}, {"mqtt_version": 2}, {"client_id": ""},
    {"out": []}, {"out": [{"filter": "a/#/b"}]}, {"out": [{"filter": "$kafka/#"}]}, {"out": [{"filter": "a", "qos_max": 3}]},
    {"out": [{"filter": "a/#", "remove_prefix": "b/"}]}, {"out": [{"filter": "a", "remote_prefix": "+/"}]},
    {"out": [{"filter": "a", "local_prefix": "b/"}]}, {"in": [{"filter": "#", "local_prefix": "$events/"}]},
    {"topics": ["a"]}, {"batch": {}}, {"events": ["connected"]}, {"keep_alive": "0s"}, {"auth": "sesame"}], ids=str)
def test_a_mistake_is_refused_when_it_is_saved(node, listener, change):
    status, answer = node.api("PUT", "mistake", {**document(listener, ["a"]), **change})
    assert status == 400 and "sesame" not in str(answer)


def test_the_example_of_the_documentation_works(node, hub, connect):
    run(node, "hub", tomllib.loads(examples("integration-mqtt.md", "toml")[0].replace("1884", str(hub.port))))
    here, there = connect(broker=node), connect(broker=hub)
    here.subscribe("command/#", 1)
    there.subscribe("site7/#", 1)
    here.publish("plant/pump", "on", 1)
    there.publish("command/site7/pump", "stop", 1)
    assert (seen(there)[:2], seen(here)[:2]) == (("site7/plant/pump", "on"), ("command/pump", "stop"))


def test_a_message_does_not_return_over_a_second_bridge(node, hub, connect, name):
    run(node, f"{name}-out", document(hub, [f"{name}/#"], client_id="out"))
    run(node, f"{name}-in", document(hub, [], [f"{name}/#"], client_id="in"))
    here, there = connect(broker=node), connect(broker=hub)
    here.subscribe(f"{name}/#", 1)
    here.publish(f"{name}/a", "once", 1)
    there.publish(f"{name}/a", "far", 1, UserProperty=[("holdfast-path", str(number)) for number in range(8)])
    node.status(f"{name}-in", lambda status: status["messages"]["skipped"] == 2)
    assert here.payload() == "once"
    here.nothing_before(f"{name}/a", there.publish)


def test_events_cross_the_bridge_under_a_prefix(node, hub, connect, name):
    there = connect(broker=hub)
    there.subscribe(f"site7/client/{name}", 1)
    out = [{"filter": "$events/client/+", "remove_prefix": "$events/", "remote_prefix": "site7/"}]
    run(node, name, document(hub, out, events=["disconnected"]))
    connect(name, node).disconnect()
    assert '"event":"disconnected"' in there.payload()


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


def test_the_limits_of_the_connack_are_respected(node, listener, connect, name):
    here = connect(broker=node)
    letter = dead_letters(here, name)
    save(node, name, document(listener, [name], ["in"]))
    # Receive Maximum 2, Maximum QoS 1, no RETAIN, Maximum Packet Size 200.
    target = Accepted(listener, props=b"\x21\0\2\x24\1\x25\0\x27\0\0\0\xc8")
    assert target.answer(SUBSCRIBE) == b"in\x1e"
    for payload in ["x" * 200, "0", "1", "2"]:
        here.publish(name, payload, 2, retain=True)
    assert letter()[1]["status"] == str(0x95)
    first, second = target.message(), target.message()
    assert [(one.payload, one.qos, one.retain) for one in (first, second)] == [(b"0", 1, False), (b"1", 1, False)]
    # No third message comes before the answers to this exchange, whose commits follow that of the third flight.
    target.publish("in", qos=2).acknowledge(PUBACK, first.packet_id)
    assert target.message().payload == b"2"


@pytest.mark.parametrize("qos, ack", [(1, PUBACK), (2, PUBREC)])
def test_a_quota_is_waited_for_and_a_refused_message_is_a_dead_letter(node, listener, connect, name, qos, ack):
    here = connect(broker=node)
    letter = dead_letters(here, name)
    save(node, name, document(listener, [name], attempts_max=2))
    target = Accepted(listener)
    for reason in [0x87, 0x90, 0x95, 0x99]:
        here.publish(name, str(reason), qos)
        for answer in [0x97, 0x97, 0x97, 0x80, reason] if reason == 0x87 else [reason]:
            message = target.message()
            assert (message.payload.decode(), message.dup) == (str(reason), False)
            target.refuse(ack, message.packet_id, answer)
        payload, properties = letter()
        assert (payload.decode(), properties["status"], properties["topic"]) == (str(reason), str(reason), name)
    assert node.api("POST", f"{name}/dead_letters/retry", {})[1]["retried"] == 4
    assert [target.message().topic for _ in range(4)] == [name] * 4


def test_messages_that_are_refused_for_no_clear_reason_stop_nothing(node, listener, connect, name):
    letter = dead_letters(connect(broker=node), name)
    save(node, name, document(listener, [f"{name}/#"], attempts_max=3, inflight_max=1))
    target, taken = Accepted(listener), []
    node.publish_all([(name, b"bad")] * 3 + [(name, b"0"), (name, b"1")])
    while len(taken) < 2:
        message = target.message()
        taken += [] if message.payload == b"bad" else [message.payload]
        target.refuse(PUBACK, message.packet_id, 0x80 if message.payload == b"bad" else 0)
    assert taken == [b"0", b"1"] and [letter()[0] for _ in range(3)] == [b"bad"] * 3


def test_a_target_that_refuses_everything_for_a_while_costs_three_dead_letters_and_no_order(node, listener, name):
    save(node, name, document(listener, [name], attempts_max=2, inflight_max=1))
    target = Accepted(listener)
    node.publish_all([(name, b"%d" % number) for number in range(8)])
    for _ in range(15):
        target.refuse(PUBACK, target.message().packet_id, 0x80)
    for number in range(3, 8):
        message = target.message()
        assert int(message.payload) == number
        target.acknowledge(PUBACK, message.packet_id)


def test_a_target_that_answers_only_pings_is_left(node, listener, name):
    save(node, name, document(listener, [name], keep_alive="1s", timeout="3s"))
    target = Accepted(listener)
    node.publish_all([(name, b"x")])
    while (kind := target.receive()[0]) != DISCONNECT:
        target.send(b"\xd0\0" if kind == PINGREQ else b"")
    node.status(name, lambda status: "unanswered" in str(status["errors"]))


def test_a_message_that_makes_the_target_close_the_connection_stops_nothing(node, tmp_path, connect, name):
    with Mosquitto(tmp_path / "hub", "max_packet_size 500\n") as hub:
        here, there = connect(broker=node), connect(broker=hub)
        letter = dead_letters(here, name)
        there.subscribe(name, 1)
        run(node, name, document(hub, [name], mqtt_version=4, attempts_max=3))
        node.publish_all([(name, b"x" * 600), (name, b"after")])
        assert (there.payload(), letter()[0]) == ("after", b"x" * 600)


@pytest.mark.parametrize("version", [4, 5])
def test_unusable_messages_of_the_target_are_acknowledged_in_order_and_dropped(node, listener, connect, name, version):
    here = connect(broker=node)
    here.subscribe(name, 1)
    here.subscribe("$events/#", 1)
    save(node, name, document(listener, [], [{"filter": "in/#", "remove_prefix": "in/"}], mqtt_version=version))
    target = Accepted(listener)
    target.answer(SUBSCRIBE)
    messages = [(f"in/{name}", b"first"), ("in/$events/client/x", b""), (name, b""), ("in", b""), ("in/+", b""),
                ("in" + "/a" * 200, b""), (f"in/{name}", b"x" * 9_000_000), (f"in/{name}", b"last")]
    target.send(b"".join(publish(*one, 1, number, version=version) for number, one in enumerate(messages, 1)))
    for number in range(1, 9):
        assert target.expect(PUBACK) == bytes([0, number])
    target.publish("other", qos=2)
    assert here.payloads(2) == ["first", "last"]
    node.status(name, lambda status: (status["messages"]["skipped"], status["messages"]["delivered"]) == (7, 2))


def test_it_subscribes_only_when_the_target_may_lack_a_subscription(node, listener, name):
    save(node, name, document(listener, [], ["a", "b"], mqtt_version=4))
    target = Accepted(listener)
    assert [target.answer(SUBSCRIBE, code) for code in (2, 0x80, 2)] == [b"a\2", b"b\2", b"b\2"]
    target.publish("a").close()
    target = Accepted(listener, present=True).publish("a")
    save(node, name, document(listener, [], ["b", "c"], mqtt_version=4))
    target.expect(DISCONNECT)
    target = Accepted(listener, present=True)
    assert (target.answer(UNSUBSCRIBE), target.answer(SUBSCRIBE)) == (b"a", b"c\2")
    target.publish("b").close()
    # A CONNACK is lost: it may have said that the session is new.
    with listener.accept()[0] as lost:
        lost.recv(1)
    for present in (True, False):
        target = Accepted(listener, present)
        assert [target.answer(SUBSCRIBE), target.answer(SUBSCRIBE)] == [b"b\2", b"c\2"]
        target.publish("b").close()


def test_qos_2_goes_on_after_a_crash_and_begins_anew_in_a_new_session(node, listener, connect, name):
    here = connect(name, node, session=True)
    here.subscribe(f"{name}/in", 1)
    save(node, name, document(listener, [name], [f"{name}/in"]))
    target = Accepted(listener)
    target.answer(SUBSCRIBE)
    for payload in "ab":
        here.publish(name, payload, 2)
    here.disconnect()
    a, b = target.message(), target.message()
    target.acknowledge(PUBREC, a.packet_id).expect(PUBREL, a.packet_id)
    target.send(publish(f"{name}/in", b"same", 2, 1, version=5)).expect(PUBREC, 1)
    node.restart()
    target = Accepted(listener, present=True)
    target.expect(PUBREL, a.packet_id)
    assert target.acknowledge(PUBCOMP, a.packet_id).message() == b._replace(dup=True)
    target.send(publish(f"{name}/in", b"same", 2, 1, dup=True, version=5)).expect(PUBREC, 1)
    target.close()
    target = Accepted(listener, present=False)
    target.answer(SUBSCRIBE)
    assert target.message() == b
    target.publish(f"{name}/in", b"same", 2).publish(f"{name}/in", b"end")
    assert connect(name, node, session=True).payloads(3) == ["same", "same", "end"]
    # The target keeps the identifier of a message until its PUBREL, also if the operator passes over that message.
    assert node.api("POST", f"{name}/seek", {"to": "now"})[0] < 300
    Accepted(listener, present=True).expect(PUBREL, b.packet_id)


@pytest.mark.parametrize(("version", "reason"), [(4, b""), (5, b"\x92")])
def test_a_pubrec_of_an_unknown_identifier_gets_a_pubrel_and_that_of_a_resumed_message_no_early_one(
        node, listener, connect, name, version, reason):
    save(node, name, document(listener, [name], mqtt_version=version))
    target = Accepted(listener)
    assert target.acknowledge(PUBREC, 999).expect(PUBREL, 999)[2:] == reason
    target.acknowledge(PUBCOMP, 999)
    connect(f"{name}-publisher", node).publish(name, "once", 2)
    first = target.message()
    target.close()
    # As mosquitto does, the target repeats its PUBREC at once. A PUBLISH after the PUBREL would be a second message.
    target = Accepted(listener, present=True).acknowledge(PUBREC, first.packet_id)
    assert target.message() == first._replace(dup=True)
    assert target.acknowledge(PUBREC, first.packet_id).expect(PUBREL, first.packet_id)[2:] == b""
    target.acknowledge(PUBCOMP, first.packet_id)
    node.wait_delivered(name, 1)


def test_a_backlog_leaves_a_full_disk_although_the_messages_of_the_target_are_refused(tmp_path, listener):
    with TargetNode(tmp_path) as node:
        save(node, "site", document(listener, ["up"], ["down"], inflight_max=1))
        Accepted(listener).answer(SUBSCRIBE)
        assert node.api("POST", "site/pause", {})[0] < 300
        node.publish_all(("up", b"%d" % number) for number in range(20))
        node.config += 'storage.reserve_bytes = "1000TiB"\n'
        node.restart()
        until(lambda: call(node, "POST", "publish", {"topic": "probe"})[0] == 507)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            save(node, "site", document(listener, ["up"], ["down"], inflight_max=1))
            assert node.api("POST", "site/resume", {})[0] < 300
            target = Accepted(listener)
            target.answer(SUBSCRIBE)
            target.send(publish("down", b"refused", 1, 1, version=5))
            node.status("site", lambda status: "cannot accept" in str(status))
            for number in range(20):
                message = target.message()
                assert message.payload == b"%d" % number
                target.acknowledge(PUBACK, message.packet_id)
            # There is no PUBACK, so the target sends its message again over the next connection.
            target.expect(DISCONNECT)
            Accepted(listener, present=True)


def test_a_silent_target_is_pinged_and_then_left(node, listener, name):
    save(node, name, document(listener, [name], timeout="3s"))
    target = Accepted(listener, props=b"\x13\0\1")
    target.expect(PINGREQ)
    node.status(name, lambda status: "does not respond" in str(status["errors"]))
    Accepted(listener).close()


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


def test_a_control_character_from_the_target_is_dropped_and_stops_nothing(node, listener, speak, name):
    reader = speak(broker=node).subscribe(f"{name}/#")
    save(node, name, document(listener, incoming=[f"{name}/#"]))
    target = Accepted(listener, props=b"\x26" + string("holdfast-cluster") + string("\n"))
    target.answer(SUBSCRIBE, 2)
    for qos in range(3):
        target.publish(f"{name}/a\r\n", b"bad", qos).publish(name, b"bad", qos, props=b"\x03" + string("\n"))
    target.publish(name, b"good")
    assert reader.message().payload == b"good"
    node.status(name, lambda status: "mqtt.allow_control_characters" in str(status))
