"""Status, lists, trace, harm and events agree on what waits for a receiver."""

import struct
import time

import pytest
import raw as mqtt
from access_api import enter, put, store
from broker import call, until
from changes import ROLES, device, harm, planned, ready, run, users
from integration_api import Integration, publish_all, running, running_cluster, target

__all__ = ["target"]
pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
SHARE = "$share/crew/jobs"


@pytest.fixture
def node(tmp_path):
    with running(tmp_path) as node:
        yield ready(node)


def leave(node, client, name):
    client.close()
    until(lambda: call(node, "GET", f"clients/{name}")[1]["state"] == "disconnected")


def events(node):
    return [one["detail"] for one in call(node, "GET", "cluster/events")[1]["items"] if one["kind"] == "backlog_given_up"]


@pytest.mark.parametrize("count", [50, 100])
def test_a_share_counts_the_messages_that_came_back_from_a_stuck_member(node, count):
    def listed():
        (share,) = call(node, "GET", "shared_subscriptions")[1]["items"]
        return share["waiting"], share["waiting_is_more"], share["unacknowledged"]

    member = enter(node, "stuck", durable=True).subscribe(SHARE, 1)
    publish_all(node, [("jobs", b"")] * count + [("other", b"")] * 30)
    held = min(count, 64)
    until(listed, lambda found: found == (count - held, False, held))
    leave(node, member, "stuck")
    until(listed, lambda found: found == (count, False, 0))
    forget = {"request": {"method": "DELETE", "path": "clients/stuck?forget=true"}}
    assert call(node, "POST", "harm", forget)[1]["messages"] == count
    assert harm(node, "shared", "reset", SHARE, "first") == []
    until(listed, lambda found: found == (count, False, 0))
    assert harm(node, "shared", "reset", SHARE, "now") == [f"gives up {count} waiting messages of {SHARE}"]
    until(listed, lambda found: found == (0, False, 0))


def retrying(node, target, topics):
    """An integration whose target is down, with 65 messages on t/a beside other traffic."""
    target.script = lambda request: 503
    out = Integration(node).to_http(target, topics=topics, order_by="none")
    out.wait_state("running")
    publish_all(node, [("t/a", b'{"number": %d}' % number) for number in range(65)] + [("other", b"")] * 1_200)
    out.wait(lambda status: status["state"] == "retrying" and status["lag"]["messages"] == 65)
    return out, {name: value for name, value in out.call("GET").items() if name in ("kind", "url", "topics", "retry", "order_by")}


def test_a_new_condition_counts_what_it_skips_of_the_messages_that_are_retried(node, target):
    out, settings = retrying(node, target, ["t/a"])
    assert harm(node, "integration", "set", "out", document=settings | {"when": "payload.number >= 0"}) == []
    narrow = settings | {"when": "payload.number >= 40"}
    done = run(node, "integration", "set", "out", document=narrow)
    assert (done.code, done.harm, events(node)) == (1, ["gives up 40 waiting messages of the integration out"], [])
    harm(node, "integration", "set", "out", "--yes", document=narrow)
    assert "gave up a backlog of 40 messages, because its `when` changed" in events(node)[0]
    target.script = lambda request: 200
    out.wait_counts(delivered=25, skipped=40)


def test_a_removed_filter_for_which_nothing_waits_gives_nothing_up(node, target):
    out, settings = retrying(node, target, ["t/a", "t/b"])
    assert harm(node, "integration", "set", "out", document=settings | {"topics": ["t/a"]}) == [
        "ends for the integration out the delivery of t/b"]
    target.script = lambda request: 200
    out.wait_counts(delivered=65)
    assert events(node) == []


def test_the_lag_of_an_integration_has_only_its_messages_and_those_of_qos_0_too(node, target):
    out = Integration(node).to_http(target)
    out.post("pause")
    out.wait_state("paused")
    publish_all(node, [("other", b"")] * 1_230)
    assert out.status()["lag"] == {"messages": 0, "messages_are_more": False, "bytes": 0, "seconds": 0}
    publish_all(node, [("t/a", b"")] * 28)
    enter(node, "sensor").send(mqtt.publish("t/b", b"", version=5) * 2)
    out.wait(lambda status: status["lag"]["messages"] == 30)
    assert call(node, "GET", "integrations")[1]["items"][0]["status"]["lag"]["messages"] == 30
    done = run(node, "integration", "remove", "out")
    assert (done.code, done.harm[-1]) == (1, "gives up 30 waiting messages of the integration out")


def test_the_dead_letters_of_a_removed_integration_are_named_and_their_retry_fails(node, target):
    target.script = lambda request: 200 if request.json()["topic"] == "t/good" else 400
    out = Integration(node).to_http(target)
    publish_all(node, [("t/bad", b"")] * 2 + [("t/good", b"")])
    out.wait_counts(dead_letter=2, delivered=1)
    assert harm(node, "integration", "discard", "out") == ["gives up 2 dead letters of out"]
    publish_all(node, [("t/bad", b"")] * 3 + [("t/good", b"")])
    out.wait_counts(dead_letter=5, delivered=2)
    assert call(node, "POST", "harm", {"request": {"method": "DELETE", "path": "integrations/out"}})[1]["dead_letters"] == 3
    done = run(node, "integration", "remove", "out")
    assert (done.code, done.harm[-1]) == (1, "gives up 3 dead letters of the integration out")
    harm(node, "integration", "remove", "out", "--yes")
    out.to_http(target)
    done = run(node, "integration", "retry", "out")
    assert done.code == 1 and "nothing was sent" in done.errors, done


def test_a_backlog_that_cleaning_has_kept_is_counted(tmp_path):
    with running(tmp_path, 'partitions = 1\nretention.bytes = "1MiB"\n') as node:
        leave(ready(node), enter(node, "away", durable=True).subscribe("orders", 1), "away")
        publish_all(node, [("orders", b"")] * 3 + [("other", bytes(16_000))] * 800)
        until(lambda: call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"] > 3)
        assert harm(node, "client", "disconnect", "away", "--forget")[-1] == "gives up 3 waiting messages of that session"


def test_a_backlog_that_needs_several_reads_is_counted_on_every_node(tmp_path, target):
    with running_cluster(tmp_path) as nodes:
        out = Integration(ready(nodes[1])).to_http(target)
        out.post("pause")
        out.wait_state("paused")
        publish_all(nodes[2], [(f"t/{number}", bytes(16_000)) for number in range(2_000)] + [("other", b"")] * 100)
        for node in nodes.values():
            lost = planned(node, {"integrations": {}, "roles": ROLES}, "--prune")[-1]
            assert lost == "gives up 2,000 waiting messages of the integration out"


def test_a_message_that_was_too_large_or_has_expired_is_not_called_acknowledged(node):
    def told(topic):
        last = call(node, "GET", f"clients/small/trace?topic={topic}")[1]["steps"][-1]
        (found,) = call(node, "GET", f"messages?filter={topic}")[1]["items"]
        (receiver,) = call(node, "GET", f"messages/{found['partition']}/{found['offset']}")[1]["receivers"]
        return last["passed"], receiver["state"]

    def connect():
        client = mqtt.Raw(node, 5)
        client.send(mqtt.connect("small", 5, False, 0, mqtt.HOUR + b"\x27" + struct.pack("!I", 128))).expect(mqtt.CONNACK)
        return client

    leave(node, connect().subscribe("t/#", 1), "small")
    publisher = enter(node, "publisher")
    assert store(publisher, "t/large", bytes(200)) == store(publisher, "t/good") == 0
    assert store(publisher, "t/old", props=b"\x02" + struct.pack("!I", 1)) == 0
    until(lambda: told("t/old") == (False, "expired"))
    # The interval of a message is counted in whole seconds.
    time.sleep(1)
    small = connect()
    small.acknowledge(mqtt.PUBACK, small.message().packet_id)
    until(lambda: told("t/good") == (True, "acknowledged"))
    leave(node, small, "small")
    until(lambda: call(node, "GET", "clients/small")[1]["backlog"] == 0)
    assert [told("t/large"), told("t/old")] == [(False, "dropped"), (False, "expired")]
    node.restart()
    assert [until(lambda topic=topic: told(topic)) for topic in ("t/large", "t/old")] == [(None, "unknown")] * 2


def test_a_message_that_was_forbidden_for_a_while_is_not_called_acknowledged(node):
    def told(topic):
        return call(node, "GET", f"clients/ann/trace?topic={topic}")[1]["steps"][-1]

    roles = ROLES | {"reader": ROLES["all"]}
    narrow = {"rules": [*ROLES["all"]["rules"], {"deny": "subscribe", "topic": "t/secret"}]}
    harm(node, "apply", "--yes", document={"roles": roles, "users": users("ann", roles=["reader"]) + users("bob")})
    ann = device(node, "ann", durable=True).subscribe("t/#", 1)
    bob = device(node, "bob")
    put(node, "roles/reader", narrow)
    assert store(bob, "t/secret") in (0, 0x10) and store(bob, "t/open") == 0
    message = ann.message()
    assert message.topic == "t/open"
    ann.acknowledge(mqtt.PUBACK, message.packet_id)
    until(lambda: told("t/open")["passed"])
    put(node, "roles/reader", ROLES["all"])
    step = until(lambda: told("t/secret"), lambda step: "has passed" in step["detail"] or step["passed"])
    assert step["passed"] is None and "may not have been allowed" in step["detail"]
