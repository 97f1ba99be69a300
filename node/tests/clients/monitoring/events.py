"""Lifecycle events, as subscribers of `$events/client/+` get them."""

import collections
import json
import os
import time

import pytest
from access_api import add_user, enter
from broker import Broker, holdfast, until
from cluster import Cluster
from raw import CONNACK, PUBACK, SUBACK, UNSUBACK, Will, packet, publish, string, subscribe, unsubscribe
from raw import connect as connect_packet

pytestmark = pytest.mark.usefixtures("holdfast_only")

MOVES = int(os.environ.get("EVENT_MOVES", 60))
KINDS = ["connected", "disconnected", "subscribed", "unsubscribed", "authentication_failed", "authorization_failed",
         "message_dropped"]


def settings(kinds):
    return f"[events]\npublish = {json.dumps(kinds)}\n"


def wait_for_level(node):
    """A new cluster raises its feature level when all nodes have started."""
    until(lambda: node.get("/api/v1/cluster")[2]["feature_level"] >= 3)


@pytest.fixture
def start(tmp_path):
    """Starts a node that writes these kinds."""
    broker = Broker(tmp_path)

    def make(kinds, before=""):
        broker.config = before + settings(kinds)
        broker.start()
        wait_for_level(broker)
        return broker

    yield make
    if broker.process:
        broker.stop()


def event(reader, **expected):
    """The next event, which has these fields."""
    message = reader.inbox.get(timeout=40)
    found = json.loads(message.payload)
    assert (message.qos, message.retain, message.properties.UserProperty) == (1, False, [("event", found["event"])])
    assert {key: found.get(key, "missing") for key in expected} == expected, found
    return found


def login(client_id, user, password):
    return packet(0x10, string("MQTT") + b"\5\xc2\0\0\0" + string(client_id) + string(user) + string(password))


def test_a_connection_is_reported_from_its_start_to_its_end(start, connect, speak):
    broker = start(KINDS)
    reader, everything = connect(broker=broker), connect(broker=broker)
    reader.subscribe("$events/client/a%2Fb%2B%23%25", 1)
    everything.subscribe("#", 1)
    client = speak(4, "a/b+#%", broker, clean=False, keep_alive=77)
    first = event(reader, event="connected", client_id="a/b+#%", user=None, address="%s:%d" % client.socket.getsockname(),
                  node=1, version=4, clean_start=False, session_present=False, keep_alive=77)
    client.subscribe("$SYS/none").subscribe("$share/g/x/#", 2)
    event(reader, event="subscribed", epoch=first["epoch"], filters=[{"filter": "$share/g/x/#", "qos": 2, "result": "success"}])
    for result in ["success", "not_subscribed"]:
        client.send(unsubscribe("$share/g/x/#")).expect(UNSUBACK)
        event(reader, event="unsubscribed", filters=[{"filter": "$share/g/x/#", "result": result}])
    client = speak(5, "a/b+#%", broker, clean=False)
    event(reader, event="disconnected", epoch=first["epoch"], reason="taken_over", taken_over=True)
    event(reader, event="connected", version=5, session_present=True)
    path = "/api/v1/clients/a%2Fb%2B%23%25"
    for reason, end in [("client", lambda: client.send(b"\xe0\0")), ("network", lambda: client.close()),
                        ("protocol", lambda: client.send(b"\0\0")), ("admin", lambda: broker.get(path, "DELETE")),
                        ("admin", lambda: broker.get(path + "?forget=true", "DELETE"))]:
        end()
        event(reader, event="disconnected", reason=reason, taken_over=False)
        client = speak(5, "a/b+#%", broker)
        event(reader, event="connected")
    everything.nothing_before("fence", everything.publish)


def test_only_wanted_kinds_are_written_and_a_crash_loses_no_disconnect(start, connect, speak):
    broker = start(["disconnected"])
    reader = connect("reader", broker, session=True)
    reader.subscribe("$events/client/pump", 1)
    reader.disconnect()
    speak(5, "pump", broker).subscribe("x")
    broker.restart()
    event(connect("reader", broker, session=True), event="disconnected", client_id="pump", reason="node_lost")


def test_a_client_cannot_forge_events_or_dead_letters(start, connect, speak):
    broker = start(["disconnected"])
    reader = connect(broker=broker)
    for topic in ["$dead_letter/x", "$integration/x", "$events/client/forger"]:
        reader.subscribe(topic, 1)
        assert speak(5, broker=broker).send(publish(topic, b"x", 1, 1, version=5)).expect(PUBACK)[2] == 0x87
        speak(4, broker=broker).publish(topic, b"x", 0).send(publish(topic, b"x", 2, 1, retain=True)).expect_closed()
    for _ in range(2):
        speak(4, "forger", broker, will=Will("$events/client/forger", b"x", 1)).close()
        event(reader, event="disconnected")


def test_refusals_are_reported_to_those_whose_rule_names_the_events(start, connect, raw, tmp_path):
    password = holdfast("passwd", tmp_path / "users", "ann").strip()
    (tmp_path / "acl").write_text("topic read $events/#\nuser ann\ntopic #\ntopic deny secret/#\n")
    broker = start(["connected", "authentication_failed", "authorization_failed"],
                   f'allow_anonymous = true\n[access]\npassword_file = "{tmp_path}/users"\nacl_file = "{tmp_path}/acl"\n')
    reader = connect(broker=broker)
    reader.subscribe("$events/client/pump", 1)
    assert raw(broker).send(login("pump", "ann", "guess")).end() == 0x87
    assert "guess" not in str(event(reader, event="authentication_failed", user="ann", epoch=None, reason="credentials"))
    assert raw(broker).send(connect_packet("pump", 5, will=Will("gone"))).expect(CONNACK)[1] == 0
    event(reader, event="authorization_failed", action="will", topic="gone")
    event(reader, event="connected")
    ann = raw(broker).send(login("pump", "ann", password))
    ann.expect(CONNACK)
    event(reader, event="connected", user="ann")
    for topic in ["$events/client/+", "secret/#"]:
        assert ann.send(subscribe(topic, version=5)).expect(SUBACK)[-1] == 0x87
    event(reader, event="authorization_failed", user="ann", action="subscribe", topic="secret/#")
    ann.send(publish("secret/a", b"", version=5))
    event(reader, event="authorization_failed", action="publish", topic="secret/a")


def test_dropped_messages_are_counted_for_their_client(start, connect, speak):
    broker = start(["message_dropped"])
    reader = connect(broker=broker)
    reader.subscribe("$events/client/+", 1)
    speak(5, "small", broker, props=b"\x27\0\0\0\x64").subscribe("large", 1)
    for qos in [0, 1] * 5:
        reader.publish("large", "x" * 200, qos)
    count = 0
    while count < 10:
        count += event(reader, event="message_dropped", client_id="small", reason="packet_too_large")["count"]
    assert count == 10


def test_requests_without_effect_above_the_limit_are_summed_up(start, connect, speak):
    broker = start(["unsubscribed"])
    reader = connect(broker=broker)
    reader.subscribe("$events/client/+", 1)
    began, client = time.monotonic(), speak(4, broker=broker)
    client.send(unsubscribe("x") * 3000)
    for _ in range(3000):
        client.expect(UNSUBACK)
    seconds, single, summed = int(time.monotonic() - began) + 2, 0, 0
    while single + summed < 3000:
        found = event(reader, event="unsubscribed")
        single, summed = single + (found["client_id"] is not None), summed + found.get("count", 0)
    assert single + summed == 3000 and 200 <= single <= 200 * seconds


def clients_of(reader, kind, count):
    """The client ids of the next events of a kind. A summary has none."""
    return {event(reader, event=kind)["client_id"] or pytest.fail("a summary") for _ in range(count)}


@pytest.mark.timeout(180)
@pytest.mark.parametrize("count", [1, 3])
def test_each_of_a_thousand_devices_has_its_own_events(tmp_path, connect, raw, count):
    cluster = Cluster(tmp_path, count)
    try:
        for node in cluster.nodes:
            node.config = settings(["subscribed", "unsubscribed", "message_dropped"])
        cluster.start()
        cluster.wait_for_preferred_leaders()
        reader = connect(broker=cluster.nodes[-1])
        reader.subscribe("$events/client/+", 1)
        small = b"\x27\0\0\0\x64"
        devices = {f"d{number}": raw(cluster.nodes[0]) for number in range(1000)}
        for client_id, device in devices.items():
            device.send(connect_packet(client_id, 5, keep_alive=0, props=small) + subscribe("fleet", 1, version=5))
        assert clients_of(reader, "subscribed", 1000) == set(devices)
        reader.publish("fleet", "x" * 200, 1)
        assert clients_of(reader, "message_dropped", 1000) == set(devices)
        for device in devices.values():
            device.send(unsubscribe("fleet", version=5))
        assert clients_of(reader, "unsubscribed", 1000) == set(devices)
    finally:
        cluster.stop()


def test_neither_strangers_nor_another_user_displace_the_refusal_of_a_user(start, raw):
    broker = start(["authentication_failed", "authorization_failed"])
    watcher = add_user(broker, "watcher", rules=[{"allow": "subscribe", "topic": "$events/#"}])
    reader = enter(broker, "reader", watcher).subscribe("$events/client/+")
    noisy, quiet = (enter(broker, client_id, watcher) for client_id in ("noisy", "quiet"))
    began = time.monotonic()
    strangers = [raw(broker).send(connect_packet(f"stranger-{number}", 5)) for number in range(300)]
    assert {stranger.expect(CONNACK)[1] for stranger in strangers} == {0x87}
    noisy.send(publish("secret", b"", version=5) * 3000).nothing()
    quiet.send(publish("secret", b"", version=5)).nothing()
    seconds = int(time.monotonic() - began) + 2
    counts = collections.Counter()
    while counts.total() < 3301:
        found = json.loads(reader.message().payload)
        counts[found["client_id"]] += found.get("count", 1)
    assert counts["quiet"] == 1 and 200 <= counts["noisy"] <= 200 * seconds


@pytest.mark.timeout(120 + MOVES)
def test_connected_and_disconnected_alternate_while_a_client_moves_and_its_node_dies(tmp_path, connect, speak):
    cluster = Cluster(tmp_path)
    try:
        for node in cluster.nodes:
            node.config = 'limits.connects.client_id = ["10000/s"]\n' + settings(["connected", "disconnected"])
        cluster.start()
        for node in cluster.nodes:
            wait_for_level(node)
        reader = connect(broker=cluster.nodes[MOVES % 3])
        reader.subscribe("$events/client/rover", 1)
        old = None
        for move in range(MOVES):
            # The end of the old connection races with the new one, or the new one takes over.
            if old and move % 2:
                old.close()
            new = speak(5, "rover", cluster.nodes[move % 3], clean=move % 5 == 0)
            if old:
                old.close()
            old = new
        cluster.nodes[(MOVES - 1) % 3].kill()
        epoch = 0
        for _ in range(MOVES):
            connected = event(reader, event="connected")
            assert connected["epoch"] > epoch
            epoch = connected["epoch"]
            last = event(reader, event="disconnected", epoch=epoch, node=connected["node"])
        assert last["reason"] == "node_lost"
    finally:
        cluster.stop()
