"""A message that a topic rule refuses becomes a dead letter if its publisher cannot be told."""

import pytest
import raw as mqtt
from access_api import put, store
from broker import call, holdfast, until
from integration_api import TIME_LIMIT, running_cluster
from tab import Tab, chromium

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
TYPO = "payload.cc < 100"
MEANT = "payload.c < 100"
USER_PROPERTY = 0x26


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("letters")) as started:
        yield list(started.values())


@pytest.fixture
def rule(nodes, name):
    return lambda **fields: put(nodes[0], f"topic_rules/{name}", {"filter": f"{name}/#", **fields})


@pytest.fixture
def command(nodes, name):
    return lambda verb, *flags: holdfast("topic-rule", verb, name, *flags, "--http", nodes[2].http).strip()


def letters(node, name):
    return call(node, "GET", f"access/topic_rules/{name}/dead_letters")[1]["items"]


def test_readings_outlast_a_typo_and_a_retry_publishes_those_that_the_rule_then_accepts(nodes, rule, command, speak, name):
    reader = speak(broker=nodes[2]).subscribe(f"{name}/#")
    rule(require=TYPO)
    device = speak(4, "pump", nodes[1])
    device.publish(f"{name}/a", b'{"c":1}', 1).publish(f"{name}/a", b'{"c":2}', 2).publish(f"{name}/b", b'{"c":500}', 1)
    device.publish(f"{name}/a", b'{"c":3}', 0)
    assert store(speak(broker=nodes[1]), f"{name}/a", b'{"c":4}') == 0x99
    found = letters(nodes[0], name)
    assert [letter["topic"] for letter in found] == [f"{name}/a", f"{name}/a", f"{name}/b"]
    assert f"topic rule {name} refuses" in found[0]["error"] and found[0]["position"] in command("dead-letters")
    assert command("retry") == "0 sent again; 3 still refused by the topic rules"

    rule(require=f"{MEANT} && client_id == 'pump'", add=["client_id"])
    assert command("retry") == "2 sent again; 1 still refused by the topic rules"
    for payload in (b'{"c":1}', b'{"c":2}'):
        message = reader.message()
        assert (message.topic, message.payload) == (f"{name}/a", payload)
        assert [value for kind, value in message.properties if kind == USER_PROPERTY] == [(b"holdfast-client-id", b"pump")]
    call(nodes[0], "DELETE", f"access/topic_rules/{name}")
    assert command("retry").startswith("1 sent again; 2 retried before")
    assert reader.message().payload == b'{"c":500}'
    reader.nothing()


def test_a_qos_2_message_that_is_repeated_on_another_node_is_one_dead_letter(nodes, rule, speak, name):
    rule(require=TYPO)
    for node, dup in [(nodes[0], False), (nodes[1], True)]:
        device = speak(4, name, node, clean=False)
        device.send(mqtt.publish(f"{name}/a", b"{}", 2, 7, dup=dup)).expect(mqtt.PUBREC, 7)
    device.send(mqtt.acknowledge(mqtt.PUBREL, 7)).expect(mqtt.PUBCOMP, 7)
    assert len(letters(nodes[2], name)) == 1


def test_a_retry_replaces_no_newer_retained_message_and_keeps_a_delay(nodes, rule, command, speak, name):
    rule(require=TYPO)
    device = speak(4, broker=nodes[1])
    for topic, payload in [("stale", b'{"c":1}'), ("last", b'{"c":2}'), ("last", b'{"c":3}')]:
        device.publish(f"{name}/{topic}", payload, 1, retain=True)
    device.publish(f"$delayed/900/{name}/later", b'{"c":4}', 1)
    rule(require=MEANT)
    device.publish(f"{name}/stale", b'{"c":5}', 1, retain=True)
    assert command("retry") == "4 sent again"
    reader = speak(broker=nodes[0]).subscribe(f"{name}/#")
    retained = {message.topic: message.payload for message in (reader.message(), reader.message())}
    assert retained == {f"{name}/stale": b'{"c":5}', f"{name}/last": b'{"c":3}'}
    assert len(call(nodes[0], "GET", f"delayed?filter={name}/later")[1]["items"]) == 1
    reader.nothing()


def test_a_rule_can_drop_instead_and_an_unknown_name_is_an_error(nodes, rule, speak, name):
    rule(require=TYPO, dead_letter="drop")
    speak(4, broker=nodes[1]).publish(f"{name}/a", b"{}", 1).publish(f"{name}/a", b"{}", 2)
    assert letters(nodes[0], name) == []
    assert call(nodes[0], "POST", "access/topic_rules/unknown/dead_letters/retry", {})[0] == 404


def test_the_console_lists_retries_and_discards_them_and_saves_the_choice_to_drop(nodes, rule, speak, name):
    rule(require=TYPO)
    speak(4, broker=nodes[1]).publish(f"{name}/<b>", b'{"c":1}', 1)
    with chromium() as browser:
        tab = Tab(browser, f"http://{nodes[0].http}/", user=None).open(f"rules?name={name}", f"{name}/<b>")
        tab.click("Send again")
        tab.sees("The rules still refuse 1 message.")
        tab.click("Discard all")
        tab.click("Discard them")
        until(lambda: letters(nodes[0], name) == [])
        tab.field("Drop refused messages of MQTT 3.x and bridges, without dead letters").check()
        tab.click("Save", "Apply anyway")
        until(lambda: call(nodes[0], "GET", f"access/topic_rules/{name}")[1].get("dead_letter") == "drop")
        assert not tab.faults
