"""What subscribers get with default settings, where MQTT leaves a choice. On one node and on three."""

import contextlib

import pytest
from integration_api import running
from retained_order import take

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
