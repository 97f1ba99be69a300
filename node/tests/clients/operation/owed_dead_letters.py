"""A dead letter is owed until it is retried, discarded or taken, and only its source stops when they use up their room."""

import signal

import pytest
import raw as mqtt
from access_api import enter, findings, put, refusal, store
from broker import all_items, call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import Integration, numbers, publish, publish_all, running, running_cluster
from reshaping import reshape

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
SHORT_HISTORY = 'retention.bytes = "1MiB"\n'


def letters(node, path="integrations/out/dead_letters"):
    """The topic of each listed letter, and whether it is owed."""
    return [(letter["topic"], letter["owed"]) for letter in all_items(node, f"{path}?limit=1000")]


def counted(node, code):
    return findings(node).get(code, {}).get("detail", "")


def publish_as_sensor(node, number):
    """An integration waits, and makes no letter, if the messages of several publishers fail in the same way."""
    publish_all(node, [(f"t/{number}", b"%d" % number)], "sensor")


def outlast_history(node):
    """Publishes until retention has deleted all that is history now."""
    def partitions():
        return call(node, "GET", "cluster")[1]["partitions"]

    ends = [partition["next_offset"] for partition in partitions()]
    publish_all(node, ((f"camera/{number}", bytes(1 << 16)) for number in range(60 * len(ends))))
    until(partitions, lambda found: all(one["first_offset"] >= end for one, end in zip(found, ends, strict=True)))


def test_dead_letters_outlast_the_history_and_restarts_until_they_are_retried_or_discarded(tmp_path):
    with running_cluster(tmp_path, lambda _: SHORT_HISTORY) as nodes, HttpTarget(lambda _: Answer(400, b"no")) as target:
        node = nodes[1]
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        out = Integration(node).to_http(target)
        holdfast("shared", "set", "crew", "--http", node.http)
        member = enter(node, "member", durable=True).subscribe("$share/crew/jobs", 1)
        publish_all(node, [("jobs", b"job")])
        member.send(mqtt.packet(mqtt.PUBACK << 4, member.message().packet_id.to_bytes(2, "big") + b"\x80"))
        for number in range(3):
            publish_as_sensor(node, number)
            until(lambda number=number: len(letters(node)) > number)
        outlast_history(node)
        for one in nodes.values():
            one.restart()
        outlast_history(node)
        for one in nodes.values():
            assert letters(one) == [("t/0", True), ("t/1", True), ("t/2", True)]
            assert letters(one, "shared_dead_letters/crew") == [("jobs", True)]
            assert "out has 3 dead letters" in counted(one, "dead_letters")
            assert "crew has 1 dead letter" in counted(one, "shared_dead_letters")

        first = out.call("GET", "/dead_letters?limit=1")
        assert out.call("GET", f"/dead_letters?limit=1&cursor={first['next_cursor']}")["items"][0]["topic"] == "t/1"
        position = first["items"][0]["position"]
        assert holdfast("integration", "discard", "out", "--to", position, "--http", nodes[2].http).strip() == "1 discarded"
        target.script = lambda _: 200
        assert out.post("dead_letters/retry") == {"retried": 2}
        until(lambda: sorted(numbers(target)) == [1, 2])
        assert out.post("dead_letters/retry") == {"retried": 0}
        assert holdfast("shared", "discard", "crew", "--http", node.http).strip() == "1 discarded"
        until(lambda: not {"dead_letters", "shared_dead_letters"} & set(findings(nodes[3])))
        outlast_history(node)
        until(lambda: call(node, "GET", "retention")[1]["owed_bytes"] == 0)


def test_a_letter_is_taken_only_by_a_durable_subscriber_or_an_integration_that_delivers_it(tmp_path):
    with running(tmp_path) as node, HttpTarget() as target, HttpTarget(lambda _: Answer(400, b"no")) as refusing:
        def fail(number):
            publish_as_sensor(node, number)
            until(lambda: len(letters(node)) > number)

        Integration(node).to_http(target, url=target.url + "/${payload.missing}")
        watcher = enter(node, "").subscribe("$dead_letter/out", 1)
        skipping = Integration(node, "skipping").to_http(target, topics=["$dead_letter/out"], when="qos == 0")
        failing = Integration(node, "failing").to_http(refusing, topics=["$dead_letter/out"])
        fail(0)
        watcher.acknowledge(mqtt.PUBACK, watcher.message().packet_id).nothing()
        skipping.wait_counts(skipped=1)
        failing.wait_counts(dead_letter=1)

        archive = enter(node, "archive", durable=True).subscribe("$dead_letter/out", 1)
        fail(1)
        archive.message()
        archive.close()
        assert letters(node) == [("t/0", True), ("t/1", True)]
        archive = enter(node, "archive", durable=True)
        archive.acknowledge(mqtt.PUBACK, archive.message().packet_id)
        until(lambda: letters(node) == [("t/0", True), ("t/1", False)])

        Integration(node, "copying").to_http(target, topics=["$dead_letter/out"])
        fail(2)
        until(lambda: letters(node) == [("t/0", True), ("t/1", False), ("t/2", False)])
        Integration(node).call("DELETE")
        until(lambda: "dead_letters" not in findings(node))
        assert holdfast("integration", "discard", "out", "--http", node.http).strip() == "3 discarded"
        assert call(node, "GET", "integrations/out/dead_letters")[0] == 404


def test_letters_are_listed_and_retried_after_a_reshape(tmp_path):
    with running_cluster(tmp_path, lambda _: "") as nodes, HttpTarget(lambda _: Answer(400, b"no")) as target:
        node = nodes[1]
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        out = Integration(node).to_http(target)
        publish_as_sensor(node, 0)
        # A reshape repeats a message whose end is not committed yet, which would become a second letter.
        out.wait_counts(dead_letter=1)
        reshape(list(nodes.values()), "--partitions", "20")
        publish_as_sensor(node, 1)
        for one in nodes.values():
            until(lambda one=one: letters(one), lambda found: found == [("t/0", True), ("t/1", True)])
        target.script = lambda _: 200
        assert out.post("dead_letters/retry") == {"retried": 2}
        until(lambda: sorted(numbers(target)) == [0, 1])


def test_beyond_their_room_only_the_source_of_the_letters_stops(tmp_path):
    with running(tmp_path, 'storage.bytes_max = "40MiB"\n') as node, HttpTarget() as target:
        broken = target.url + "/${payload.missing}"
        out = Integration(node).to_http(target, url=broken, window=2)
        other = Integration(node, "other").to_http(target, url=broken, topics=["other"])
        # Failures of several publishers would count as a wrong setting.
        sensor = enter(node, "sensor")

        def send(some):
            assert {store(sensor, f"t/{number % 8}", (b"%d" % number).ljust(1 << 16)) for number in some} == {0}

        # The room is for 64. Letters are counted periodically, so the rest comes only when that has happened.
        send(range(70))
        until(lambda: "It has stopped" in counted(node, "dead_letters"))
        send(range(70, 120))
        assert "used up their room" in out.wait_state("retrying")["reason"]
        publish_all(node, [("other", b"")])
        other.wait_counts(dead_letter=1)
        assert 63 <= out.status()["messages"]["dead_letter"] < 120

        out.to_http(target)
        until(lambda: out.post("dead_letters/retry") and set(numbers(target)) == set(range(120)))


def device_of_3x(node):
    device = mqtt.Raw(node).send(mqtt.connect("pump", clean=False))
    device.expect(mqtt.CONNACK)
    return device


def test_an_old_letter_of_a_rule_replaces_no_newer_retained_message(tmp_path):
    with running(tmp_path, "partitions = 2\n" + SHORT_HISTORY) as node:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        put(node, "topic_rules/valves", {"filter": "valve", "require": "false"})
        device = device_of_3x(node).publish("valve", b"old", retain=True)
        call(node, "DELETE", "access/topic_rules/valves")
        outlast_history(node)
        device.publish("valve", b"new", retain=True)
        assert holdfast("topic-rule", "retry", "valves", "--http", node.http).strip() == "1 sent again"
        assert enter(node, "").subscribe("valve").message().payload == b"new"


@pytest.mark.parametrize("qos", [1, 2])
def test_beyond_their_room_a_rule_acknowledges_no_refused_message_until_its_letters_are_discarded(tmp_path, qos):
    with running(tmp_path, 'storage.bytes_max = "40MiB"\n') as node:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        put(node, "topic_rules/pictures", {"filter": "camera", "require": "false"})
        device = device_of_3x(node)
        # The last one fills the 4 MiB.
        for _ in range(64):
            device.publish("camera", bytes(1 << 16), qos)
        until(lambda: "It has stopped" in counted(node, "dead_letters"))
        assert findings(node)["dead_letters"]["subject"] == "rule:pictures"
        for dup in (False, True):
            device.publish("other", b"", 1, packet_id=2).send(mqtt.publish("camera", b"waits", qos, 1, dup=dup)).expect_closed()
            device = device_of_3x(node)
        assert refusal(node, "used up their room")["client_id"] == "pump"

        assert holdfast("topic-rule", "discard", "pictures", "--http", node.http).strip() == "64 discarded"
        until(lambda: "dead_letters" not in findings(node))
        device.publish("camera", b"waits", qos, dup=True)
        assert letters(node, "access/topic_rules/pictures/dead_letters") == [("camera", True)]


def test_a_missing_file_does_not_give_up_the_dead_letters_of_its_integration(tmp_path):
    file = tmp_path / "in/out.toml"
    file.parent.mkdir()
    with HttpTarget(lambda _: 400) as target:
        file.write_text(f'kind = "http"\ntopics = ["t/#"]\nurl = "{target.url}"\n')
        with running(tmp_path, f'integrations.dir = "{file.parent}"\n') as node:
            until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
            publish(node, [0])
            Integration(node).wait_counts(dead_letter=1)
            until(lambda: counted(node, "dead_letters"))
            file.unlink()
            node.process.send_signal(signal.SIGHUP)
            Integration(node).wait_state("paused")
            assert letters(node) == [("t/0", True)]
