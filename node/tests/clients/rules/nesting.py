"""Each recursive parser and evaluator works at its limit, and refuses more.

Optimised frames are small, so the default stacks are made small too: a thread that relies on them overflows in every profile.
"""

import json
import os
import pathlib
import re
import subprocess

import pytest
from access_api import EVERYTHING, attempt, enter, granted, put, store
from broker import Broker, binary, call, until
from http_target import HttpTarget
from integration_api import LOOPBACK, TIME_LIMIT, Integration, publish_all

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
STACK_KIB = 32 << 10
SMALL_STACKS = {"RUST_MIN_STACK": str(256 << 10)}
DEEPEST_JSON = b'{"a":' * 127 + b"1" + b"}" * 127
DOTTED = ".".join("a" * 79)
# 6,400 levels, of which the library counts only 80 at a time.
DEEP_TOML = f"[{DOTTED}]\n{DOTTED} = " + f"{{{DOTTED} = " * 79 + "1" + "}" * 79


def pattern(depth):
    """Matches `aa`. Nested repetitions have the largest frames."""
    return "a" + "+?" * depth


def nested(opening, core, closing, depth):
    return opening * depth + core + closing * depth


def stacks_in_use(node):
    """KiB that the threads with large stacks have touched."""
    mappings = pathlib.Path(f"/proc/{node.process.pid}/smaps").read_text()
    found = re.findall(r"\nSize: +(\d+) kB.*?Rss: +(\d+) kB", mappings, re.DOTALL)
    return [int(used) for size, used in found if int(size) == STACK_KIB]


@pytest.fixture
def node(tmp_path):
    (tmp_path / "files").mkdir()
    limits = "mqtt.topic_levels_max = 65535\n"
    broker = Broker(tmp_path, config=f'{LOOPBACK}partitions = 1\nintegrations.dir = "{tmp_path}/files"\n{limits}')
    broker.environment = SMALL_STACKS
    broker.start()
    try:
        yield broker
        used = max(stacks_in_use(broker))
        print(f"the deepest stack of the node has {used} KiB")
        assert used < STACK_KIB / 4
    finally:
        assert broker.stop() == 0, broker.lines[-5:]


def command(*words):
    limited = ["sh", "-c", 'ulimit -S -s 1024 && exec "$@"', "sh", binary(), *map(str, words)]
    done = subprocess.run(limited, check=False, capture_output=True, text=True, env=os.environ | SMALL_STACKS)
    assert done.returncode >= 0, done.stderr
    return done.returncode, done.stdout + done.stderr


def deepest(node, path, document, start):
    """Stores the document of the greatest depth that the node takes. All from `start` down to it are refused."""
    for depth in range(start, 0, -1):
        status, answer = call(node, "PUT", path(depth) if callable(path) else path, document(depth))
        if status < 300:
            assert depth < start
            return depth
        assert status == 400, answer
    raise AssertionError(answer)


@pytest.mark.parametrize("expression", [
    lambda depth: nested("(", "qos == 1", ")", depth),
    lambda depth: nested("[", "qos", "]", depth) + " != 1",
    lambda depth: nested("{1:", "qos", "}", depth) + " != 1",
    lambda depth: nested("dyn(", "true", ")", depth),
], ids=["parentheses", "lists", "maps", "calls"])
def test_an_expression_has_24_levels_also_after_a_restart(node, expression):
    status, answer = call(node, "PUT", "access/topic_rules/deep", {"filter": "t", "require": expression(25)})
    assert status == 400 and "more than 24 levels" in answer["detail"]
    put(node, "topic_rules/deep", {"filter": "t", "require": expression(24)})
    Integration(node).put(kind="republish", topics=["t"], when=expression(24), publish={"topic": "out"})
    node.restart()
    reader = enter(node, "").subscribe("out")
    assert store(enter(node, ""), "t") == 0
    assert reader.message().payload == b"x"


def test_the_deepest_value_of_an_expression_is_built_compared_and_written(node):
    step = ".map(x," + nested("[", "x", "]", 22) + ")"
    value = "[payload]" + step * 22
    Integration(node).put(kind="republish", topics=["t"], when="payload == payload", publish={"topic": "out", "value": value})
    put(node, "topic_rules/deep", {"filter": "t", "require": "has(payload.a) && payload == payload"})
    reader, writer = enter(node, "").subscribe("out"), enter(node, "")
    assert store(writer, "t", DEEPEST_JSON) == 0
    depth = 1 + 22 * 22
    assert reader.message().payload == b"[" * depth + DEEPEST_JSON + b"]" * depth
    assert [store(writer, "t", payload) for payload in (b"[%b]" % DEEPEST_JSON, b"[" * 500_000)] == [0x99, 0x99]


def test_a_pattern_has_250_levels_wherever_it_stands(node):
    def rule(depth):
        return {"filter": "aa", "require": f"topic.matches('{pattern(depth)}')"}

    def role(depth):
        return {"first_match": [{"allow": ["connect", "publish", "subscribe", "receive"], "topic": pattern(depth),
                                 "compare": "pattern", "who": {"client_id_pattern": pattern(depth)}}]}

    assert deepest(node, "access/topic_rules/deep", rule, 251) == 250
    assert deepest(node, "access/roles/first", role, 251) > 245
    assert deepest(node, "access/roles/patterns", lambda depth: {
        "patterns": {"publish": [pattern(depth)], "subscribe": [pattern(depth)]}}, 251) > 245
    assert deepest(node, "access/certificates/deep", lambda depth: {"common_name": pattern(depth)}, 251) > 245
    assert deepest(node, lambda depth: "access/blocks/pattern/b" + "%2B%3F" * depth, lambda _: {}, 251) > 100
    logins = [(name, put(node, f"users/{name}", {"roles": [name]})["password"]) for name in ("first", "patterns")]
    node.restart()
    assert store(enter(node, "aa", logins[0]), "aa") in (0, 0x10)
    assert granted(enter(node, "other", logins[1]), "$share/crew/aa") == 0
    assert attempt(node, "bb", logins[1])[1] == 0x8A


def test_the_deepest_documents_that_the_api_takes_are_used(node):
    def role(depth):
        who = json.loads(nested('{"all":[', '{"user":"ann"}', "]}", depth))
        return {"first_match": [{"allow": ["connect", "publish"], "topic": "t", "who": who}]}

    with HttpTarget() as target:
        def integration(depth):
            template = json.loads(nested('{"a":', '"${topic}"', "}", depth))
            return {"kind": "http", "url": target.url, "topics": ["t"], "template": template}

        depth = deepest(node, "integrations/out", integration, 128)
        assert deepest(node, "access/roles/ann", role, 64) > 50
        login = "ann", put(node, "users/ann", {"roles": ["ann"]})["password"]
        node.restart()
        assert store(enter(node, "", login), "t") == 0
        until(lambda: target.requests, seconds=20)
        assert depth == 123 and target.requests[0].json() == json.loads(nested('{"a":', '"t"', "}", depth))
    for words in (["export"], ["export", "--json"], ["role", "show", "ann"], ["integration", "show", "out"]):
        code, text = command(*words, "--http", node.http)
        assert code == 0, (words, text)


def test_a_topic_and_a_filter_have_as_many_levels_as_their_bytes_allow(node):
    put(node, "roles/anonymous", {"rules": EVERYTHING})
    topic = "/".join("a" * 2_048)
    reader = enter(node, "").subscribe(topic.replace("a", "+"), 1)
    publish_all(node, [(topic, b"x")])
    assert reader.message().topic == topic
    reader.close()
    assert store(enter(node, ""), topic, retain=True) in (0, 0x10)
    assert enter(node, "").subscribe(topic[:-1] + "#").message().topic == topic


def test_files_that_are_too_deep_are_refused(node, tmp_path):
    files = {"deep.toml": DEEP_TOML, "arrays.toml": "a = " + "[" * 100_000, "deep.json": '{"a":' * 100_000}
    for name, text in files.items():
        path = tmp_path / name
        path.write_text(text)
        for words in (["apply", path, "--http", node.http], ["role", "set", "a", path, "--http", node.http]):
            code, output = command(*words)
            assert code != 0 and re.search("nested deeper|recurs", output), output
    code, output = command("check-config", "--config", tmp_path / "deep.toml")
    assert code != 0 and "nested deeper" in output, output
    (tmp_path / "files/deep.toml").write_text(DEEP_TOML)
    until(lambda: any("deep.toml is not used" in line and "nested deeper" in line for line in node.lines))


def test_a_rule_of_emqx_has_32_levels(node, tmp_path):
    def imported(depth):
        who = nested("{'and',[", f'{{username,{{re,"{nested("(", "a", ")", 100)}"}}}}', "]}", depth)
        (tmp_path / "acl.conf").write_text(f'{{allow,{who},all,["t"]}}.\n')
        return command("import", "emqx", "--acl", tmp_path / "acl.conf", "--no-match", "deny", "--dry-run", "--http", node.http)

    assert imported(14)[0] == 0
    assert all("nested deeper than 32" in imported(depth)[1] for depth in (15, 100_000))
