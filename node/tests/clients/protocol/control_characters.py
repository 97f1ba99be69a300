"""No new message has a string for which libmosquitto closes its connection. What is stored keeps working."""

import subprocess

import pytest
import raw as mqtt
from access_api import attempt, enter, put, refusal
from bridge_target import Mosquitto
from broker import call, until
from integration_api import running, running_cluster
from integration_bridge import document

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
SETTING = "mqtt.allow_control_characters"
DISALLOWED = "\x01\t\n\r\x1f\x7f\x80\x9f\ufdd0\ufdef\ufffe\uffff\U0001fffe\U0010ffff"
NEIGHBOURS = " ~\xa0\u2028\ufdcf\ufdf0\ufeff\ufffd\U00010000\U0010fffd"
VERSIONS = pytest.mark.parametrize(("version", "reason"), [(3, None), (4, None), (5, 0x81)])


def properties(text):
    """Each property of a message that holds a string."""
    text, other = mqtt.string(text), mqtt.string("a")
    return [b"\x03" + text, b"\x08" + text, b"\x26" + text + other, b"\x26" + other + text]


@VERSIONS
def test_a_topic_filter_or_will_with_a_disallowed_character_closes(speak, raw, name, version, reason):
    reader = speak().subscribe(f"{name}/#")
    for number, character in enumerate(DISALLOWED):
        topic = f"{name}/a{character}"
        for packet in [mqtt.publish(topic, b"x", number % 3, 1, version=version),
                       mqtt.subscribe(topic, version=version), mqtt.unsubscribe(topic, version=version)]:
            assert speak(version).send(packet).end() == reason, packet
        assert raw().send(mqtt.connect(name, version, will=mqtt.Will(topic))).end() == reason
    speak(version).publish(f"{name}/{NEIGHBOURS}", DISALLOWED.encode())
    assert reader.message().topic == f"{name}/{NEIGHBOURS}"


def test_a_property_with_a_line_feed_closes_and_the_operator_is_told(own):
    reader = enter(own, "").subscribe("t")
    for props in properties("a\n"):
        assert enter(own, "pump").send(mqtt.publish("t", b"x", version=5, props=props)).end() == 0x81
        assert attempt(own, "valve", will=mqtt.Will("t", properties=props))[1] == 0x81
    enter(own, "").publish("t", b"binary", props=b"\x09" + mqtt.string("\n"))
    assert reader.message().payload == b"binary"
    assert refusal(own, "of a message contains a control")["client_id"] == "pump"
    assert SETTING in str(refusal(own, "of its will"))


def test_the_alias_of_a_deletion_carries_no_message(speak, name):
    client = speak().publish(f"{name}\n", retain=True, props=b"\x23\0\1")
    assert client.send(mqtt.publish("", b"x", version=5, props=b"\x23\0\1")).end() == 0x81


def test_the_api_refuses_them(shared, speak, name):
    for fields in [{"topic": "a\n"}, {"content_type": "\x7f"}, {"response_topic": "\uffff"},
                   {"user_properties": [{"name": "a", "value": "\n"}]}]:
        status, problem = call(shared, "POST", "publish", {"topic": name, "payload": "x"} | fields)
        assert status == 400 and SETTING in problem["detail"]
    speak(client_id=name)
    status, problem = call(shared, "POST", f"clients/{name}/subscriptions", {"filter": "a\n", "qos": 1})
    assert status == 400 and SETTING in problem["detail"]


def test_a_user_name_brings_none_into_a_mount_point(own):
    put(own, "roles/tenant", {"rules": [{"allow": "both", "topic": "#"}], "mount_point": "t/${user}/"})
    password = put(own, "users/a%0A", {"roles": ["tenant"]})["password"]
    assert attempt(own, "a", ("a\n", password))[1] == 0x87
    refusal(own, SETTING)


def test_stored_messages_and_subscriptions_outlast_the_setting(tmp_path):
    with running(tmp_path, f"{SETTING} = true\n") as node:
        enter(node, "old", durable=True).subscribe("a\n/#", 1).send(b"\xe0\0").expect_closed()
        enter(node, "").publish("a\n/1", b"client", props=properties("\t")[0])
        assert call(node, "POST", "publish", {"topic": "a\n/1", "payload": "api"})[0] == 204
        node.config = ""
        node.restart()
        old = enter(node, "old", durable=True)
        assert [old.message().payload for _ in range(2)] == [b"client", b"api"]
        old.subscribe("a\n/#", 1)
        assert old.send(mqtt.unsubscribe("a\n/#", version=5)).expect(mqtt.UNSUBACK)[-1] == 0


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
