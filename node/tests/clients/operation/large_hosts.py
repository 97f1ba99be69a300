"""A node on a host with many cores or huge pages, and in a container whose limit changes."""

import contextlib
import pathlib
import re

import raw as mqtt
from access_api import metric
from broker import Broker
from raw import CONNACK, PUBACK, Raw


@contextlib.contextmanager
def started(node):
    node.start()
    try:
        yield node
    finally:
        node.stop()


def enter(node, client_id):
    client = Raw(node).send(mqtt.connect(client_id))
    assert client.expect(CONNACK)[1] == 0
    return client


def turns_of_workers(node):
    """The batches of events that have woken a worker. Its timers do not count, so the speed of the machine does not either."""
    return metric(node, "holdfast_deliver_seconds_count")


def test_a_stored_message_wakes_only_the_workers_of_its_publisher_and_subscribers(tmp_path):
    workers, messages = 32, 128
    with started(Broker(tmp_path, config=f"workers = {workers}")) as node:
        # Connections go to the workers in turn, so each worker gets one.
        devices = [enter(node, f"device-{number}").subscribe(f"command/{number}", 1) for number in range(workers)]
        consumer = enter(node, "consumer").subscribe("data/#", 1)
        before = turns_of_workers(node)
        for number in range(messages):
            devices[number % workers].publish(f"data/{number}")
            message = consumer.message()
            assert message.topic == f"data/{number}"
            consumer.acknowledge(PUBACK, message.packet_id)
        assert messages <= turns_of_workers(node) - before < messages * workers / 4
        # The entries that woke nobody have not been lost or passed.
        for number, device in enumerate(devices):
            consumer.publish(f"command/{number}", b"on")
            assert device.message().payload == b"on"
            device.close()
        consumer.close()


def test_a_node_takes_no_transparent_huge_pages_whatever_the_host_offers(shared):
    status = pathlib.Path(f"/proc/{shared.process.pid}/status").read_text()
    assert re.findall(r"^THP_enabled:\s*(\d)", status, re.MULTILINE) == ["0"]
