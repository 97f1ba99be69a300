"""Findings about single clients, and captures of their packets, in the console and the commands."""

import pytest
from access_api import findings
from broker import call, holdfast, until
from tab import Tab, chromium

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


@pytest.fixture
def tab(own):
    with chromium() as browser:
        tab = Tab.of_operator(browser, own)
        tab.expected.add(404)
        yield tab
        assert not tab.faults


def start(node, client_id):
    return call(node, "POST", f"clients/{client_id}/capture", {"seconds": 60})[0]


def test_the_console_and_the_metrics_show_takeovers_and_reconnects(own, speak, tab):
    gates = [speak(5, "gate-7", own) for _ in range(9)]
    for _ in range(12):
        speak(5, "looper", own).send(b"\xe0\0").end()
    found = until(lambda: findings(own), lambda now: "over 8 times" in str(now) and "connected 12 times" in str(now), 30)
    assert all(f":{gate.socket.getsockname()[1]}" in found["client_id_conflict"]["detail"] for gate in gates[-2:])
    until(lambda: 'holdfast_findings{code="client_id_conflict"} 1' in own.get("/metrics")[2])
    tab.open("")
    tab.page.get_by_role("link", name="gate-7 was taken over").last.click()
    tab.sees("duplicate id")
    tab.open("clients/looper").sees("looper connected 12 times")
    assert "never connected" not in tab.main.inner_text()


def test_the_commands_show_a_client_and_print_a_capture_without_control_characters(own, speak):
    speak(4, "sleeper", own, clean=False).subscribe("t", 1).send(b"\xe0\0").end()
    pump = speak(4, "pump", own)
    assert start(own, "pump") == 200
    pump.publish("t", b"\x1b[2J")
    text = holdfast("client", "capture", "pump", "--stop", "--http", own.http)
    assert len(text.splitlines()) == 2 and "[2J" in text and "\x1b" not in text
    assert holdfast("client", "capture", "pump", "--for", "1s", "--http", own.http) == ""
    assert "oldest_waiting_seconds" in holdfast("client", "show", "sleeper", "--http", own.http)


def test_the_console_captures_a_client_without_a_session(own, speak, name, tab):
    tab.open(f"clients/{name}").click("Capture for 5 min")
    tab.sees("Recording until")
    speak(5, name, own).publish("<b>topic", b"<img src=x>")
    tab.sees("<b>topic qos=1 payload_bytes=11 <img src=x>")
    tab.click("Stop capture")
    tab.sees("The capture has ended")
