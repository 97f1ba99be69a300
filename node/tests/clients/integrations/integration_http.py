"""The HTTP integration against a server with scripted answers: formats, templates, logins, TLS and internal addresses."""

import base64
import contextlib
import datetime
import json
import shlex
import signal
import subprocess
import tomllib
import urllib.parse

import pytest

from broker import binary, call, holdfast, until
from http_target import Answer, HttpTarget
from target_node import TargetNode, dead_letters, examples

pytestmark = pytest.mark.timeout(180)

SECRET = "kelp&weed"
PAYLOADS = [b'say "hi" \\', b"one\r\ntwo", b"a\0b", b"\xff\xc3(", b"", "\u2028\U0001f30a".encode(), b"${secret:key}", b'1,"qos":7']


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with TargetNode(tmp_path_factory.mktemp("http"), {"key": SECRET, "hook": "T0/B0/X?sv=1&sig=a%2Bb", "spaced": "a b"}) as node:
        yield node


@pytest.fixture
def node(holdfast_only, running):
    yield running
    running.remove_all()


@pytest.fixture
def serve():
    with contextlib.ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(HttpTarget(*arguments, **options))


@pytest.fixture
def target(serve):
    return serve()


@pytest.fixture
def client(connect, node, name):
    return connect(name, node)


def payload_of(item):
    return item["payload"].encode() if "payload" in item else base64.b64decode(item["payload_base64"])


@pytest.mark.parametrize("settings, read", [
    ({}, payload_of),
    ({"batch": {"messages_max": 5}}, payload_of),
    ({"payload": "json"}, payload_of),
    ({"format": "tbmq"}, lambda item: base64.b64decode(item["payload"])),
    ({"template": {"data": ["${payload_base64}"]}, "batch": {"messages_max": 5}}, lambda item: base64.b64decode(item["data"][0])),
    ({"format": "raw"}, None),
])
def test_each_format_gives_back_the_bytes_of_any_payload(node, target, name, settings, read):
    node.save(name, kind="http", url=target.url, **settings)
    node.publish_all([(f'{name}/"\\', payload) for payload in PAYLOADS])
    if read:
        assert [read(item) for item in target.wait_messages(len(PAYLOADS))] == PAYLOADS
        assert {isinstance(request.json(), list) for request in target.requests} == {"batch" in settings}
    else:
        assert [request.body for request in target.wait_accepted(len(PAYLOADS))] == PAYLOADS


def test_each_format_describes_the_message(node, serve, client, name):
    targets = {form: serve() for form in ("json", "raw", "tbmq")}
    for form, target in targets.items():
        node.save(f"{name}-{form}", kind="http", topics=[f"{name}/#"], url=target.url, format=form)
    topic, pairs = f"{name}/\u00e9 %", [("a", "1"), ("a", "2&")]
    client.publish(topic, "21", 2, True, ContentType="text/plain", ResponseTopic="back", CorrelationData=b"\xff", UserProperty=pairs)
    plain, bare, tbmq = (target.wait_accepted(1)[0] for target in targets.values())
    assert plain.json() == {
        "id": plain.headers["Idempotency-Key"], "topic": topic, "payload": "21", "client_id": name, "user": None, "qos": 2,
        "retain": True, "timestamp": int(bare.headers["Mqtt-Timestamp"]), "content_type": "text/plain",
        "response_topic": "back", "correlation_data": "/w==", "user_properties": [["a", "1"], ["a", "2&"]],
        "integration": f"{name}-json"}
    assert plain.headers["Holdfast-Epoch"].isdigit()
    assert (bare.headers["Content-Type"], urllib.parse.unquote(bare.headers["Mqtt-Topic"])) == ("text/plain", topic)
    assert urllib.parse.parse_qsl(bare.headers["Mqtt-User-Properties"]) == pairs
    expected = {"payload": "MjE=", "topicName": topic, "clientId": name, "eventType": "PUBLISH_MSG", "props": {"a": "2&"}}
    assert expected.items() <= tbmq.json().items()


def test_a_template_keeps_types_and_a_missing_value_makes_a_dead_letter(node, target, client, name):
    template = {"n": "${payload.a.1}", "text": "is ${payload.s}!", "all": "${payload}", "who": ["${user:-nobody}", "${topic.2}", 7, {}]}
    node.save(name, kind="http", url=target.url, method="PUT", payload="json", template=template)
    dead = dead_letters(client, name)
    payload = {"a": [0, 10 ** 30 + 1], "s": '"\n\0${topic}'}
    node.publish_all([(f"{name}/pump", b'{"s": 1}'), (f"{name}/pump", json.dumps(payload).encode())])
    assert "${payload.a.1}" in dead()[1]["error"]
    [request] = target.wait_accepted(1)
    assert request.method == "PUT"
    assert request.json() == {"n": 10 ** 30 + 1, "text": f"is {payload['s']}!", "all": payload, "who": ["nobody", "pump", 7, {}]}


def test_a_value_changes_neither_the_shape_of_the_url_nor_the_headers(node, target, connect, client, name):
    node.save(name, kind="http", url=target.url + "/in/${client_id}/${topic.2}?q=${client_id}", headers={"X-Text": "${payload}"})
    dead, intruder = dead_letters(client, name), connect("../admin?x=1#", node)
    for level, payload, reason in [("a", "x\r\nX-Admin: 1", "control character"), ("..", "x", "`..`"), ("", "x", "empty")]:
        intruder.publish(f"{name}/{level}", payload, 1)
        assert reason in dead()[1]["error"]
    intruder.publish(f"{name}/a", "good", 1)
    target.wait_accepted(1)
    encoded = "..%2Fadmin%3Fx%3D1%23"
    assert [(one.path, one.headers["X-Text"]) for one in target.requests] == [(f"/in/{encoded}/a?q={encoded}", "good")]


def test_a_batch_for_several_urls_arrives_once_and_in_order(node, serve, name):
    target = serve(lambda _: 503 if len(target.requests) == 2 else 200)
    node.save(name, kind="http", url=target.url + "/${payload}", fields=["payload"], batch={"messages_max": 4, "wait": "10s"})
    node.publish_all([(name, letter.encode()) for letter in "aaba"])
    node.wait_delivered(name, 4)
    a, b = {"payload": "a"}, {"payload": "b"}
    assert [(one.path, one.json()) for one in target.accepted] == [("/a", [a, a]), ("/b", [b]), ("/a", [a])]


def test_404_is_the_fault_of_a_message_only_if_it_chose_the_url(node, serve, client, name):
    target = serve(lambda _: 404)
    node.save(name, kind="http", url=target.url + "/${topic}")
    node.save(f"{name}-fixed", kind="http", topics=[name], url=target.url + "/${secret:key}")
    dead = dead_letters(client, name)
    client.publish(name, "x", 1)
    assert dead()[1]["status"] == "404"
    assert node.wait_error(f"{name}-fixed", "404")["messages"]["dead_letter"] == 0


@pytest.mark.parametrize("settings, expected", [
    ({"auth": {"kind": "basic", "user": "hf", "password_file": "key"}}, "Basic " + base64.b64encode(f"hf:{SECRET}".encode()).decode()),
    ({"auth": {"kind": "bearer", "token_file": "key"}}, f"Bearer {SECRET}"),
    ({"headers": {"Authorization": "Key ${secret:key}"}}, f"Key {SECRET}"),
])
def test_a_secret_reaches_the_target_and_nobody_else(node, serve, client, name, settings, expected):
    target = serve(lambda request: Answer(403, f"bad: {request.headers['Authorization']}".encode()))
    node.save(name, kind="http", url=target.url, **settings)
    client.publish(name, "x", 1)
    status, preview = node.wait_error(name, "403"), node.api("POST", f"{name}/preview", {})[1]
    assert target.requests[0].headers["Authorization"] == expected
    scheme, credentials = expected.split()
    assert status["errors"][0]["body"] == f"bad: {scheme} ***"
    assert ["authorization", f"{scheme} ***"] in preview["requests"][0]["headers"]
    assert credentials not in str([status, preview, node.lines])


def test_an_oauth2_token_is_shared_and_renewed_after_a_401_and_by_its_age(node, serve, client, name):
    life, revoked = 3600, set()
    issuer = serve(lambda _: Answer(body=json.dumps({"access_token": f"t{len(issuer.requests)}", "expires_in": life}).encode()))
    target = serve(lambda request: 401 if request.headers["Authorization"] in revoked else 200)
    auth = {"kind": "oauth2", "token_url": issuer.url + "/token", "client_id": "hf", "client_secret_file": "key", "scope": "a b"}
    node.save(name, kind="http", url=target.url, auth=auth)
    node.publish_all([(f"{name}/{number}", b"x") for number in range(20)])
    assert {request.headers["Authorization"] for request in target.wait_accepted(20)} == {"Bearer t1"}
    [request] = issuer.requests
    assert urllib.parse.parse_qsl(request.body.decode()) == [("grant_type", "client_credentials"), ("scope", "a b")]
    assert base64.b64decode(request.headers["Authorization"].split()[1]) == b"hf:kelp%26weed"
    life, revoked = 1, {"Bearer t1"}
    until(lambda: client.publish(name, "x", 1) or target.accepted[-1].headers["Authorization"] not in ("Bearer t1", "Bearer t2"))
    assert [request.status for request in target.requests].count(401) == 1
    assert node.status(name)["errors"] == []
    issuer.script = lambda _: 400
    until(lambda: client.publish(name, "x", 1) or issuer.requests[-1].status == 400)
    assert node.wait_error(name, "no OAuth2 token")["messages"]["dead_letter"] == 0


@pytest.mark.parametrize("reason", ["unknown certificate authority", "has expired", "another host name"])
def test_a_bad_certificate_is_named_and_gets_no_request(node, serve, client, name, tmp_path, reason):
    if reason == "unknown certificate authority":
        holdfast("cert", "server", "--out", tmp_path)
        tls = node.server_tls(tmp_path)
    else:
        tls = node.signed_tls(tmp_path, *(("localhost", -2) if reason == "has expired" else ("other.example", 2)))
    target = serve(tls=tls)
    node.save(name, kind="http", url=target.url, tls={"ca_file": "ca.pem"})
    client.publish(name, "x", 1)
    node.wait_error(name, reason)
    assert reason in node.steps(name, send=True)["tls"]
    assert target.requests == []
    target.tls = node.server_tls()
    assert target.wait_messages(1)[0]["payload"] == "x"


def test_a_renewed_client_certificate_is_used_without_a_restart(node, serve, client, name):
    def install(holder):
        holdfast("cert", "client", "--out", node.secrets, "--name", holder)
        for ending in ("pem", "key"):
            (node.secrets / f"own.{ending}").write_text((node.secrets / f"{holder}.{ending}").read_text())

    target = serve(tls=node.server_tls(wants_client=True))
    node.save(name, kind="http", url=target.url, tls={"ca_file": "ca.pem"})
    client.publish(name, "x", 1)
    node.wait_error(name, "CertificateRequired")
    node.save(name, kind="http", url=target.url, tls={"ca_file": "ca.pem", "cert_file": "own.pem", "key_file": "own.key"})
    node.wait_error(name, "own.pem")
    install("first")
    node.process.send_signal(signal.SIGHUP)
    assert target.wait_accepted(1)[0].client == "first"
    install("second")
    until(lambda: client.publish(name, "x", 1) or target.accepted[-1].client == "second")


def test_internal_addresses_are_never_called(holdfast_only, target, tmp_path):
    hosts = ["localhost", "127.0.0.1", "2130706433", "[::ffff:127.0.0.1]", "0.0.0.0", "[::1]"]
    oauth = {"kind": "oauth2", "token_url": target.url, "client_id": "hf", "client_secret_file": "key"}
    cases = [{"kind": "http", "url": f"http://{host}:{target.port}"} for host in hosts] + [
        {"kind": "http", "url": "http://127.0.0.2:1", "auth": oauth},
        {"kind": "kafka", "servers": [f"localhost:{target.port}"], "topic": "t"}]
    with TargetNode(tmp_path, {"key": SECRET}, allowed=["127.0.0.2"]) as node:
        for number, settings in enumerate(cases):
            node.save(f"i{number}", topics=["t"], **settings)
        node.publish_all([("t", b"x")])
        for number in range(len(cases)):
            node.wait_error(f"i{number}", "are not allowed")
        assert "targets_allowed" in node.steps("i0", send=True)["resolve"]
    assert target.connections == 0


def test_neither_a_redirect_nor_the_own_api_is_called(node, serve, target, client, name):
    node.save(name, kind="http", url=serve(lambda _: Answer(302, headers={"Location": target.url})).url)
    node.save(f"{name}-own", kind="http", topics=[name], url=f"http://{node.http}/api/v1/publish")
    client.publish(name, "x", 1)
    node.wait_error(name, "redirects are not followed")
    node.wait_error(f"{name}-own", "belongs to this cluster")
    assert target.connections == 0


def test_a_connection_is_kept_and_a_closed_one_is_replaced_without_a_failure(node, target, name):
    node.save(name, kind="http", url=target.url)
    answers = [200, Answer(close=True), Answer(headers={"Connection": "close"}, close=True), Answer(body=b"x" * 200_000),
               Answer(headers={"Content-Length": 9}, close=True)]
    for number, answer in enumerate(answers, 1):
        target.script = lambda _: answer
        node.publish_all([(name, b"x")] * 5)
        assert node.wait_delivered(name, 5 * number)["errors"] == []
        assert len(target.requests) == 5 * number and (number > 1 or target.connections == 1)


@pytest.mark.parametrize("answer, settings, reason, state", [
    (Answer(headers={"Content-Length": 9}, close=True), {"reply": {"topic": "back"}}, "incomplete", "retrying"),
    (Answer(100), {"timeout": "300ms"}, "did not respond", "retrying"),
    (Answer(headers={"X-Long": "x" * 70_000}), {}, "too large", "misconfigured"),
    (None, {}, "connection", "retrying"),
])
def test_an_incomplete_answer_is_no_success(node, serve, client, name, answer, settings, reason, state):
    node.save(name, kind="http", url=serve(lambda _: answer).url, **settings)
    client.publish(name, "x", 1)
    assert node.wait_error(name, reason, state)["messages"]["delivered"] == 0


def test_a_refusal_before_the_end_of_a_large_request_is_no_outage(node, target, name):
    target.body_max = 1_000
    node.save(name, kind="http", url=target.url, template=["${payload}"] * 12)
    node.publish_all([(name, b"x" * 500_000)] * 5 + [(name, b"x")])
    assert {error["status"] for error in node.wait_delivered(name, 1)["errors"]} == {413}


def test_the_answer_is_published_to_the_response_topic(node, serve, client, name):
    target = serve(lambda request: Answer(body=request.body.upper(), headers={"Content-Type": "text/plain"}))
    holdfast("role", "set", name, "--allow", f"{name}/#", "--allow", "back/#", "--http", node.http)
    node.save(name, kind="http", url=target.url, role=name, format="raw", reply={"topic": "${response_topic}"})
    client.subscribe(f"back/{name}", 1)
    client.subscribe("door", 1)
    client.publish(name, "opens a door", 1, ResponseTopic="door")
    client.publish(name, "asks for none", 1)
    client.publish(name, "forges an event", 1, ResponseTopic="$events/client/x")
    client.publish(name, "x" * 300_000, 1, ResponseTopic=f"back/{name}")
    client.publish(name, "ping", 1, ResponseTopic=f"back/{name}", CorrelationData=b"7")
    reply = client.message()
    assert (reply.payload, reply.qos) == (b"PING", 1)
    assert (reply.properties.CorrelationData, reply.properties.ContentType) == (b"7", "text/plain")
    node.status(name, lambda status: (status["messages"]["delivered"], status["messages"]["dead_letter"]) == (3, 2))


def test_a_seek_to_a_time_reaches_copies_of_qos_0(node, target, client, name):
    node.save(name, kind="http", url=target.url)
    client.publish(name, "x")
    [first] = target.wait_messages(1)
    time = datetime.datetime.fromtimestamp((first["timestamp"] - 1) / 1000, datetime.timezone.utc)
    holdfast("integration", "seek", name, time.isoformat(), "--http", node.http)
    assert target.wait_messages(2) == [first, first]


def test_a_bad_setting_of_http_is_refused_by_its_name(node, name):
    for settings, field in [
        ({"url": "ftp://x"}, "url"), ({"url": "http://ann:kelp@x"}, "url"), ({"url": "http://${topic}/"}, "url"),
        ({"url": "http://x:99999"}, "url"), ({"url": "http://x/${nothing}"}, "url"), ({"method": "CONNECT"}, "method"),
        ({"headers": {"Content-Length": "1"}}, "headers"), ({"headers": {"Authorization": "kelp"}}, "headers"),
        ({"template": {"a": "${secret:key}"}}, "template"), ({"fields": ["colour"]}, "fields"), ({"tls": {}}, "tls"),
        ({"format": "raw", "batch": {"messages_max": 2}}, "messages_max"), ({"reply": {"topic": "a/#"}}, "reply.topic"),
        ({"auth": {"kind": "bearer", "token_file": "../kelp"}}, "secrets_dir"), ({"timeout": "0s"}, "timeout"), ({"ulr": 1}, "ulr"),
        ({"reply": {"topic": "${response_topic}"}}, "role"),
    ]:
        status, problem = node.api("PUT", name, {"kind": "http", "topics": ["a"], "url": "http://x", **settings})
        assert status == 400 and field in problem["detail"] and "kelp" not in problem["detail"], (settings, problem)


def test_the_commands_operate_the_integration_of_the_documentation(node, target, client, tmp_path):
    def run(*words, code=0):
        done = subprocess.run([binary(), "integration", *map(str, words), "--http", node.http], capture_output=True, text=True)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    file = tmp_path / "orders.toml"
    file.write_text(examples("integration-http.md", "toml")[0].replace("http://127.0.0.1:9000", target.url))
    assert "connect" in run("test", "orders", "--file", file)
    run("set", "orders", file)
    node.names.add("orders")
    until(lambda: "running" in run("list"))
    target.script = lambda _: 400
    client.publish("plant/7/order", '{"pieces": 3}', 1)
    until(lambda: "400 Bad Request" in run("status", "orders") and "plant/7/order" in run("dead-letters", "orders"))
    target.script = lambda _: 200
    assert "1 " in run("retry", "orders")
    [request] = target.wait_accepted(1)
    assert (request.path, request.json()["payload"]) == ("/plants/7/orders", {"pieces": 3})
    assert f"POST {target.url}/plants/7/orders" in run("preview", "orders")
    file.write_text(run("show", "orders"))
    run("set", "orders", file)
    run("pause", "orders")
    until(lambda: "paused" in run("status", "orders"))
    target.stop()
    assert "refused" in run("test", "orders", code=1)
    run("seek", "orders", "-1h")
    run("resume", "orders")
    oldest = node.status("orders", lambda status: status["state"] == "retrying" and status["oldest"])["oldest"]
    run("skip", "orders", "{partition}:{offset}".format(**oldest))
    node.status("orders", lambda status: status["oldest"] != oldest)
    run("remove", "orders", "--yes")
    assert "404" in run("status", "orders", code=1)


def oauth2(issuer):
    return {"kind": "oauth2", "token_url": issuer.url, "client_id": "hf", "client_secret_file": "key"}


@pytest.mark.parametrize("status, answer, cause", [
    (400, {"error": "invalid_scope", "error_description": f"not for\n {SECRET}"}, "invalid_scope: not for ***"),
    (200, {"access_token": "t", "token_type": "DPoP"}, "`token_type` is DPoP"),
])
def test_the_reason_why_there_is_no_token_is_named(node, serve, target, name, status, answer, cause):
    node.save(name, kind="http", url=target.url, auth=oauth2(serve(lambda _: Answer(status, json.dumps(answer).encode()))))
    assert cause in node.steps(name)["login"]


def test_a_token_is_renewed_after_a_403_and_after_a_life_with_a_fraction(node, serve, client, name):
    tokens = iter([{"access_token": "old"}, {"access_token": "short", "expires_in": 0.5}, {"access_token": "last"}])
    issuer = serve(lambda _: Answer(body=json.dumps({"token_type": "bearer", **next(tokens)}).encode()))
    target = serve(lambda request: 403 if request.headers["Authorization"] == "Bearer old" else 200)
    node.save(name, kind="http", url=target.url, auth=oauth2(issuer))
    until(lambda: client.publish(name, "x", 1) or target.wait_accepted(1)[-1].headers["Authorization"] == "Bearer last")
    assert node.status(name)["errors"] == []


def test_a_raw_secret_is_sent_as_it_is_written(node, target, client, name):
    node.save(name, kind="http", url=target.url + "/services/${raw_secret:spaced}")
    client.publish(name, "x", 1)
    node.wait_error(name, "is not valid in a URL")
    node.save(name, kind="http", url=target.url + "/services/${raw_secret:hook}")
    assert target.wait_accepted(1)[0].path == "/services/T0/B0/X?sv=1&sig=a%2Bb"
    assert node.api("POST", f"{name}/preview", {})[1]["requests"][0]["destination"].endswith("/services/***")


def test_the_health_names_an_integration_whose_target_refuses_everything(node, serve, name):
    def findings():
        found = call(node, "GET", "health")[1]["findings"]
        return [one["advice"] for one in found if (one["code"], one["subject"]) == ("integration_failing", name)]

    target = serve(lambda _: 400)
    node.save(name, kind="http", url=target.url)
    node.publish_all([(name, b"x")] * 10)
    assert "400" in until(findings)[0]
    target.script = lambda _: 200
    node.publish_all([(name, b"x")])
    until(lambda: not findings())


def test_a_new_integration_gets_no_dead_letter_of_an_earlier_one_with_its_name(node, serve, client, name):
    old, new, dead = serve(lambda _: 400), serve(lambda _: 400), dead_letters(client, name)
    for target, level in [(old, "old"), (new, "new")]:
        node.remove_all()
        node.save(name, kind="http", url=target.url, topics=[f"{name}/{level}"], start="earliest")
        node.publish_all([(f"{name}/{level}", level.encode())])
        assert dead()[0] == level.encode()
        assert node.api("POST", f"{name}/dead_letters/retry", {})[1] == {"retried": 1}
        assert dead()[0] == level.encode()
    assert {request.json()["payload"] for request in new.requests} == {"new"}


def test_the_example_of_replies_works(node, serve, client, name):
    [command] = [block for block in examples("integration-http.md", "sh") if "responder" in block]
    [settings] = [block for block in examples("integration-http.md", "toml") if "responder" in block]
    holdfast(*shlex.split(command)[1:], "--http", node.http)
    node.save(name, kind="http", url=serve(lambda _: Answer(body=b"ok")).url, topics=["plant/+/order"], **tomllib.loads(settings))
    client.subscribe("plant/7/reply", 1)
    client.publish("plant/7/order", "x", 1, ResponseTopic="plant/7/reply")
    assert client.payload() == "ok"
