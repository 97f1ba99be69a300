"""The commands and the console for shared subscriptions. Their rules are tested in chaos/tests/testbed/messages."""

import json

import pytest
import raw as mqtt
from access_api import enter, findings, metric
from broker import call, holdfast, until
from integration_api import publish_all, running_cluster
from tab import Tab, chromium

from cluster import wait_for_preferred_leaders

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
SHARE = "$share/crew/jobs/#"


def shared(node, *words):
    return holdfast("shared", *words, "--http", node.http)


def refuse(client, job):
    client.send(mqtt.packet(0x40, job.packet_id.to_bytes(2) + b"\x99"))


def test_the_commands_set_a_policy_retry_a_dead_letter_and_reset_a_subscription(own):
    shared(own, "set", "crew", "--dispatchers", "3", "--strategy", "hash_topic", "--ack-timeout", "5m", "--attempts-max", "2")
    policy = {"dispatchers": 3, "strategy": "hash_topic", "ack_timeout": "5m", "attempts_max": 2}
    assert policy.items() <= call(own, "GET", "shared_policies/crew")[1].items()
    member = enter(own, "member").subscribe(SHARE, 1)
    assert "jobs/#" in shared(own, "list")
    publish_all(own, [("jobs/bad", b"bad")])
    refuse(member, member.message())
    until(lambda: "refused the message with 0x99" in shared(own, "dead-letters", "crew"))
    [letter] = json.loads(shared(own, "dead-letters", "crew", "--json"))["items"]
    assert letter["topic"] == "$dead_letter_shared/crew/jobs/bad"
    assert {"name": "reason", "value": "refused"} in letter["properties"]["user_properties"]
    assert shared(own, "retry", "crew").strip() == "1 sent again"
    member.acknowledge(mqtt.PUBACK, member.message().packet_id)
    assert shared(own, "retry", "crew").startswith("0 sent again; 1 retried before")
    shared(own, "reset", SHARE, "first")
    assert member.message().payload == b"bad"


def test_health_and_console_show_absent_members_and_dead_letters(tmp_path):
    with running_cluster(tmp_path) as nodes, chromium() as browser:
        wait_for_preferred_leaders(nodes.values())
        first, second, _ = nodes.values()
        member = enter(first, "member", durable=True).subscribe(SHARE, 1)
        tab = Tab.of_operator(browser, second).open("shared/policies?new=1", "Warn after")
        tab.page.get_by_label("Name", exact=True).fill("crew")
        tab.page.get_by_label("Warn after").fill("1s")
        tab.click("Save")
        until(lambda: "crew" in shared(first, "policies"))
        publish_all(first, [("jobs/<b>bad", b"<b>bad")])
        refuse(member, member.message())
        for leaving in (member, enter(second, "other", durable=True).subscribe(SHARE, 1)):
            leaving.send(b"\xe0\0").end()
        publish_all(first, [(f"jobs/{number}", b"job") for number in range(7)])
        absent = until(lambda: findings(second).get("shared_members_absent"))
        assert "(0 of 2 connected), and 7 unfinished messages" in absent["detail"]
        assert until(lambda: findings(second).get("shared_dead_letters"))["subject"] == "crew"
        until(lambda: metric(second, 'holdfast_findings{code="shared_members_absent"}') > 0)
        tab.open("shared", "0 of 2 connected").row("crew").click()
        tab.page.get_by_text("jobs/<b>bad").wait_for()
        tab.click("Send again")
        tab.page.get_by_text("1 message queued.").wait_for()
        assert not tab.faults
        member = enter(first, "member", durable=True)
        assert b"<b>bad" in [member.message().payload for _ in range(8)]
        assert "is removed" in shared(first, "unset", "crew")
