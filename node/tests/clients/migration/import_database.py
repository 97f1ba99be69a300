"""Sessions and messages that a real mosquitto has stored."""

import contextlib
import os

import pytest
import raw as mqtt
from access_api import attempt, enter, leave
from broker import Broker, call, started, until
from import_site import Site, SiteBroker, login, retained, run, succeeds
from joining import free_addresses

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
PROPERTIES = b"\x03" + mqtt.string("text/plain") + b"\x26" + mqtt.string("a") + mqtt.string("b")
REPLAY = b"\x26" + mqtt.string("holdfast-from") + mqtt.string("-1h")


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.users("users", "ann", "bob")
    site.configure("""listener <a>; password_file ~/users; persistence true; persistence_location ~/
        max_queued_messages 100000; queue_qos0_messages true; set_tcp_nodelay true""")
    return site


def durable(place, client_id, present=False, version=5):
    client = mqtt.Raw(place, version).send(mqtt.connect(client_id, version, False, props=mqtt.HOUR, login=login("ann")))
    assert client.expect(mqtt.CONNACK)[:2] == bytes([present, 0])
    return client


def bob(place):
    return enter(place, "", login("bob"))


def fetch(client, count):
    """Takes messages to the end of their exchanges. An expiry is rounded to hours."""
    found, open_ids = [], set()
    while len(found) < count or open_ids:
        kind, flags, body = client.receive()
        if kind == mqtt.PUBREL:
            open_ids.remove(packet_id := int.from_bytes(body[:2], "big"))
            client.acknowledge(mqtt.PUBCOMP, packet_id)
            continue
        one = mqtt.message(flags, body, client.version)
        found.append(one._replace(properties={key: round(value / 3600) if key == 2 else value for key, value in one.properties}))
        open_ids |= {one.packet_id} if one.qos == 2 else set()
        if one.qos:
            client.acknowledge(mqtt.PUBACK if one.qos == 1 else mqtt.PUBREC, one.packet_id)
    return found


def test_sessions_resume_with_their_queues_in_order(site):
    place = site.at("a")
    with site.mosquitto():
        leave(durable(place, "new").subscribe("q/#", 2 | 8, props=b"\x0b\x07"))
        leave(durable(place, "old", version=4).subscribe("q/+", 1))
        sender = bob(place).publish("end", b"x", retain=True)
        for number in range(12):
            sender.publish(f"q/{number}", b"%d" % number, 1 + number % 2, props=PROPERTIES + b"\x02\0\0\x1c\x20")
        sender.publish("q/kept", b"first", retain=True).publish("q/kept", b"last", retain=True, props=PROPERTIES)
        leave(durable(place, "late").subscribe("q/#", 1 | 0x20))

    def script():
        clients = [durable(place, "new", True), durable(place, "old", True, 4), durable(place, "late", True)]
        queues = [fetch(client, 14) for client in clients[:2]]
        bob(place).publish("q/0", b"live")
        return queues, [client.message().payload for client in clients], retained(bob(place), "q/#")

    queues, live, kept = site.compare(script)
    assert [one.payload for one in queues[0][10:]] == [b"10", b"11", b"first", b"last"]
    assert queues[0][0].properties == {2: 2, 3: b"text/plain", 0x0B: 7, 0x26: (b"a", b"b")}
    assert live == [b"live"] * 3 and kept["q/kept"][0] == b"last"
    assert "2 retained messages, 3 sessions and 28 queued messages" in site.report


def test_a_queue_keeps_its_copy_for_each_subscription_identifier(site):
    place = site.at("a")
    # The copies of the last messages lie behind the 4,096 that become flights.
    count = 2_050
    with site.mosquitto():
        leave(durable(place, "flows").subscribe("q/#", 1, props=b"\x0b\x01").subscribe("q/a", 1, props=b"\x0b\x02"))
        sender = bob(place)
        for number in range(count):
            sender.publish("q/a", b"%d" % number)
    succeeds(*site.command())
    with site.node():
        client = durable(place, "flows", True)
        found = [(int(one.payload), one.properties) for one in fetch(client, 2 * count)]
        for identifier in ({0x0B: 1}, {0x0B: 2}):
            assert [number for number, properties in found if properties == identifier] == list(range(count))
        bob(place).publish("q/end", b"end")
        assert client.message().payload == b"end"


def test_open_exchanges_of_qos_2_end_exactly_once(site):
    place = site.at("a")
    with site.mosquitto():
        receiver, sender = durable(place, "receiver").subscribe("t", 2), durable(place, "sender")
        sender.publish("t", b"received", 2).publish("t", b"sent", 2)
        first, second = receiver.message(), receiver.message()
        receiver.acknowledge(mqtt.PUBREC, first.packet_id).expect(mqtt.PUBREL)
        sender.send(mqtt.publish("t", b"held", 2, 9, version=5)).expect(mqtt.PUBREC)

    def script():
        receiver, sender = durable(place, "receiver", True), durable(place, "sender", True)
        receiver.expect(mqtt.PUBREL, first.packet_id)
        receiver.acknowledge(mqtt.PUBCOMP, first.packet_id)
        sender.send(mqtt.publish("t", b"held", 2, 9, dup=True, version=5)).expect(mqtt.PUBREC, 9)
        sender.acknowledge(mqtt.PUBREL, 9).expect(mqtt.PUBCOMP, 9)
        sender.publish("t", b"last", 2, 9)
        found = fetch(receiver, 3)
        return found[0].packet_id, [(one.payload, one.dup) for one in found]

    assert site.compare(script) == (second.packet_id, [(b"sent", True), (b"held", False), (b"last", False)])


def queue(site, count):
    """A session with so many messages, and then one of QoS 0."""
    with site.mosquitto():
        leave(durable(site.at("a"), "away", version=4).subscribe("q/#", 1))
        sender = bob(site.at("a"))
        # A round trip for each message would take minutes on a crowded machine. 20 is the Receive Maximum of mosquitto.
        for first in range(0, count, 20):
            numbers = range(first, min(first + 20, count))
            packets = (mqtt.publish(f"q/{one % 3}", b"%d" % one, 1, 1 + one % 20, version=sender.version) for one in numbers)
            sender.send(b"".join(packets))
            for _ in numbers:
                sender.expect(mqtt.PUBACK)
        sender.publish("q/0", b"%d" % count, 0).nothing()
    succeeds(*site.command())


def assert_whole(place, count):
    found = fetch(durable(place, "away", True, 4), count + 1)
    for topic in range(3):
        assert [int(one.payload) for one in found if one.topic == f"q/{topic}"] == list(range(topic, count + 1, 3))


def test_a_queue_longer_than_all_packet_identifiers_reaches_only_its_session(site, monkeypatch):
    queue(site, 66_000)
    monkeypatch.setenv("HOLDFAST_ACCESS_REPLAY_USERS", "bob")
    with site.node() as node:
        assert attempt(node, "away", login("bob"), durable=True)[1] == 0x87
        node.restart()
        assert_whole(node, 66_000)
        replay = bob(node).subscribe("q/#", 1, props=REPLAY)
        bob(node).publish("q/0", b"live")
        assert replay.message().payload == b"live"
        assert succeeds("messages", "q/#", "--http", node.http).count("q/") == 1


def test_an_integration_from_the_earliest_message_gets_none_of_a_queue(site, own):
    queue(site, 4_200)
    witness, node = enter(own, "").subscribe("q/0", 1), SiteBroker(site.folder)
    node.environment = {"HOLDFAST_INTEGRATIONS_TARGETS_ALLOWED": "127.0.0.1"}
    with started(node):
        bob(node).publish("q/0", b"live")
        bridge = {"kind": "mqtt", "server": f"mqtt://127.0.0.1:{own.port}", "client_id": "b", "out": [{"filter": "#"}]}
        until(lambda: call(node, "PUT", "integrations/all", bridge | {"start": "earliest"}), lambda answer: answer[0] < 300)
        assert witness.message().payload == b"live"


def test_the_node_grows_to_three_and_the_queue_outlives_it(site):
    queue(site, 4_200)
    addresses = free_addresses(3)
    seeds = ("--seeds", ",".join(addresses))
    # The further nodes need the settings that the import has written for the first one.
    config = f'access.password_file = "{site.folder}/users"\nmqtt.queue_qos0_subscriptions = true'
    nodes = [SiteBroker(site.folder, *seeds), *(Broker(site.folder / name, *seeds, config=config) for name in "23")]
    with contextlib.ExitStack() as stack:
        for node, address in zip(nodes, addresses, strict=True):
            node.cluster = address
            node.directory.mkdir(exist_ok=True)
            stack.enter_context(started(node))

        def all_vote(view):
            groups = [view["meta_group"], *view["partitions"], *view["session_groups"]]
            return all(sum(one["state"] != "learner" for one in group["replicas"]) == 3 for group in groups)

        until(lambda: call(nodes[0], "GET", "cluster")[1], all_vote, 90)
        nodes[0].stop()
        assert_whole(nodes[2], 4_200)


def test_an_import_is_repeated_until_its_node_has_run_and_a_bad_database_changes_nothing(site):
    queue(site, 3)
    database = site.folder / "mosquitto.db"
    whole = database.read_bytes()
    succeeds(*site.command())
    for size, cause in [(len(whole) - 3, "cut off"), (3 << 30, "damaged at byte"), (5 << 30, "larger than 4 GiB"), (0, "empty")]:
        os.truncate(database, size)
        code, text = run(*site.command("--allow-unsupported"))
        assert code == 1 and cause in text, text
        database.write_bytes(whole)
    with site.node() as node:
        assert_whole(node, 3)
    code, text = run(*site.command())
    assert code == 1 and "a node has run on it" in text


def test_a_session_without_a_user_does_not_get_that_of_the_one_before(site):
    site.configure("listener <a>; password_file ~/users; allow_anonymous true; persistence true; persistence_location ~/")

    def visit():
        for number, user in enumerate(["ann", None, None, None, "bob", "bob"]):
            client = mqtt.Raw(site.at("a"), 5).send(mqtt.connect(f"c{number}", 5, False, props=mqtt.HOUR, login=login(user)))
            yield client.expect(mqtt.CONNACK)[:2]
            leave(client)

    with site.mosquitto():
        assert set(visit()) == {b"\0\0"}
    assert "3 sessions have no verified user" in succeeds(*site.command())
    with site.node():
        assert set(visit()) == {b"\1\0"}


def test_a_forgotten_volume_is_reported(site):
    site.configure("listener <a>; persistence true; persistence_location ~/volume/")
    assert run(*site.command())[0] == 1 and not (site.folder / "node").exists()
    text = succeeds(*site.command("--allow-unsupported"))
    assert "no sessions and no retained messages are imported" in text and "--root" in text, text
