"""Integrations through the admin API, and numbered messages for them."""

import collections
import contextlib
import itertools
import os

import pytest
import raw as mqtt
from broker import WAIT_SECONDS, Broker, call, started, until
from cluster import Cluster
from http_target import HttpTarget

FULL_SIZE = bool(os.environ.get("INTEGRATIONS_FULL_SIZE"))
TIME_LIMIT = pytest.mark.timeout(4 * WAIT_SECONDS)
LOOPBACK = 'integrations.targets_allowed = ["127.0.0.1"]\n'
QUICK_RETRY = {"delay": "10ms", "delay_max": "50ms"}
PUBACKS = b"".join(mqtt.acknowledge(mqtt.PUBACK, at) for at in range(1, 501))


def sized(small, full):
    return full if FULL_SIZE else small


class Integration:
    """One integration, as `node` shows it."""

    def __init__(self, node, name="out"):
        self.node, self.path = node, f"integrations/{name}"

    def call(self, method, path="", body=None):
        status, answer = call(self.node, method, self.path + path, body)
        assert 200 <= status < 300, (status, answer)
        return answer

    def put(self, **settings):
        self.call("PUT", body=settings)
        return self

    def to_http(self, target, **settings):
        return self.put(**{"kind": "http", "url": target.url, "topics": ["t/#"], "retry": QUICK_RETRY, **settings})

    def post(self, action, **body):
        return self.call("POST", f"/{action}", body)

    def status(self):
        return self.call("GET", "/status")

    def wait(self, condition):
        """Returns the first status for which `condition` holds."""
        return until(self.status, condition)

    def wait_state(self, state):
        return self.wait(lambda status: status["state"] == state)

    def wait_counts(self, **counts):
        return self.wait(lambda status: counts.items() <= status["messages"].items() and not status["lag"]["messages"])


def running(directory, config=""):
    """A node that may call 127.0.0.1. `config` has further settings, with dotted keys."""
    return started(Broker(directory, config=LOOPBACK + config))


@contextlib.contextmanager
def running_cluster(directory, config=lambda node: ""):
    """Three such nodes, by their numbers."""
    cluster = Cluster(directory)
    for one in cluster.nodes:
        one.config = LOOPBACK + "partitions = 4\nsession_groups = 2\n" + config(one)
    try:
        cluster.start()
        yield {call(one, "GET", "cluster")[1]["node_id"]: one for one in cluster.nodes}
    finally:
        cluster.stop()


@pytest.fixture
def node(tmp_path, holdfast_only):
    with running(tmp_path) as broker:
        yield broker


@pytest.fixture
def target():
    with HttpTarget() as server:
        yield server


def publish_all(node, messages, client_id=""):
    """Publishes topics and payloads at QoS 1, 500 at a time, and waits for the acknowledgements."""
    messages = iter(messages)
    with contextlib.closing(mqtt.Raw(node)) as client, client.socket.makefile("rb") as answers:
        client.socket.settimeout(WAIT_SECONDS)
        client.send(mqtt.connect(client_id)).expect(mqtt.CONNACK)
        while part := list(itertools.islice(messages, 500)):
            client.send(b"".join(mqtt.publish(*message, 1, at) for at, message in enumerate(part, 1)))
            assert answers.read(4 * len(part)) == PUBACKS[:4 * len(part)]


def publish(node, numbers, topics=8, size=0):
    """Publishes each number at QoS 1 to one of the topics t/0, t/1, ... and waits for the acknowledgements."""
    publish_all(node, ((f"t/{n % topics}", (b"%d" % n).ljust(size)) for n in numbers))


def numbers(source):
    """The numbers in a request, or all that a target has accepted."""
    return [int(message["payload"]) for message in source.messages()]


def assert_arrive(target, expected):
    """Exactly these numbers arrive. First deliveries keep the order of their topic, and a repeat has the same id."""
    def some_missing():
        nonlocal seen
        new = target.messages()[seen:]
        seen += len(new)
        missing.difference_update(int(message["payload"]) for message in new)
        return list(itertools.islice(missing, 20))

    expected = set(expected)
    missing, seen = set(expected), 0
    until(some_missing, lambda some: not some)
    ids, last = {}, collections.defaultdict(lambda: -1)
    for message in list(target.messages()):
        number, topic = int(message["payload"]), message["topic"]
        if number not in ids:
            assert number > last[topic], topic
            last[topic] = number
        assert ids.setdefault(number, message["id"]) == message["id"]
    assert set(ids) == expected and len(set(ids.values())) == len(ids)
