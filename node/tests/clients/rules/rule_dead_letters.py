"""The dead letters of a topic rule in the commands and the console. Their rules are tested on the testbed."""

import pytest
from access_api import put
from broker import call, holdfast, until
from integration_api import TIME_LIMIT
from tab import Tab, chromium

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
TYPO = "payload.cc < 100"
MEANT = "payload.c < 100"


def require(node, condition):
    put(node, "topic_rules/limit", {"filter": "t/#", "require": condition})


def letters(node):
    return call(node, "GET", "access/topic_rules/limit/dead_letters")[1]["items"]


def test_the_commands_list_and_retry_them(own, speak):
    def command(verb):
        return holdfast("topic-rule", verb, "limit", "--http", own.http).strip()

    require(own, TYPO)
    speak(4, broker=own).publish("t/a", b'{"c":1}').publish("t/a", b'{"c":500}')
    assert letters(own)[0]["position"] in command("dead-letters")
    require(own, MEANT)
    assert command("retry") == "1 sent again; 1 still refused"
    assert command("retry").startswith("0 sent again; 1 retried before")


def test_the_console_lists_retries_and_discards_them_and_saves_the_choice_to_drop(own, speak):
    require(own, TYPO)
    speak(4, broker=own).publish("t/<b>", b'{"c":1}', 1)
    with chromium() as browser:
        tab = Tab(browser, f"http://{own.http}/", user=None).open("rules?name=limit", "t/<b>")
        tab.click("Send again")
        tab.sees("The rules still refuse 1 message.")
        tab.click("Discard all")
        tab.click("Discard them")
        until(lambda: letters(own) == [])
        tab.field("Drop refused messages of MQTT 3.x and bridges, without dead letters").check()
        tab.click("Save", "Apply anyway")
        until(lambda: call(own, "GET", "access/topic_rules/limit")[1].get("dead_letter") == "drop")
        assert not tab.faults


def test_the_finding_of_refused_messages_leads_to_their_letters_in_the_console(own, speak):
    speak(4, "pump<b>", broker=own).publish("$SYS/<b>", b"x", 1)
    with chromium() as browser:
        tab = Tab(browser, f"http://{own.http}/", user=None).open("", "Sender pump<b> has 1 dead letter")
        tab.page.get_by_role("link", name="Sender pump<b> has 1 dead letter").click()
        tab.sees("Refused messages of pump<b>")
        tab.sees("$SYS/<b>")
        tab.click("Discard all")
        tab.click("Discard them")
        until(lambda: not any(one["code"] == "refused_dead_letters" for one in call(own, "GET", "health")[1]["findings"]))
        assert not tab.faults
