"""SIGTERM without `hand-over`."""

import concurrent.futures
import threading

import pytest
import raw as mqtt
from access_api import enter
from ordered_traffic import prompt
from outages import settled

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]

# Enough shared subscriptions to lie in the session groups of every leader.
TOPICS = [f"plant/{number}" for number in range(12)]
GAVE_UP = "the hand-over is not complete"


def publish_numbers(publisher, stop):
    """Returns how many it has published."""
    count = 0
    while not stop.wait(0.002):
        publisher.send(b"".join(mqtt.publish(topic, b"%d" % (count + at), version=5) for at, topic in enumerate(TOPICS)))
        count += len(TOPICS)
    publisher.send(b"".join(mqtt.publish(topic, b"end", version=5) for topic in TOPICS))
    return count


def receive_numbers(member):
    numbers, ends = [], 0
    while ends < len(TOPICS):
        payload = member.message().payload
        if payload == b"end":
            ends += 1
        else:
            numbers.append(int(payload))
    return numbers


@pytest.mark.parametrize("ignores_replicas", ["0", "1"])
def test_a_stop_loses_no_qos_0_of_shared_subscriptions_on_other_nodes(tmp_path, monkeypatch, ignores_replicas):
    monkeypatch.setenv("HOLDFAST_IGNORE_LOCAL_REPLICAS", ignores_replicas)
    with settled(tmp_path) as nodes, concurrent.futures.ThreadPoolExecutor() as pool:
        member = enter(nodes[2], "member")
        for topic in TOPICS:
            member.subscribe(f"$share/crew/{topic}")
        device = enter(nodes[3], "device")
        stop = threading.Event()
        published = pool.submit(publish_numbers, prompt(enter(nodes[1], "publisher")), stop)
        try:
            first = int(member.message().payload)
            received = pool.submit(receive_numbers, member)
            assert nodes[3].stop() == 0
        finally:
            stop.set()
        assert device.end() == 0x8B
        numbers = sorted([first, *received.result()])
        assert len(numbers) == published.result()
        assert numbers == list(range(len(numbers)))


def assert_prompt_stop(node):
    assert node.stop() == 0
    assert not [line for line in node.lines if GAVE_UP in line]


def test_a_single_node_waits_for_no_hand_over(own):
    assert_prompt_stop(own)


def test_nodes_that_stop_together_do_not_wait_for_each_other(tmp_path):
    with settled(tmp_path) as nodes, concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(assert_prompt_stop, nodes.values()))


def test_a_node_that_has_just_lost_its_majority_does_not_wait_for_the_dead(tmp_path):
    # A stop that waited for the end of the lease or of the grace time would not end within the limit of `Broker.stop`.
    with settled(tmp_path, config='shutdown.grace = "10m"\ncluster.lease = "10m"\n') as nodes:
        nodes[1].kill()
        nodes[2].kill()
        assert_prompt_stop(nodes[3])
