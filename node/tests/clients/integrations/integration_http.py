"""The HTTP integration against a server with scripted answers: sockets, TLS, internal addresses and the documented commands."""

import contextlib
import shlex
import signal
import subprocess
import tomllib

import pytest

from broker import binary, holdfast, until
from http_target import Answer, HttpTarget
from target_node import TargetNode, examples

pytestmark = pytest.mark.timeout(180)

SECRET = "kelp&weed"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with TargetNode(tmp_path_factory.mktemp("http"), {"key": SECRET}) as node:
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


def test_the_example_of_replies_works(node, serve, client, name):
    [command] = [block for block in examples("integration-http.md", "sh") if "responder" in block]
    [settings] = [block for block in examples("integration-http.md", "toml") if "responder" in block]
    holdfast(*shlex.split(command)[1:], "--http", node.http)
    node.save(name, kind="http", url=serve(lambda _: Answer(body=b"ok")).url, topics=["plant/+/order"], **tomllib.loads(settings))
    client.subscribe("plant/7/reply", 1)
    client.publish("plant/7/order", "x", 1, ResponseTopic="plant/7/reply")
    assert client.payload() == "ok"
