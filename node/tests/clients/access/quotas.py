"""No user takes the memory of the nodes: quotas of roles over three nodes, and a node near its limit."""

import re

import pytest
import raw as mqtt
from access_api import add_user, attempt, enter, findings, granted, metric, store
from broker import call, until
from integration_api import running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
EXCEEDED = 0x97


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("quotas")) as nodes:
        yield nodes


def test_a_user_has_so_many_sessions_on_all_nodes_together(nodes):
    ann, bob = (add_user(nodes[1], user, quotas={"sessions": 3}) for user in ("ann", "bob"))
    assert [attempt(nodes[1 + at % 3], f"ann-{at}", ann, durable=True)[1] for at in range(6)] == [0] * 3 + [EXCEEDED] * 3
    enter(nodes[2], "ann-0", ann, durable=True)
    enter(nodes[2], "bob-0", bob)
    enter(nodes[3], "ann-1", ann).close()
    until(lambda: attempt(nodes[1], "ann-9", ann, durable=True)[1] == 0)
    assert attempt(nodes[1], "ann-8", ann)[1] == EXCEEDED


def test_a_session_has_so_many_bytes_of_subscriptions_and_of_will(nodes):
    cay = add_user(nodes[1], "cay", quotas={"subscription_bytes": 2 * (3 + 512), "will_bytes": 10})
    assert attempt(nodes[2], "cay", cay, will=mqtt.Will("w", bytes(10)))[1] == EXCEEDED
    client = enter(nodes[2], "cay", cay, durable=True, will=mqtt.Will("w", bytes(9)))
    assert [granted(client, topic) for topic in ("a/" * 100, "a/1", "a/2", "b", "a/1")] == [EXCEEDED, 0, 0, EXCEEDED, 0]
    client = enter(nodes[3], "cay", cay, durable=True)
    assert granted(client, "b") == EXCEEDED
    client.send(mqtt.unsubscribe("a/1", version=5)).expect(mqtt.UNSUBACK)
    assert granted(client, "b") == 0


def test_a_user_has_so_many_retained_messages_and_bytes(nodes):
    dan = add_user(nodes[1], "dan", quotas={"retained_messages": 3, "retained_bytes": 100})
    other = enter(nodes[3], "other", add_user(nodes[1], "eva")).subscribe("will", 0)
    enter(nodes[1], "dan-0", dan, will=mqtt.Will("will", b"x", 1, True)).close()
    other.message()
    first = enter(nodes[1], "dan-1", dan)
    first.send(b"".join(mqtt.publish(f"r/{at}", b"x", 1, at, version=5, retain=True) for at in range(1, 9)))
    assert [first.expect(mqtt.PUBACK)[2:3] == bytes([EXCEEDED]) for _ in range(8)] == [False] * 2 + [True] * 6
    assert attempt(nodes[2], "dan-2", dan, will=mqtt.Will("will/2", b"x", 1, True))[1] == EXCEEDED
    second = enter(nodes[2], "dan-2", dan)
    steps = [("r/3", 1, EXCEEDED), ("r/1", 89, EXCEEDED), ("r/1", 88, 0), ("r/1", 0, 0), ("r/3", 1, 0), ("r/4", 1, EXCEEDED)]
    assert [(topic, size, store(second, topic, bytes(size), retain=True)) for topic, size, _ in steps] == steps
    assert store(second, "r/4") == 0 and store(other, "r/2", retain=True) == 0
    until(lambda: store(second, "r/4", retain=True) == 0)


def restart_with_memory_max(node, size):
    node.config = re.sub('memory_max = ".*"', f'memory_max = "{size}"', node.config)
    node.stop()
    node.start()


def test_near_the_memory_limit_of_one_node_all_refuse_new_state_and_go_on_serving(tmp_path):
    limits = 'memory_max = "160MiB"\nstorage.retained_index_bytes = "1GiB"'
    with running_cluster(tmp_path, lambda node: limits if node.directory.name == "node-0" else "") as nodes:
        small, large, _ = sorted(nodes.values(), key=lambda node: node.directory)
        enter(small, "known", durable=True).subscribe("t", 1).close()
        heavy = enter(large, "heavy", durable=True)
        assert {granted(heavy, f"{at}/" * 127 + "+") for at in range(10)} == {0}
        heavy.close()
        filler = enter(large, "filler")
        # Payloads lie on disk, so long topics fill the memory.
        bursts = (b"".join(mqtt.publish(f"r/{at}/{one:04000}", b"x", version=5, retain=True) for one in range(25))
                  for at in range(3_000))
        assert any(store(filler.send(burst), "r/0", retain=True) == EXCEEDED for burst in bursts)
        # Freed buffers may relieve the node at any time. It stays low only under a limit that the topics alone reach.
        restart_with_memory_max(small, "1GiB")
        until(lambda: store(filler, "r/0", retain=True) == 0)
        while metric(small, "holdfast_retained_index_bytes") < 0.8 * (64 << 20):
            assert store(filler.send(next(bursts)), "r/0", retain=True) == 0
        restart_with_memory_max(small, "64MiB")
        until(lambda: all("memory_low" in findings(node) for node in nodes.values()))
        until(lambda: store(filler, "r/0", retain=True) == EXCEEDED)
        assert findings(large)["memory_low"]["level"] == "bad" and metric(small, "holdfast_memory_low") == 1
        known, visitor = enter(large, "known", durable=True), enter(small, "visitor").subscribe("t", 1)
        assert [granted(client, topic) for client in (known, visitor) for topic in ("new", "a/" * 100)] == [0, EXCEEDED] * 2
        reader = enter(small, "").subscribe("r/0")
        assert reader.message().payload == b"x"
        filler.publish("r/0", b"live", 0, retain=True)
        assert reader.message().payload == b"live"
        assert call(large, "GET", "retained?filter=r/0")[1]["items"] == []
        assert [store(filler, "t"), store(filler, "r/0", b"", retain=True)] == [0, 0]
        assert known.message().topic == visitor.message().topic == "t"
        assert attempt(small, "new", durable=True)[1] == attempt(large, "new", will=mqtt.Will("w", bytes(65_000)))[1] == EXCEEDED
        assert call(large, "POST", "/api/v1/publish", {"topic": "r", "payload": "x", "retain": True})[0] == 507
        assert attempt(large, "heavy", durable=True)[1] == EXCEEDED and "near its memory limit" in "".join(small.lines)
        assert call(small, "GET", "/readyz")[0] == 200
