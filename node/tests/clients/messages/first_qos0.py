"""QoS 0 that is published the moment after a CONNACK, a SUBACK or a `connected` event."""

import itertools
import json
import socket

import pytest
import raw as mqtt
from access_api import enter
from broker import Broker, call, until
from outages import settled, view, voters

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]

ROUNDS = 15
EVENTS = 'events.publish = ["connected", "disconnected"]\n'
LOG = "info,holdfast_node_hub::sessions::held_events=debug"
OVERDUE_EVENT = "published a connected event without the report"
NO_REPLICAS = "HOLDFAST_IGNORE_LOCAL_REPLICAS"
# Enough to lie in every partition.
TOPICS = [f"plant/{number}" for number in range(24)]


@pytest.fixture(scope="module", params=["one node", "three nodes", "without replicas"])
def nodes(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("nodes")
    if request.param == "one node":
        broker = Broker(directory, config=f"workers = 2\n{EVENTS}")
        broker.environment["HOLDFAST_LOG"] = LOG
        broker.start()
        yield [broker]
        broker.stop()
        return
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOLDFAST_LOG", LOG)
        if request.param == "without replicas":
            patch.setenv(NO_REPLICAS, "1")
        with settled(directory, config=EVENTS) as numbered:
            yield list(numbered.values())


def eager(client):
    """Its publishes leave at once, and not with the delayed ACK of earlier ones."""
    client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return client


def leave(client):
    client.send(mqtt.packet(0xE0, b"")).end()
    client.close()


def pairs(nodes, rounds=ROUNDS):
    """A node for the subscriber and one for the publisher, for each round."""
    return itertools.islice(itertools.cycle(itertools.product(nodes, repeat=2)), rounds)


def publishes(topics, payload, qos=0):
    return b"".join(mqtt.publish(topic, payload, qos, number, version=5) for number, topic in enumerate(topics, 1))


def send_to_all(publisher, payload, qos=0, topics=TOPICS):
    publisher.send(publishes(topics, payload, qos))
    for _ in topics if qos else ():
        publisher.expect(mqtt.PUBACK)


def expect_all(subscriber, payload, topics=TOPICS):
    messages = [subscriber.message() for _ in topics]
    assert sorted((message.topic, message.payload) for message in messages) == sorted((topic, payload) for topic in topics)
    for message in messages:
        if message.qos:
            subscriber.acknowledge(mqtt.PUBACK, message.packet_id)


@pytest.mark.parametrize("share", ["", "$share/crew/"])
def test_a_resumed_session_gets_what_is_published_after_its_connack(nodes, name, share):
    topics = [f"{name}/{topic}" for topic in TOPICS]
    publishers = {node: eager(enter(node, f"{name}-{node.port}")) for node in nodes}
    leave(enter(nodes[0], name, durable=True).subscribe(f"{share}{name}/#", 1))
    for number, (home, other) in enumerate(pairs(nodes)):
        device = enter(home, name, durable=True)
        send_to_all(publishers[other], b"%d" % number, topics=topics)
        expect_all(device, b"%d" % number, topics)
        leave(device)


def test_the_first_member_of_a_shared_subscription_gets_what_is_published_after_its_suback(nodes, name):
    publishers = {node: eager(enter(node, f"{name}-{node.port}")) for node in nodes}
    # The publishes race with the filter of the dispatcher, so they are encoded beforehand, and there are many rounds.
    for number, (home, other) in enumerate(pairs(nodes, 10 * len(nodes) ** 2)):
        topics = [f"{name}/{number}/{topic}" for topic in TOPICS]
        burst = publishes(topics, b"first")
        member = enter(home, f"{name}-member-{number}").subscribe(f"$share/crew/{name}/{number}/#")
        publishers[other].send(burst)
        expect_all(member, b"first", topics)
        leave(member)


@pytest.mark.parametrize("share", ["", "$share/crew/"])
def test_a_command_that_answers_the_connected_event_arrives(nodes, name, share):
    """Every other connection takes the session over, so that its CONNACK comes long after the commit of its CONNECT."""
    topics = [f"{name}/{topic}" for topic in TOPICS]
    device = enter(nodes[0], name, durable=True).subscribe(f"{share}{name}/#", 1)
    backend = eager(enter(nodes[-1], f"{name}-backend")).subscribe(f"$events/client/{name}")
    seen = []
    for number, (home, _) in enumerate(pairs(nodes)):
        if number % 2:
            leave(device)
        will = mqtt.Will(f"gone/{name}", qos=1)
        former, device = device, mqtt.Raw(home, 5).send(mqtt.connect(name, 5, False, 0, mqtt.HOUR, will))
        while not (event := json.loads(backend.message().payload)).get("session_present"):
            seen.append(event["event"])
        send_to_all(backend, b"%d" % number, topics=topics)
        seen.append(event["event"])
        device.expect(mqtt.CONNACK)
        expect_all(device, b"%d" % number, topics)
        former.close()
    assert seen[-2 * ROUNDS:] == ["disconnected", "connected"] * ROUNDS
    assert not [line for node in nodes for line in node.lines if OVERDUE_EVENT in line and name in line]


def partitions_of_topics(node):
    """Stores a message in each topic to learn its partition."""
    send_to_all(enter(node, "probe"), b"probe", qos=1)
    found = until(lambda: call(node, "GET", "messages?filter=plant/%23")[1]["items"], lambda items: len(items) == len(TOPICS))
    return {message["topic"]: message["partition"] for message in found}


def receive_all(client, wanted):
    """Receives and acknowledges messages until all wanted topics and payloads have come. Returns the others."""
    missing, others = set(wanted), set()
    while missing:
        message = client.message()
        found = (message.topic, message.payload)
        (missing.remove if found in missing else others.add)(found)
        if message.qos:
            client.acknowledge(mqtt.PUBACK, message.packet_id)
    return others


def fatal_pair(seen):
    """The leader of all sessions, and a node with which it is the majority and the leader of a partition."""
    [sessions] = seen["session_groups"]
    candidates = ({sessions["leader"], node["id"]} for node in seen["nodes"] if node["id"] not in voters(sessions))
    return next(pair for pair in candidates
                if any(group["leader"] in pair and pair <= voters(group) for group in seen["partitions"]))


def resume(node, client_id):
    """`a_connack_is_held_for_less_than_a_second` checks on virtual time how long this may take."""
    client = enter(node, client_id, durable=True)
    client.socket.settimeout(60)
    return client


def test_partitions_without_a_leader_hold_up_neither_a_connack_nor_the_others(tmp_path, monkeypatch):
    monkeypatch.setenv(NO_REPLICAS, "1")
    with settled(tmp_path, 5, session_groups=1) as nodes:
        seen = view(nodes[1])
        doomed = fatal_pair(seen)
        stopped = {group["id"] for group in seen["partitions"] if doomed <= voters(group)}
        first, second, third = (node for number, node in nodes.items() if number not in doomed)
        partitions = partitions_of_topics(first)
        served = [topic for topic in TOPICS if partitions[topic] not in stopped]
        rest = [topic for topic in TOPICS if topic not in served]
        assert served and rest

        member = enter(first, "member").subscribe("$share/crew/plant/#", 1)
        leave(enter(second, "device", durable=True).subscribe("plant/#", 1))
        leave(enter(second, "worker", durable=True).subscribe("$share/night/plant/#", 1))
        leave(enter(second, "relay", durable=True).subscribe("plant/#", 0))
        forgetful = enter(second, "forgetful", durable=True).subscribe("plant/#", 1)
        publisher = enter(third, "publisher")
        send_to_all(publisher, b"before", qos=1)
        expect_all(member, b"before")
        unacknowledged = [forgetful.message() for _ in TOPICS]
        leave(forgetful)
        for number in doomed:
            nodes[number].kill()
        until(lambda: [node["state"] for node in view(first)["nodes"]].count("dead") == 2)

        # The shared subscription has a new dispatcher.
        send_to_all(publisher, b"stored", qos=1, topics=served)
        receive_all(member, itertools.product(served, [b"stored"]))

        device, worker, forgetful = (resume(second, client_id) for client_id in ("device", "worker", "forgetful"))
        relay = resume(second, "relay")
        send_to_all(enter(third, "commander"), b"live", topics=served)
        receive_all(member, itertools.product(served, [b"live"]))
        assert not receive_all(relay, itertools.product(served, [b"live"]))
        owed = set(itertools.product(served, [b"before", b"stored", b"live"]))
        assert not receive_all(device, owed)
        # A dispatcher also reads from a replica that has lost its majority.
        read_early = receive_all(worker, owed)
        # Resends keep their order, so they stop at the first one without a leader. QoS 0 does not wait for that.
        received = []
        while [message.payload for message in received].count(b"live") < len(served):
            received.append(forgetful.message())

        for number in doomed:
            nodes[number].start()
        owed = set(itertools.product(rest, [b"before"]))
        assert not receive_all(device, owed)
        receive_all(worker, owed - read_early)
        resent = [message for message in received if message.qos]
        resent += [forgetful.message() for _ in range(len(TOPICS) - len(resent))]
        assert resent == [message._replace(dup=True) for message in unacknowledged]
        send_to_all(publisher, b"after", qos=1, topics=rest)
        receive_all(member, itertools.product(rest, [b"after"]))
        # The subscription at QoS 0 is still connected, and has skipped the backlog of these partitions too.
        assert not receive_all(relay, itertools.product(rest, [b"after"]))
