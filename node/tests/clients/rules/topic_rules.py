"""Topic rules on three nodes: they are set on the first, and apply to the publishers of the second."""

import datetime
import json
import shlex
import subprocess
import time

import pytest
import raw as mqtt
from access_api import add_user, administer, metric, put, refusal, store
from access_warnings import warnings
from bridge_target import Mosquitto
from broker import binary, call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import TIME_LIMIT, Integration, running, running_cluster
from tab import Tab, chromium
from target_node import examples

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
REFUSED = 0x99
EXPIRY = 0x02
USER_PROPERTY = 0x26


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("rules")) as started:
        yield list(started.values())


@pytest.fixture
def rule(nodes, name):
    """Sets a rule for the topics of the test."""
    yield lambda suffix="", **fields: put(nodes[0], f"topic_rules/{name}{suffix}", {"filter": f"{name}/#", **fields})
    for row in call(nodes[0], "GET", "access/topic_rules")[1]["items"]:
        call(nodes[0], "DELETE", f"access/topic_rules/{row['name']}")


@pytest.fixture
def reader(nodes, speak, name):
    client = speak(client_id=f"{name}-reader", broker=nodes[2])
    client.subscribe(f"{name}/#")
    return client


@pytest.fixture
def writer(nodes, speak):
    return speak(client_id="writer", broker=nodes[1])


def forged(*names):
    return b"".join(bytes([USER_PROPERTY]) + mqtt.string(name) + mqtt.string("boss") for name in names)


def pairs(message):
    return [(value[0].decode(), value[1].decode()) for kind, value in message.properties if kind == USER_PROPERTY]


def test_the_shortest_expiry_applies_where_the_publisher_sets_none(nodes, rule, speak, writer, name):
    rule("-a", expiry="1h")
    rule("-b", expiry="1s", filter=f"{name}/short/#")
    absent = speak(client_id=name, broker=nodes[2], clean=False)
    absent.subscribe(f"{name}/#", 1)
    absent.send(mqtt.packet(0xE0, b"")).end()
    old = speak(4, broker=nodes[1])
    old.publish(f"{name}/short", b"stale", retain=True)
    old.publish(f"{name}/long", b"long", retain=True)
    writer.publish(f"{name}/short/own", b"own", props=bytes([EXPIRY]) + (7200).to_bytes(4, "big"))
    until(lambda: [row["topic"] for row in call(nodes[2], "GET", f"retained?filter={name}/%23")[1]["items"]] == [f"{name}/long"])
    back = speak(client_id=name, broker=nodes[2], clean=False)
    hours = {message.payload: round(dict(message.properties)[EXPIRY] / 3600) for message in (back.message(), back.message())}
    assert hours == {b"long": 1, b"own": 2}
    back.nothing()


def test_the_sender_cannot_be_forged_while_any_rule_adds_it(nodes, rule, speak, reader, name):
    rule(filter=f"{name}/named", add=["time", "user", "client_id", "client_id"])
    client = speak(client_id="pump", broker=nodes[1], login=("unverified", "x"))
    props = forged("holdfast-user", "kept", "Holdfast_Client_Id", "holdfast-time", "holdfast.user", "holdfast-user ")
    for qos in (2, 1, 0):
        client.publish(f"{name}/named", b"x", qos, props=props)
        *others, (key, date) = pairs(reader.message())
        assert (others, key) == ([("kept", "boss"), ("holdfast-client-id", "pump")], "holdfast-time")
        assert abs(datetime.datetime.fromisoformat(date).timestamp() - time.time()) < 30
    client.publish(f"{name}/other", props=props)
    assert pairs(reader.message()) == [("kept", "boss")]
    rule(expiry="1h")
    client.publish(f"{name}/other", props=forged("holdfast-user"))
    assert pairs(reader.message()) == [("holdfast-user", "boss")]


def test_a_message_that_fails_any_condition_is_refused_and_reported(nodes, rule, speak, reader, writer, name):
    rule("-any", require=r"topic.matches(r'^\w{1,16}$')")
    rule(require="payload.speed <= 100")
    payloads = [b'{"speed": 101}', b'{"speed": "secret"}', b"{}", b"", b"\xff", b"[" * 9000, b'{"speed": 1}' + b" " * 65536]
    assert store(writer, name, payloads[0]) == REFUSED
    # The list has only the last sample of a client's refusals.
    assert refusal(nodes[1], f"{name} refuses the message: `require` is false")["client_id"] == "writer"
    assert {store(writer, name, payload) for payload in payloads[1:]} == {REFUSED}
    assert writer.send(mqtt.publish(name, b"{}", 2, 1, version=5)).expect(mqtt.PUBREC)[2] == REFUSED
    writer.publish(name, b"{}", 0)
    old = speak(4, broker=nodes[1])
    old.publish(name, b"{}", 1)
    old.publish(name, b"{}", 2)
    status, problem = call(nodes[1], "POST", "publish", {"topic": name, "payload": '{"speed": "secret"}'})
    assert (status, problem["code"]) == (400, "topic_rule") and "secret" not in str(problem)
    writer.publish(name, b'{"speed": 100}', 2)
    assert reader.message().payload == b'{"speed": 100}'
    assert metric(nodes[1], f'holdfast_topic_rule_refused_total{{rule="{name}"}}') == len(payloads) + 5
    scope = call(nodes[0], "GET", f"clients/{name}-reader/trace?topic={name}")[1]["scope"]
    assert f"{name}-any" in scope and "A rule refused a message" in scope


def test_a_payload_that_subscribers_could_read_differently_is_refused(nodes, rule, writer, name):
    def cause(payload):
        return call(nodes[1], "POST", "publish", {"topic": name, "payload": payload})[1]["detail"]

    ambiguous = '{"speed": 500, "speed": 50}'
    rule(require="payload.speed <= 100")
    assert store(writer, name, ambiguous.encode()) == REFUSED
    assert "duplicate key" in cause(ambiguous) and "not JSON" in cause("fast")
    rule(require="size(payload_text) < 100")
    assert store(writer, name, ambiguous.encode()) == 0


def test_loops_have_a_budget(rule, writer, name):
    numbers = json.dumps(list(range(5000)))
    rule(require="payload.all(n, type(n) == double && n >= 0)")
    assert store(writer, name, numbers.encode()) == 0
    rule(require="payload.all(n, n in payload) || true")
    assert [store(writer, name, payload) for payload in (b"[1, 2]", numbers.encode())] == [0, REFUSED]


def test_a_burst_of_costly_messages_lets_other_clients_of_the_worker_pass(tmp_path, speak):
    with running(tmp_path, "workers = 1") as node:
        put(node, "topic_rules/costly", {"filter": "costly", "require": "size(payload.map(n, payload)) > 0"})
        burst, other = speak(client_id="burst", broker=node), speak(client_id="other", broker=node)
        other.subscribe("mark")
        costly = mqtt.publish("costly", b"[" + b"1," * 400 + b"1]", 0, version=5)
        # The burst takes seconds of CPU time. With a mark after each message, a read waits for one turn only.
        marks = [b"%d" % number for number in range(151)]
        burst.send(costly.join(mqtt.publish("mark", mark, 0, version=5) for mark in marks))
        assert other.message().payload == marks[0]
        other.publish("mark", b"between", 0)
        received = [other.message().payload for _ in marks]
        assert received.index(b"between") < received.index(marks[-1])
        assert [payload for payload in received if payload != b"between"] == marks[1:]


def test_a_deletion_passes_unless_the_rule_forbids_it(rule, writer, name):
    rule(require="false")
    assert store(writer, name, b"", retain=True) == 0
    rule(deny_delete=True)
    assert [store(writer, name, payload, retain=True) for payload in (b"x", b"")] == [0, REFUSED]


def test_a_new_rule_does_not_refuse_the_repeat_of_a_stored_message(rule, writer, name):
    def send(payload):
        return writer.send(mqtt.publish(name, payload, 2, 1, dup=True, version=5)).expect(mqtt.PUBREC)[2:]

    assert send(b"first") == b""
    rule(require="false")
    reason = mqtt.block(5, b"\x1f" + mqtt.string(f"refused by topic rule {name}"))
    assert (send(b"first"), send(b"other")) == (b"", bytes([REFUSED]) + reason)


def test_wills_follow_the_rules_of_the_time_when_they_are_due(nodes, rule, speak, reader, name):
    def device(client_id, payload):
        will = mqtt.Will(topic=name, payload=payload, qos=1, properties=forged("holdfast-user"))
        return speak(client_id=client_id, broker=nodes[1], will=will)

    # Each uses a whole budget, so the outbox has to pause and continue.
    costly = [device(f"costly-{number}", json.dumps([1] * 4000)) for number in range(6)]
    good = device("good", "[1]")
    rule(require="payload.all(n, n in payload)", add=["client_id"], expiry="1h")
    for client in costly:
        client.close()
    until(lambda: len(call(nodes[0], "GET", "access/refusals?contains=costly-")[1]["items"]) == len(costly))
    good.close()
    message = reader.message()
    assert pairs(message) == [("holdfast-client-id", "good")] and EXPIRY in dict(message.properties)


def test_a_bridge_makes_a_dead_letter_of_a_refused_message_and_continues(nodes, rule, speak, reader, name, tmp_path):
    def status():
        return call(nodes[0], "GET", f"integrations/{name}/status")[1]

    rule(require="payload == 'good'", add=["user", "client_id"])
    with Mosquitto(tmp_path / "remote") as remote:
        settings = {"kind": "mqtt", "server": f"mqtt://127.0.0.1:{remote.port}", "client_id": "site", "in": [{"filter": name}]}
        assert call(nodes[0], "PUT", f"integrations/{name}", settings)[0] < 300
        until(lambda: status().get("state") == "running")
        client = speak(broker=remote)
        for qos, payload in [(1, b"bad"), (2, b"bad"), (2, b"good")]:
            client.publish(name, payload, qos, props=forged("holdfast-user"))
        message = reader.message()
        found = dict(pairs(message))
        assert message.payload == b"good" and "holdfast-user" not in found
        assert found["holdfast-client-id"] == f"$integration/{name}"
        until(lambda: status()["messages"]["skipped"] == 2)
        letters = call(nodes[0], "GET", f"access/topic_rules/{name}/dead_letters")[1]["items"]
        assert [letter["topic"] for letter in letters] == [name] * 2

        assert call(nodes[0], "PUT", f"integrations/{name}", settings | {"out": [{"filter": "up/#"}]})[0] < 300
        assert call(nodes[0], "PUT", "kafka/views/uplink", {"topics": ["up/+"]})[0] < 300
        text = warnings(nodes[0], "topic-rule", "set", name, document={"filter": "+/a", "expiry": "1m"})
        assert [line.split(": ")[-1] for line in text.splitlines()] == [name, "uplink"]
        assert not warnings(nodes[0], "topic-rule", "set", name, document={"filter": "down/#", "expiry": "1m"})
        call(nodes[0], "DELETE", f"integrations/{name}")


def test_the_reply_of_an_http_integration_follows_the_rules(nodes, rule, reader, writer, name):
    rule(require="payload == 'good'", add=["user", "client_id"], expiry="1h")
    with HttpTarget() as target:
        target.script = lambda request: Answer(200, request.body)
        echo = Integration(nodes[0], name).to_http(target, format="raw", reply={"topic": name, "qos": 1})
        echo.wait_state("running")
        for payload in (b"bad", b"good"):
            writer.publish("t/echo", payload, 1)
        message = reader.message()
        assert (message.payload, pairs(message)) == (b"good", [("holdfast-client-id", f"$integration/{name}")])
        assert EXPIRY in dict(message.properties)
        echo.wait(lambda status: f"dropped a reply: the topic rule {name}" in str(status))
        echo.call("DELETE")


def test_a_mistake_is_named(nodes):
    for fields, word in [
        ({}, "also needs"),
        ({"filter": "a/#/b"}, "topic filter"),
        ({"filter": ""}, "topic filter"),
        ({"filter": "$share/g/a"}, "belongs to the broker"),
        ({"filter": "plant/${user}/#", "require": "false"}, "placeholders"),
        ({"filter": "plant/%c", "require": "false"}, "placeholders"),
        ({"filter": "plant/pump-%u/#", "require": "false"}, "placeholders"),
        ({"filter": "$delayed/#", "require": "false"}, "target of a delayed message"),
        ({"expiry": "0s"}, "expiry"),
        ({"expiry": "1500ms"}, "whole seconds"),
        ({"expire": "1s"}, "unknown field"),
        ({"add": ["name"]}, "client_id"),
        ({"require": "paylod > 1"}, "no variable"),
        ({"require": "payload_text.matches('a([ab]{20}){20}c')"}, "size()"),
        ({"require": "[topic + topic].all(a, a != '')"}, "a loop must"),
        ({"require": "levels.map(a, a + a).all(a, a != '')"}, "a loop must"),
    ]:
        status, problem = call(nodes[0], "PUT", "access/topic_rules/wrong", {"filter": "a", **fields})
        assert status == 400 and word in problem["detail"], fields
    problem = call(nodes[0], "PUT", "access/topic_rules/wrong", {"filter": "a", "expiry": 600})[1]
    assert problem["detail"] == "expiry: invalid type: integer `600`, expected a string"


def test_the_commands_of_the_manual(nodes, tmp_path):
    (tmp_path / "commands.toml").write_text(examples("rules.md", "toml")[0], encoding="utf-8-sig", newline="\r\n")
    expected = ["refused: the topic rule draft", "is saved", "holdfast-user=ann", "plant/+/command", "is removed"]
    for line, text in zip(examples("rules.md", "sh")[0].splitlines(), expected, strict=True):
        command = [binary(), *shlex.split(line)[1:], "--http", nodes[0].http]
        assert text in subprocess.check_output(command, cwd=tmp_path, text=True)
    assert "topic_rule: commands removed" in holdfast("audit", "--http", nodes[0].http)


def test_the_console_saves_and_tests_a_rule(nodes):
    with chromium() as browser:
        tab = Tab.of_operator(browser, nodes[0])
        tab.open("rules?new=1").fill({"Name": "form", "Topic filter": "<b>/#", "Expiry": "10m", "Condition": "payload < 5"})
        tab.field("Add the authenticated user (holdfast-user)").check()
        tab.fill({"Topic": "<b>", "Payload": "7"})
        tab.click("Test")
        tab.sees("This rule refuses")
        tab.click("Save")
        tab.sees("<b>/#")
        assert [call(node, "POST", "publish", {"topic": "<b>", "payload": "7"})[0] for node in nodes] == [400] * 3
        tab.row("form").get_by_role("link", name="3", exact=True).wait_for()
        for payload, text in [("7", "form refuses"), ("4", "holdfast-user: <i>ann")]:
            tab.fill({"Topic": "<b>", "Payload": payload, "User": "<i>ann"})
            tab.click("Test")
            tab.sees(text)
        tab.open("rules?name=form").click("Remove", "Remove it")
        tab.sees("no rules yet")
        assert not tab.faults


def test_after_a_restart_users_are_named_and_mqtt_3_is_closed_if_the_setting_says_so(tmp_path, speak):
    with running(tmp_path, 'access.refused_3x = "close"') as node:
        login = add_user(node, "bea")
        put(node, "topic_rules/all", {"filter": "#", "add": ["user"], "require": "payload != 'bad'"})
        node.restart()
        reader = speak(broker=node, login=login)
        reader.subscribe("#")
        old = speak(4, broker=node, login=login, will=mqtt.Will(topic="will", payload="gone"))
        old.publish("a", b"good")
        old.send(mqtt.publish("a", b"bad", 1, 1)).expect_closed()
        for payload in (b"good", b"gone"):
            message = reader.message()
            assert (message.payload, pairs(message)) == (payload, [("holdfast-user", "bea")])
        body = {"topic": "a", "user_properties": [{"name": "holdfast-user", "value": "bea"}]}
        assert call(node, "POST", "publish", body, administer(node)) == (204, None)
        assert pairs(reader.message()) == [("holdfast-user", "$api/key:operator")]
