"""A stored message with a string for which libmosquitto closes its connection does mosquitto no harm."""

import subprocess

import pytest
from access_api import enter
from bridge_target import Mosquitto
from broker import call, until
from integration_api import running, running_cluster
from integration_bridge import document

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
SETTING = "mqtt.allow_control_characters"


def test_a_retained_one_is_deleted_without_harm_to_subscribers(tmp_path):
    def config(node):
        return f"{SETTING} = true\n" if node.directory.name == "node-0" else ""

    with running_cluster(tmp_path, config) as nodes:
        lenient, strict, other = nodes.values()
        for number in range(4):
            enter(lenient, "").publish(f"a/{number}\n", b"old", retain=True)
        assert enter(strict, "").subscribe("a/#").message().payload == b"old"
        live = [enter(other, "").subscribe(topic, 0x21) for topic in ("a/#", "$share/g/a/#")]
        enter(other, "absent", durable=True).subscribe("a/#", 0x21).send(b"\xe0\0").expect_closed()
        assert call(strict, "POST", "publish", {"topic": "a/3\n", "retain": True})[0] == 204
        publisher = enter(strict, "publisher", durable=True)
        for qos in range(3):
            publisher.publish(f"a/{qos}\n", b"", qos, retain=True)
        publisher.publish("a/end", b"end")
        assert [reader.message().topic for reader in live] == ["a/end"] * 2
        assert call(other, "GET", "retained")[1]["items"] == []
        command = f"mosquitto_sub -h {other.host} -p {other.port} -c -i absent -t a/# -q 1 -C 1 -W 10"
        assert subprocess.check_output(command.split()) == b"end\n"


def test_a_stored_one_that_mosquitto_rejects_becomes_a_readable_dead_letter_of_the_bridge(tmp_path, speak):
    with running(tmp_path, f"{SETTING} = true\n") as node, Mosquitto(tmp_path / "hub") as hub:
        remote, letters = speak(broker=hub).subscribe("a/#"), enter(node, "").subscribe("$dead_letter/hub")
        until(lambda: call(node, "PUT", "integrations/hub", document(hub, ["a/#"], attempts_max=2))[0] < 300)
        enter(node, "").publish("a/b\n", b"bad").publish("a/b", b"good")
        assert remote.message().payload == b"good"
        assert (0x26, (b"topic", b"a/b#0A#")) in letters.message().properties
