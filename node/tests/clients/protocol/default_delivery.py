"""What subscribers get with default settings, where MQTT leaves a choice. On one node and on three."""

import contextlib
import time

import pytest
import raw as mqtt
from broker import call, until
from integration_api import running
from retained_order import GOODBYE, take

from cluster import Cluster

pytestmark = [pytest.mark.timeout(240), pytest.mark.usefixtures("holdfast_only")]


@pytest.fixture(scope="module", params=[1, 3])
def nodes(request, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        folder = tmp_path_factory.mktemp("defaults")
        if request.param == 1:
            yield [stack.enter_context(running(folder, ""))]
            return
        cluster = Cluster(folder)
        for node in cluster.nodes:
            node.config = "partitions = 4\nsession_groups = 2\n"
        stack.callback(cluster.stop)
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes


def test_a_client_that_announces_topic_aliases_gets_whole_topics(nodes, speak, name):
    topic = f"{name}/{'long' * 20}"
    device = speak(broker=nodes[0], props=b"\x22\0\x05").subscribe(topic, 1)
    writer = speak(broker=nodes[-1])
    for qos in (1, 1, 0):
        writer.publish(topic, b"x", qos)
        message = take(device)
        assert (message.topic, message.properties) == (topic, [])


def test_a_message_with_an_expiry_of_0_is_kept(nodes, speak, name):
    never = b"\x02\0\0\0\0"
    speak(5, name, nodes[0], clean=False).subscribe(f"{name}/+", 1).send(GOODBYE).end()
    witness = speak(broker=nodes[0]).subscribe(f"{name}/+", 1)
    speak(broker=nodes[-1]).publish(f"{name}/command", b"on", retain=True, props=never)
    speak(broker=nodes[-1], will=mqtt.Will(f"{name}/will", b"off", 1, True, never)).close()
    message = {"topic": f"{name}/api", "payload": "on", "retain": True, "expiry_seconds": 0}
    assert call(nodes[-1], "POST", "publish", message)[0] == 204

    def expect_all(reader):
        found = sorted((one.topic, one.properties) for one in [take(reader) for _ in range(3)])
        assert found == [(f"{name}/{level}", []) for level in ("api", "command", "will")]

    expect_all(witness)
    time.sleep(1.1)  # the shortest interval is a second of real time
    expect_all(speak(5, name, nodes[-1], clean=False))
    expect_all(speak(broker=nodes[0]).subscribe(f"{name}/+", 1))


def leave(node, client, client_id):
    client.send(GOODBYE).end()
    until(lambda: call(node, "GET", f"clients/{client_id}")[1]["state"] == "disconnected")


def waiting(node, client_id):
    return call(node, "GET", f"clients/{client_id}/rates")[1]["waiting"]


def trace(node, client_id, topic):
    return call(node, "GET", f"clients/{client_id}/trace?topic={topic}")[1]["sentence"]


def test_a_relay_that_subscribes_at_qos_0_does_not_act_out_what_it_has_missed(nodes, speak, name):
    leave(nodes[0], speak(4, name, nodes[0], clean=False).subscribe(name, 0), name)
    switch = speak(broker=nodes[-1])
    for state in (b"on", b"off", b"on", b"off"):
        switch.publish(name, state, retain=True)
    assert call(nodes[0], "GET", f"clients/{name}")[1]["backlog"] == waiting(nodes[0], name) == 0
    assert "was not kept while the client was offline" in trace(nodes[0], name, name)

    relay = speak(4, name, nodes[-1], clean=False).subscribe(name, 0)
    state = take(relay)
    assert (state.payload, state.retain) == (b"off", True)
    assert "gets the topic with QoS 0" in trace(nodes[0], name, name)
    switch.publish(name, b"live")
    assert take(relay).payload == b"live"


@pytest.mark.parametrize("retain", [False, True])
def test_an_absent_subscriber_gets_neither_a_will_nor_a_birth_of_qos_0(nodes, speak, name, retain):
    status = f"{name}/status"
    leave(nodes[0], speak(5, name, nodes[0], clean=False).subscribe(status, 2), name)
    witness = speak(broker=nodes[-1]).subscribe(status, 2)
    speak(broker=nodes[-1], will=mqtt.Will(status, b"offline", 0, retain)).close()
    assert take(witness).payload == b"offline"
    assert "was not kept while the client was offline" in trace(nodes[0], name, status)
    assistant = speak(broker=nodes[-1]).publish(status, b"online", 0, retain=retain)
    assert take(witness).payload == b"online"
    assistant.publish(status, b"owed", 1)
    until(lambda: call(nodes[0], "GET", f"clients/{name}")[1]["backlog"] >= 2 + retain)
    assert until(lambda: waiting(nodes[0], name)) == 1
    assert "waits for" in trace(nodes[0], name, status)
    assert take(speak(5, name, nodes[-1], clean=False)).payload == b"owed"
