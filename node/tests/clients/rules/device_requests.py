"""Requests to devices with the command, the console and real HTTP connections. Their rules are tested on the testbed."""

import contextlib
import http.client
import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import raw as mqtt
from access_api import EVERYTHING, administer, bearer, enter, metric, put
from broker import call, holdfast, until
from import_site import run
from tab import Tab, chromium
from target_node import examples

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
RESPONSE_TOPIC, CORRELATION = 8, 9
POOL = ThreadPoolExecutor(1)


def take(device):
    request = device.message()
    if request.qos:
        device.acknowledge(mqtt.PUBACK, request.packet_id)
    return request


def answer(device, request, payload):
    properties = dict(request.properties)
    props = bytes([CORRELATION]) + mqtt.string(properties[CORRELATION].decode())
    device.publish(properties[RESPONSE_TOPIC].decode(), payload, props=props)


def test_the_command_prints_the_answer_on_a_named_topic_or_writes_it_to_a_file(own, speak, tmp_path):
    device = speak(4, broker=own).subscribe("in", 1)
    command = "request", "in", "ping", "--response-topic", "out", "--http", own.http
    for more, payload, printed in [((), b"pong", "pong\n"), (("--out", tmp_path / "out"), b"\xff\0", "")]:
        done = POOL.submit(run, *command, *more)
        assert take(device).payload == b"ping"
        device.publish("out", payload)
        assert done.result() == (0, printed)
    assert (tmp_path / "out").read_bytes() == b"\xff\0"


def test_the_console_shows_an_answer_as_text_and_the_cause_of_a_timeout(own, name):
    device = enter(own, name).subscribe(name, 1)
    with chromium() as browser:
        tab = Tab.of_operator(browser, own)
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


def test_open_requests_are_bounded_and_more_connections_close_neither_them_nor_a_stream(own):
    put(own, "roles/erp", {"rules": EVERYTHING})
    admin = administer(own)
    token = {"name": "erp", "role": "operator", "payloads": True, "topic_roles": ["erp"]}
    erp = bearer(call(own, "POST", "tokens", token, admin)[1]["token"]) | {"Content-Type": "application/json"}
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
