"""The commands that discard dead letters. The rules of owed letters are tests of the testbed."""


import pytest
import raw as mqtt
from access_api import enter, put
from broker import all_items, holdfast, until
from http_target import HttpTarget
from integration_api import Integration, publish, publish_all, running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


def test_the_letters_of_each_source_are_discarded_by_its_command(tmp_path):
    def discard(*words):
        return holdfast(words[0], "discard", *words[1:], "--http", node.http).strip()

    with running(tmp_path) as node, HttpTarget(lambda _: 400) as target:
        out = Integration(node).to_http(target)
        publish(node, range(2), topics=1)
        out.wait_counts(dead_letter=2)
        assert 'holdfast_integration_messages_total{integration="out",result="dead_letter"} 2' in node.get("/metrics")[2]
        first = out.call("GET", "/dead_letters")["items"][0]["position"]
        assert discard("integration", "out", "--to", first) == "1 discarded"

        holdfast("shared", "set", "crew", "--http", node.http)
        member = enter(node, "member", durable=True).subscribe("$share/crew/jobs", 1)
        put(node, "topic_rules/valves", {"filter": "valve", "require": "false"})
        publish_all(node, [("jobs", b"job"), ("valve", b"refused")])
        member.send(mqtt.packet(mqtt.PUBACK << 4, member.message().packet_id.to_bytes(2, "big") + b"\x80"))
        until(lambda: all_items(node, "shared_dead_letters/crew?limit=1"))
        assert discard("shared", "crew") == discard("topic-rule", "valves") == "1 discarded"
