"""Payloads as devices write them, and the errors of conditions, on one node."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import raw as mqtt
from access_api import enter, findings, metric, put, store
from broker import binary, call, holdfast, until
from http_target import HttpTarget
from integration_api import TIME_LIMIT, Integration, publish_all, running
from tab import Tab, chromium

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
BOM = b"\xef\xbb\xbf"
NUMBERS = b'{"id":1795292668348461057,"v":14.649999618530273}'
REPUBLISH = {"kind": "republish", "topics": ["ids"], "publish": {"topic": "b"}}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("expressions"), "partitions = 2\nmqtt.packet_bytes_max = \"4MiB\"\n") as broker:
        yield broker


def republish(node, name, value=None, **settings):
    publish = {"topic": f"out-{name}"} | ({"value": value} if value else {})
    return Integration(node, name).put(kind="republish", topics=[name], publish=publish, **settings)


def letters(node, name):
    return call(node, "GET", f"integrations/{name}/dead_letters")[1]["items"]


@pytest.mark.parametrize(("value", "payload", "output"), [
    ("payload.data", b'{"data":%b}' % NUMBERS, NUMBERS),
    ("payload.c * 9 / 5 + 32", b'{"c":21}', b"69.8"),
    ("round(abs(payload.c), 1)", BOM + b'{"c":-21.46}\0', b"21.5"),
    ("payload.split(';')[1].trim()", b"a; b ", b"b"),
])
def test_a_value_is_computed_from_a_payload_as_it_is(node, name, value, payload, output):
    republish(node, name, value)
    client = enter(node, "").subscribe(f"out-{name}")
    publish_all(node, [(name, payload)])
    assert client.message().payload == output


def test_a_rule_compares_large_integers_exactly_and_says_where_json_is_broken(node, name):
    put(node, f"topic_rules/{name}", {"filter": name, "require": "payload.owner == 1795292668348461057"})
    client = enter(node, "")
    payloads = [b'{"owner":1795292668348461057}', BOM + b'{"owner":1795292668348461057}\0', b'{"owner":1795292668348461100}']
    assert [store(client, name, payload) for payload in payloads] == [0, 0, 0x99]
    detail = call(node, "POST", "publish", {"topic": name, "payload": '{"t":21.5,"h":nan}'})[1]["detail"]
    assert "the payload is not JSON" in detail and "column 16" in detail


def test_a_template_reads_json_behind_a_byte_order_mark(node, name):
    with HttpTarget() as target:
        out = Integration(node, name).to_http(target, topics=[name], when="payload.c > 30", template='{"t":"${payload.c}"}')
        publish_all(node, [(name, BOM + b'{"c":31}'), (name, b'{"c":32}\0'), (name, BOM + b'{"c":3}')])
        out.wait_counts(delivered=2, skipped=1)
        assert [request.json() for request in target.requests] == [{"t": 31}, {"t": 32}]


def test_an_expression_beyond_its_limits_makes_a_dead_letter_and_a_large_message_does_not(node, name):
    doubled = "[payload_text]" + ".map(a, a + a)" * 8
    out = republish(node, name, "payload.c", when=f"payload.c > 30 || size({doubled}[0]) > 0")
    items = b",".join([b'{"a":1}'] * 100_000)
    publish_all(node, [(name, b'{"items":[%b],"c":%d}' % (items, c)) for c in (31, 29)])
    out.wait_counts(delivered=1, dead_letter=1)
    assert "`when` fails" in letters(node, name)[0]["error"]


def test_errors_of_a_condition_are_counted_found_and_previewed(node, name):
    out = republish(node, name, when="payload.t > 10", when_error="skip")
    publish_all(node, [(name, b'{"t":"21.5"}')] * 50 + [(name, b'{"other":1}')])
    assert out.wait_counts(skipped=51)["when_errors"] == 50
    assert metric(node, f'holdfast_integration_when_errors_total{{integration="{name}"}}') == 50
    assert until(lambda: findings(node).get("integration_when_errors"))["subject"] == name
    preview = holdfast("integration", "preview", name, "--http", node.http)
    assert "error: " in preview and '{"t":"21.5"}' in preview
    with chromium() as browser:
        tab = Tab.of_operator(browser, node).open(f"integrations/{name}", "The condition keeps failing")
        tab.click("Preview")
        tab.sees("would be skipped")
        assert not tab.faults
    republish(node, name, when="double(payload.t) > 10")
    until(lambda: "integration_when_errors" not in findings(node))


@pytest.mark.parametrize("kind", ["republish", "http"])
@pytest.mark.parametrize("action", ["publish", "stop"])
def test_such_errors_make_dead_letters_by_default(node, name, kind, action):
    settings = {"when": "payload.t > 10", "dead_letter": action}
    with HttpTarget() as target:
        if kind == "republish":
            out = republish(node, name, **settings)
        else:
            out = Integration(node, name).to_http(target, topics=[name], **settings)
        publish_all(node, [(name, b'{"t":11}'), (name, b'{"t":"12"}'), (name, b'{"t":13}')])
        if action == "stop":
            status = out.wait(lambda status: status["state"] == "misconfigured" and status["messages"]["delivered"] == 1)
            assert "`when` fails" in status["reason"]
            held = out.wait(lambda status: status["oldest"] and f"offset {status['oldest']['offset']}:" in status["reason"])
            out.post("skip", **held["oldest"])
            out.wait_counts(delivered=2)
        else:
            out.wait_counts(delivered=2, dead_letter=1)
            assert [letter["topic"] for letter in letters(node, name)] == [name]
        out.call("DELETE")


def test_a_dead_letter_of_an_integration_is_retried_once_unless_asked(node, name):
    def command(*words):
        return holdfast("integration", *words, "--http", node.http)

    out = republish(node, name, when="payload.t > 10", when_error="dead_letter")
    publish_all(node, [(name, b'{"t":"12"}')])
    out.wait_counts(dead_letter=1)
    republish(node, name, when="double(payload.t) > 10")
    with ThreadPoolExecutor() as pool:
        answers = list(pool.map(lambda _: out.post("dead_letters/retry"), range(3)))
    assert sorted(answer["retried"] for answer in answers) == [0, 0, 1]
    assert command("retry", name).startswith("0 sent again; 1 retried before")
    [letter] = letters(node, name)
    assert all(letter[field] in command("dead-letters", name) for field in ("topic", "error", "retried"))
    assert command("retry", name, "--again").strip() == "1 sent again"
    assert command("retry", name, "--from", letter["position"], "--to", letter["position"]).strip() == "1 sent again"
    out.wait_counts(delivered=3)
    assert call(node, "GET", "integrations/nobody/dead_letters")[0] == 404


@pytest.mark.parametrize(("noun", "document", "warning"), [
    ("topic-rule", {"filter": "plant/*/command", "expiry": "1h"}, "the wildcards of MQTT"),
    ("topic-rule", {"filter": "plant//#", "expiry": "1h"}, "empty level"),
    ("topic-rule", {"filter": "plant/a ", "expiry": "1h"}, "white space"),
    ("topic-rule", {"filter": "ids", "require": r"payload_text.matches(r'^\d+$')"}, "[0-9]"),
    ("integration", REPUBLISH | {"when": r"user.matches(r'^[\w-]{1,32}$')"}, "0-9"),
])
def test_a_likely_mistake_is_saved_with_a_warning(node, name, tmp_path, noun, document, warning):
    (tmp_path / "file").write_text(json.dumps(document))
    command = [binary(), noun, "set", name, tmp_path / "file", "--http", node.http]
    result = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "is saved" in result.stdout and warning in result.stderr


@pytest.mark.parametrize(("props", "is_named"), [(b"", True), (b"\x17\0", False), (b"\x27\0\0\0\x30", False)])
def test_a_refusal_names_its_rule_unless_the_client_declines_or_has_no_room(node, speak, name, props, is_named):
    rules = [f"{name}-of-the-line-in-hall-{number}"[-40:] for number in (1, 2)]
    for number, rule in enumerate(rules):
        put(node, f"topic_rules/{rule}", {"filter": f"{name}/{number}", "require": "payload == 'hidden'"})
    client = speak(broker=node, props=props)
    messages = [(name, 1), (f"{name}/0", 1), (f"{name}/1", 2)]
    client.send(b"".join(mqtt.publish(topic, b"x", qos, at, version=5) for at, (topic, qos) in enumerate(messages, 1)))
    assert client.expect(mqtt.PUBACK, 1)[2:] == b""
    for kind, rule in zip((mqtt.PUBACK, mqtt.PUBREC), rules, strict=True):
        reason = mqtt.block(5, b"\x1f" + mqtt.string(f"refused by topic rule {rule}")) if is_named else b""
        assert client.expect(kind)[2:] == b"\x99" + reason
