"""Requests to devices over HTTP, on three nodes. The asked node ignores its replicas, and the devices are on the others."""

import base64
import contextlib
import http.client
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, administer, bearer, enter, granted, metric, put, store
from broker import call, holdfast, until
from import_site import run
from integration_api import running_cluster
from tab import Tab, chromium
from target_node import examples

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
EXPIRY, RESPONSE_TOPIC, CORRELATION = 2, 8, 9
POOL = ThreadPoolExecutor(16)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    configured = []

    def config(node):
        if not configured:
            node.environment["HOLDFAST_IGNORE_LOCAL_REPLICAS"] = "1"
        configured.append(node)
        return "allow_anonymous = true\n"

    with running_cluster(tmp_path_factory.mktemp("requests"), config):
        until(lambda: all(call(node, "GET", "cluster")[1]["feature_level"] >= 15 for node in configured))
        put(configured[0], "roles/anonymous", {"rules": EVERYTHING})
        yield configured


def ask(node, topic, headers=None, **fields):
    return POOL.submit(call, node, "POST", "request", {"topic": topic, **fields}, headers)


def take(device):
    request = device.message()
    if request.qos:
        device.acknowledge(mqtt.PUBACK, request.packet_id)
    return request


def answer(device, request, payload, **options):
    properties = dict(request.properties)
    props = bytes([CORRELATION]) + mqtt.string(properties[CORRELATION].decode())
    device.publish(properties[RESPONSE_TOPIC].decode(), payload, props=props, **options)


def payload_of(asked):
    status, body = asked.result()
    assert status == 200, body
    return base64.b64decode(body["payload"])


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_each_request_gets_its_own_whole_answer_on_any_node(nodes, name, qos):
    device = enter(nodes[1], name).subscribe(name, 1)
    asked = [ask(node, name, payload=str(number), timeout_seconds=9) for number, node in enumerate(nodes)]
    requests = [take(device) for _ in nodes]
    device.publish(f"response/{name}", b"without Correlation Data")
    for request in reversed(requests):
        assert 0 < dict(request.properties)[EXPIRY] <= 9
        answer(device, request, request.payload * 300_000, qos=qos)
    assert [payload_of(one) for one in asked] == [digit * 300_000 for digit in (b"0", b"1", b"2")]


def test_a_device_of_3_1_1_answers_on_a_named_topic_and_never_by_a_retained_message(nodes, name, speak, tmp_path):
    device = speak(4, broker=nodes[2]).subscribe(name, 1).publish(f"{name}/out", b"stored", retain=True)
    command = "request", name, "ping", "--response-topic", f"{name}/out", "--http", nodes[0].http
    for more, payload, printed in [((), b"pong", "pong\n"), (("--out", tmp_path / "out"), b"\xff\0", "")]:
        device.publish(f"{name}/out", b"earlier")
        done = POOL.submit(run, *command, *more)
        assert take(device).payload == b"ping"
        device.publish(f"{name}/out", b"state", retain=True).publish(f"{name}/out", payload).publish(f"{name}/out", b"second")
        assert done.result() == (0, printed)
    assert (tmp_path / "out").read_bytes() == b"\xff\0"


def test_a_device_below_a_mount_point_answers(nodes):
    device = enter(nodes[1], "mounted", add_user(nodes[0], "tenant", mount_point="t/${user}/")).subscribe("pump", 1)
    asked = ask(nodes[0], "t/tenant/pump", mount_point="t/tenant/")
    answer(device, take(device), b"on")
    assert payload_of(asked) == b"on"
    assert asked.result()[1]["topic"] == "t/tenant/response/pump"


def test_a_timeout_says_why(nodes):
    reader = add_user(nodes[0], "reader", rules=[{"allow": "subscribe", "topic": "why/mute"}])
    revoked = add_user(nodes[0], "revoked")
    logins = {"silent": None, "retains": None, "stuck": None, "mute": reader, "revoked": revoked}
    devices = {name: enter(nodes[1], name, login).subscribe(f"why/{name}", 1) for name, login in logins.items()}
    devices["logger"] = enter(nodes[2], "logger").subscribe("why/#")
    devices["member"] = enter(nodes[2], "member").subscribe("$share/g/why/member", 1)
    devices["refused"] = enter(nodes[2], "refused", reader)
    assert granted(devices["refused"], "why/refused") == 0x87
    put(nodes[0], "roles/revoked", {})
    enter(nodes[2], "away", durable=True).subscribe("why/away", 1).send(b"\xe0\0").end()
    expected = {
        "nobody": ("absent", "No client has a subscription"),
        "why/away": ("absent", "away is not connected"),
        "why/refused": ("forbidden", "refused was not allowed to subscribe"),
        "why/revoked": ("forbidden", "revoked may not read"),
        "why/mute": ("forbidden", "mute may not publish to response/why/mute"),
        "why/stuck": ("undelivered", "not acknowledged by stuck"),
        "why/silent": ("unanswered", "silent has received the message, and acknowledged it"),
        "why/member": ("unanswered", "$share/g/why/member"),
        "why/retains": ("unanswered", "1 message on response/why/retains had the retain flag"),
        "why/other": ("unanswered", "Its filter is why/#"),
    }
    asked = {topic: ask(nodes[0], topic, timeout_seconds=2) for topic in expected}
    for name in ("silent", "member", "mute"):
        take(devices[name])
    assert store(devices["mute"], "response/why/mute") == 0x87
    answer(devices["retains"], take(devices["retains"]), b"state", retain=True)
    for topic, (code, text) in expected.items():
        status, problem = asked[topic].result()
        assert (status, problem["code"], text in problem["detail"]) == (504, code, True), (topic, problem)
    assert metric(nodes[0], 'holdfast_device_requests_total{result="forbidden"}') == 3
    assert "has expired" in call(nodes[0], "GET", "clients/away/trace?topic=why/away")[1]["sentence"]
    returned = enter(nodes[2], "away", durable=True)
    devices["silent"].publish("why/away", b"later")
    assert returned.message().payload == b"later"


def test_an_observer_does_not_hide_that_the_device_is_absent(nodes):
    observer = enter(nodes[1], "observer").subscribe("hall/+/command").subscribe("#")
    enter(nodes[2], "press", durable=True).subscribe("hall/7/#", 1).send(b"\xe0\0").end()
    expected = {"unheard": "observer reads it through #", "hall/7/command": "press is not connected"}
    asked = {topic: ask(nodes[0], topic, timeout_seconds=2) for topic in expected}
    for topic, text in expected.items():
        problem = asked[topic].result()[1]
        assert (problem["code"], text in problem["detail"]) == ("absent", True), problem
    observer.close()


def test_topic_rules_apply_to_requests_and_answers(nodes):
    for name, topic in [("asked", "ruled"), ("answered", "response/ruled")]:
        put(nodes[0], f"topic_rules/{name}", {"filter": topic, "require": "payload.speed <= 100"})
    device = enter(nodes[1], "ruled").subscribe("ruled", 1)
    assert ask(nodes[2], "ruled", payload='{"speed": 101}').result()[1]["code"] == "topic_rule"
    asked = ask(nodes[2], "ruled", payload='{"speed": 7}', timeout_seconds=2)
    answer(device, take(device), b'{"speed": 101}', qos=0)
    assert "A topic rule refused the answer of ruled" in asked.result()[1]["detail"]
    device.send(b"\xe0\0").end()
    assert ask(nodes[2], "ruled", payload='{"speed": 7}', timeout_seconds=1).result()[1]["code"] == "absent"


def test_a_bad_request_names_its_cause(nodes):
    for fields, cause in [
        ({"topic": "a/#"}, "wildcard"), ({"response_topic": "+"}, "wildcard"), ({"response_topic": "a"}, "differ"),
        ({"response_topic": "$SYS/a"}, "reserved"), ({"topic": "$delayed/1/a"}, "delayed"), ({"retain": True}, "retain"),
        ({"timeout_seconds": 0}, "1 to 20"), ({"timeout_seconds": 21}, "1 to 20"), ({"qos": 3}, "qos"),
        ({"mount_point": "t/"}, "begin with"), ({"mount_point": "a"}, "end with"),
    ]:
        status, problem = ask(nodes[0], **{"topic": "a"} | fields).result()
        assert (status, cause in problem["detail"]) == (400, True), problem


def test_the_console_shows_an_answer_as_text_and_the_cause_of_a_timeout(nodes, name):
    device = enter(nodes[1], name).subscribe(name, 1)
    with chromium() as browser:
        tab = Tab.of_operator(browser, nodes[0])
        tab.expected.add(504)
        tab.open("request").fill({"Topic": name, "Payload": "status"})
        tab.click("Ask")
        answer(device, take(device), b"<b>running</b>")
        tab.sees("<b>running</b>")
        assert not tab.violations()
        tab.fill({"Topic": "nobody", "Timeout in seconds": "1"})
        tab.click("Ask")
        tab.sees("The device is absent")
        assert not tab.faults


def test_the_role_of_the_manual_may_answer(own, tmp_path):
    (tmp_path / "device.json").write_text(examples("device-requests.md", "json")[0])
    holdfast("role", "set", "device", "--file", tmp_path / "device.json", "--http", own.http)
    login = "7", put(own, "users/7", {"roles": ["device"]})["password"]
    device = enter(own, "pump", login).subscribe("plant/7/command", 1)
    printed = POOL.submit(holdfast, "request", "plant/7/command", "status", "--timeout", "10s", "--http", own.http)
    answer(device, take(device), b"running")
    assert printed.result().strip() == "running"


def token(node, admin, **fields):
    body = {"name": "erp", "role": "operator", "payloads": True} | fields
    return bearer(call(node, "POST", "tokens", body, admin)[1]["token"])


def test_a_token_needs_both_topics_and_learns_only_timeout(own):
    rules = [{"allow": "publish", "topic": "ask/+"}, {"allow": "subscribe", "topic": "response/#"}]
    put(own, "roles/erp", {"rules": rules})
    admin = administer(own)
    erp = token(own, admin, topic_roles=["erp"])
    device = enter(own, "device").subscribe("ask/a", 1).subscribe("other", 1)
    refused = [ask(own, "other", erp), ask(own, "ask/a", erp, response_topic="secret"),
               ask(own, "ask/a", token(own, admin, payloads=False)), ask(own, "ask/a", token(own, admin, role="viewer"))]
    assert [one.result()[0] for one in refused] == [403] * 4
    device.nothing()
    status, problem = ask(own, "ask/nobody", erp, timeout_seconds=1).result()
    assert (status, problem["code"], problem["detail"]) == (504, "timeout", "timeout")
    asked = ask(own, "ask/a", erp)
    answer(device, take(device), b"yes")
    assert payload_of(asked) == b"yes"
    asked = ask(own, "ask/a", erp)
    request = take(device)
    assert call(own, "PUT", "access/roles/erp", {"rules": rules[:1]}, admin)[0] < 300
    answer(device, request, b"no longer allowed")
    assert asked.result()[0] == 403


def test_open_requests_are_bounded_and_more_connections_close_neither_them_nor_a_stream(own):
    put(own, "roles/erp", {"rules": EVERYTHING})
    admin = administer(own)
    erp = token(own, admin, topic_roles=["erp"]) | {"Content-Type": "application/json"}
    device = enter(own, "device").subscribe("slow")
    with contextlib.ExitStack() as stack:
        def send(*request):
            connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection(own.http, timeout=20)))
            connection.request(*request)
            return connection

        stream = send("GET", "/api/v1/messages/live?filter=response/slow", None, admin).getresponse()
        bodies = [json.dumps({"topic": "slow", "payload": str(number), "timeout_seconds": 20}) for number in range(96)]
        waiting = [send("POST", "/api/v1/request", body, erp) for body in bodies]
        requests = {request.payload: request for request in (take(device) for _ in waiting)}
        assert own.get("/api/v1/request", "POST", bodies[0], erp)[0] == 429
        idle = [stack.enter_context(socket.create_connection(waiting[0].sock.getpeername(), 20)) for _ in range(200)]
        assert idle[0].recv(1) == b""
        assert metric(own, "holdfast_device_requests_open", admin) == 96
        answer(device, requests[b"0"], b"at last")
        assert waiting[0].getresponse().status == 200
        assert any(b"response/slow" in line for line in stream)
    until(lambda: metric(own, "holdfast_device_requests_open", admin) == 0, seconds=10)
