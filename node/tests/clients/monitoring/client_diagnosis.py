"""Findings about single clients, and captures of their packets, over three nodes."""

import base64
import json

import pytest
import raw as mqtt
from access_api import administer, bearer
from broker import call, holdfast, until
from tab import Tab, chromium

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("diagnosis"))
    for node in cluster.nodes:
        node.config = "workers = 2\npartitions = 1\nsession_groups = 2\n"
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes
    finally:
        cluster.stop()


@pytest.fixture
def tab(nodes):
    with chromium() as browser:
        tab = Tab.of_operator(browser, nodes[0])
        tab.expected.add(404)
        yield tab
        assert not tab.faults


def found(node, code):
    return [finding for finding in call(node, "GET", "health")[1]["findings"] if finding["code"] == code]


def start(node, client_id, seconds=60, headers=None):
    return call(node, "POST", f"clients/{client_id}/capture", {"seconds": seconds}, headers)[0]


def kinds(capture):
    return [f"{packet['direction']} {packet['kind']}" for packet in capture["items"]]


def test_takeovers_and_reconnects_are_added_up_over_the_nodes(nodes, speak, tab):
    gates = [speak(5, "gate-7", nodes[turn % 2]) for turn in range(9)]
    for turn in range(12):
        speak(5, "looper", nodes[turn % 3]).send(b"\xe0\0").end()
    [conflict] = until(lambda: found(nodes[2], "client_id_conflict"), lambda now: "over 8 times" in str(now), 30)
    assert all(f":{gate.socket.getsockname()[1]}" in conflict["detail"] for gate in gates[-2:])
    assert until(lambda: found(nodes[0], "client_reconnecting"), seconds=30)[0]["subject"] == "looper"
    until(lambda: 'holdfast_findings{code="client_id_conflict"} 1' in nodes[2].get("/metrics")[2])
    tab.open("")
    tab.page.get_by_role("link", name="gate-7 was taken over").last.click()
    tab.sees("duplicate id")
    tab.open("clients/looper").sees("looper connected 12 times")
    assert "never connected" not in tab.main.inner_text()


def test_a_growing_backlog_is_one_finding_and_a_sleeping_device_none(nodes, speak):
    for client_id, topic in [("erp-1", "orders"), ("erp-2", "orders"), ("sleeper", "commands")]:
        speak(4, client_id, nodes[0], clean=False).subscribe(topic, 1).send(b"\xe0\0").end()
    publisher = speak(4, broker=nodes[1])
    publisher.publish("commands")
    for _ in range(21):
        publisher.send(b"".join(mqtt.publish("orders", b"x", 1, number) for number in range(1, 501)))
        for _ in range(500):
            publisher.expect(mqtt.PUBACK)

    def grow():
        publisher.publish("orders")
        return found(nodes[2], "backlog_growing")

    [finding] = until(grow, lambda now: "at least 1 other client." in str(now), 60)
    assert finding["subject"].startswith("erp-") and "the oldest has waited" in finding["detail"]
    rates = call(nodes[2], "GET", "clients/sleeper/rates")[1]
    assert rates["waiting"] == 1 and 0 < rates["oldest_waiting_seconds"] < 180
    assert "oldest_waiting_seconds" in holdfast("client", "show", "sleeper", "--http", nodes[0].http)


def test_a_capture_follows_a_client_id_over_nodes_and_refusals(nodes, speak, raw, name):
    path = f"clients/{name}/capture"
    client = speak(4, name, nodes[0]).subscribe(name, 1)
    assert start(nodes[2], name) == 200
    publisher = speak(4, broker=nodes[1])
    for _ in range(2):
        publisher.publish(name, b"\x1b[2J")
    ids = [client.expect(mqtt.PUBLISH)[2 + len(name):][:2] for _ in range(2)]
    client.send(b"".join(b"\x40\2" + packet_id for packet_id in ids) + b"\0\0").end()
    first = call(nodes[1], "GET", path)[1]
    assert kinds(first) == ["out PUBLISH", "out PUBLISH", "in PUBACK", "in PUBACK", "in MALFORMED"]
    unknown_method = b"\x15" + mqtt.string("OTHER") + b"\x16" + mqtt.string("secret")
    raw(nodes[1]).send(mqtt.connect(name, 5, props=unknown_method, login=("secret", "secret"))).expect(mqtt.CONNACK)
    later = call(nodes[0], "GET", f"{path}?after={first['position']}")[1]
    assert kinds(later) == ["in CONNECT", "out CONNACK"] and "0x8c" in later["items"][1]["codes"][0]
    assert "secret" not in json.dumps(later)
    text = holdfast("client", "capture", name, "--stop", "--http", nodes[0].http)
    assert len(text.splitlines()) == 7 and "[2J" in text and "\x1b" not in text
    assert holdfast("client", "capture", name, "--for", "1s", "--http", nodes[0].http) == ""


def test_the_console_captures_a_client_without_a_session(nodes, speak, name, tab):
    tab.open(f"clients/{name}").click("Capture for 5 min")
    tab.sees("Recording until")
    speak(5, name, nodes[1]).publish("<b>topic", b"<img src=x>")
    tab.sees("<b>topic qos=1 payload_bytes=11 <img src=x>")
    tab.click("Stop capture")
    tab.sees("The capture has ended")


def test_captures_are_bounded_audited_and_need_permissions(own, speak):
    path = "clients/pump/capture"
    assert [start(own, "pump", seconds) for seconds in (0, 3601, 60)] == [400, 400, 200]
    assert [start(own, number) for number in range(8)] == [200] * 7 + [409]
    speak(4, "pump", own).send(mqtt.publish("t", b"x" * 300) * 3000).nothing()
    admin = administer(own)
    capture = call(own, "GET", path, None, admin)[1]
    assert capture["full_nodes"] and not capture["recording"]
    assert base64.b64decode(capture["items"][2]["payload"]) == b"x" * 256
    assert '"capture"' in json.dumps(call(own, "GET", "audit", None, admin)[1])

    def token(role, **more):
        return bearer(call(own, "POST", "tokens", {"name": f"as-{role}", "role": role, **more}, admin)[1]["token"])

    assert not any("payload" in packet for packet in call(own, "GET", path, None, token("operator"))[1]["items"])
    assert call(own, "PUT", "access/roles/own", {"rules": [{"allow": "both", "topic": "own/#"}]}, admin)[0] == 204
    for headers in (token("viewer"), token("admin", topic_roles=["own"])):
        assert call(own, "GET", path, None, headers)[0] == start(own, "pump", headers=headers) == 403
