"""Copies of QoS 0 messages and names of publishers: integrations get them, and nobody else notices them."""

import os

import pytest
from http_target import HttpTarget
from raw import Will, publish
from target_node import TargetNode

COPIES = int(os.environ.get("QOS0_COPIES", 2000))
pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120 + COPIES // 1000)]


@pytest.fixture
def node(tmp_path):
    with TargetNode(tmp_path) as one:
        yield one


def logged(node):
    return sum(partition["next_offset"] for partition in node.get("/api/v1/cluster")[2]["partitions"])


def test_qos_0_waits_in_the_log_for_a_target_that_is_down_unless_it_is_skipped(node, speak):
    with HttpTarget(lambda _: 503) as forwarded, HttpTarget(lambda _: 503) as skipped:
        node.save("all", kind="http", url=forwarded.url, topics=["t"], batch={"messages_max": 500})
        node.save("skip", kind="http", url=skipped.url, topics=["t"], qos0="skip")
        client = speak(4, "pump", node)
        for start in range(0, COPIES, 1000):
            client.send(b"".join(publish("t", b"%d" % number) for number in range(start, start + 1000))).publish("other")
        client.publish("t", b"end")
        node.restart()
        forwarded.script = skipped.script = lambda _: 200
        found = [(one["payload"], one["qos"], one["client_id"]) for one in forwarded.wait_messages(COPIES + 1)]
        assert found == [(str(number), 0, "pump") for number in range(COPIES)] + [("end", 1, "pump")]
        assert skipped.wait_messages(1)[0]["payload"] == "end"


def test_only_integrations_see_a_copy(node, connect):
    with HttpTarget() as target:
        node.save("t", kind="http", url=target.url)
        live = [connect(broker=node) for _ in range(2)]
        away = [connect(f"away-{number}", node, session=True) for number in range(2)]
        for client, topic in zip(live + away, ["t/#", "$share/live/t/#", "t/#", "$share/away/t/#"]):
            client.subscribe(topic, 1)
        for client in away:
            client.disconnect()
        sender = connect(broker=node)
        for payload, qos in [("first", 1), ("zero", 0), ("last", 1)]:
            sender.publish("t/a", payload, qos)
            assert [client.payload() for client in live] == [payload] * 2
        assert [one["payload"] for one in target.wait_messages(3)] == ["first", "zero", "last"]
        sender.subscribe("t/#", 1, UserProperty=("holdfast-from", "-1h"))
        for client in [sender] + [connect(f"away-{number}", node, session=True) for number in range(2)]:
            assert client.payloads(2) == ["first", "last"]
        items = node.get("/api/v1/messages?filter=t/a&from=-1h")[2]["items"]
        assert [item["offset"] for item in items] == [0, 2]
        assert [node.get(f"/api/v1/messages/{items[0]['partition']}/{offset}")[0] for offset in range(3)] == [200, 404, 200]


def test_nothing_is_written_for_topics_that_no_integration_reads(node, speak):
    with HttpTarget() as target:
        node.save("t", kind="http", url=target.url)
        node.save("skipped", kind="http", url=target.url, qos0="skip")
        client = speak(4, broker=node)
        for topic in ["other", "tt/a", "skipped/a", "t/a"]:
            client.publish(topic, qos=0).publish(topic)
        assert logged(node) == 5
        node.remove_all()
        client.publish("t/a", qos=0).publish("t/a")
        assert logged(node) == 6


def test_every_kind_of_message_names_its_publisher(node, speak):
    with HttpTarget() as target:
        node.save("t", kind="http", url=target.url, events=["disconnected"])
        client = speak(4, "pump", node, clean=False, will=Will("t/a", b"will", 1))
        client.send(publish("t/a", b"retained", retain=True) + publish("t/a", b"behind"))
        client.publish("t/a", b"once", 2).close()
        found = target.wait_messages(5)
        assert [one["payload"] for one in found if one["topic"] == "t/a"] == ["retained", "behind", "once", "will"]
        assert {one["client_id"] for one in found} == {"pump"}
