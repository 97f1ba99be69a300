"""Replays, commands and the examples for what was sent. The testbed tests the rules of history, rates and traces."""

import contextlib
import pathlib
import re
import subprocess
import sys

import pytest
import raw as mqtt
from broker import Broker, binary, call, holdfast, started, until

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(400)]
ROOT = pathlib.Path(__file__).parents[4]
TWO_AT_A_TIME = b"\x21\0\2"


def pair(name, value):
    return b"\x26" + mqtt.string(name) + mqtt.string(value)


def store(publisher, topics):
    for at in range(0, len(topics), 500):
        part = topics[at:at + 500]
        publisher.send(b"".join(mqtt.publish(topic, b"x", 1, 1 + number, version=5) for number, topic in enumerate(part)))
        for _ in part:
            publisher.expect(mqtt.PUBACK)


@pytest.fixture
def client(speak):
    def make(node, client_id, **options):
        socket = speak(5, client_id, node, **{"keep_alive": 0, **options})
        socket.socket.settimeout(60)
        return socket
    return make


def test_retention_waits_for_the_replay_of_a_lasting_session_and_ends_that_of_a_clean_one(tmp_path, client):
    node = Broker(tmp_path, config='partitions = 2\nretention.node_bytes = "1MiB"\n')
    with started(node):
        publisher = client(node, "publisher")
        store(publisher, [f"t/{number}" for number in range(20)])
        topics = {one["partition"]: one["topic"] for one in call(node, "GET", "messages")[1]["items"]}
        # This session holds the log until both replays have begun.
        client(node, "holder", clean=False).subscribe("#", 1).close()
        for number in range(100):
            publisher.publish(topics[number % 2], bytes(40_000))
        first = pair("holdfast-from", "first")
        lasting = client(node, "lasting", clean=False, props=mqtt.HOUR + TWO_AT_A_TIME).subscribe(topics[0], 1, props=first)
        clean = client(node, "clean", props=TWO_AT_A_TIME).subscribe(topics[1], 1, props=first)
        lasting.close()
        received = clean.receive()
        client(node, "holder")
        until(lambda: [one["first_offset"] > 30 for one in call(node, "GET", "cluster")[1]["partitions"]] == [False, True])
        while received[0] == mqtt.PUBLISH:
            with contextlib.suppress(ConnectionError):
                clean.acknowledge(mqtt.PUBACK, mqtt.message(*received[1:], 5).packet_id)
            received = clean.receive()
        assert (received[0], received[2][0]) == (mqtt.DISCONNECT, 0x97)
        lasting = client(node, "lasting", clean=False)
        assert [len(lasting.message().payload) for _ in range(51)] == [1] + [40_000] * 50


def test_a_replay_gets_on_although_the_first_entries_are_more_than_a_page_may_read(own, client):
    publisher = client(own, "publisher")
    for number in range(48):
        publisher.publish(f"large/{number}", bytes(900_000), retain=True)
    assert len(call(own, "GET", "retained")[1]["items"]) == 2
    reader = client(own, "reader").subscribe("large/+", 0x20, props=pair("holdfast-from", "first"))
    assert len({reader.message().topic for _ in range(48)}) == 48
    publisher.publish("small", b"needle")
    assert "needle" in holdfast("messages", "--contains", "needle", "--http", own.http)


def test_a_certificate_that_ends_soon_needs_attention(tmp_path):
    cert, key = tmp_path / "short.pem", tmp_path / "short.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "6", "-subj", "/CN=x", "-addext",
                    "subjectAltName=DNS:x", "-out", cert, "-keyout", key], check=True, capture_output=True)
    node = Broker(tmp_path, config=f'listeners.mqtts = "127.0.0.1:0"\ntls.cert = ["{cert}"]\ntls.key = ["{key}"]\n')
    with started(node):
        until(lambda: "The certificate short.pem of node 1 ends in 5 days." in holdfast("status", "--http", node.http))


def test_the_examples_of_the_documentation_work_as_written(own, client):
    client(own, "diver", clean=False).subscribe("kelp/#", 1).subscribe("$share/crew/kelp/#", 1).close()
    client(own, "buoy").publish("kelp/forest", b'{"depth":7}')
    pages = ["docs/guides/history.md", "docs/guides/trace.md", "docs/guides/replay.md"]
    blocks = re.findall(r"```(sh|python)\n(.*?)```", "".join((ROOT / page).read_text() for page in pages), re.DOTALL)
    assert len(blocks) > 6
    # Only the ports differ from those in the text.
    prelude = f"""holdfast() {{ {binary()} "$@" --http {own.http}; }}; curl() {{ command curl -fsS --noproxy '*' "$@"; }}
        mosquitto_sub() {{ command mosquitto_sub -p {own.port} -C 1 "$@"; }}\n"""
    for language, text in blocks:
        text = text.replace("127.0.0.1:8083", own.http).replace('connect("127.0.0.1")', f'connect("127.0.0.1", {own.port})')
        if language == "sh" and "/live" not in text:
            printed = subprocess.run(["sh", "-ec", prelude + text], check=True, capture_output=True, text=True).stdout
            assert "kelp/forest" in printed if "-1h" in text and "reset" not in text else printed, text
            continue
        command = [sys.executable, "-uc", text] if language == "python" else ["sh", "-c", "no_proxy='*' exec " + text]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                first = process.stdout.readline()
                client(own, "buoy").publish("kelp/new")
                assert "kelp/forest" in first if language == "python" else any("kelp/new" in line for line in process.stdout)
            finally:
                process.kill()


def test_an_empty_node_has_no_topics_and_a_token_gets_topic_roles(own):
    api = "--http", own.http, "--data-dir", own.directory / "data"
    assert "no topics" in holdfast("topics", *api)
    holdfast("admin", "add", "eve", *api)
    holdfast("role", "set", "own", "--allow", "kelp/#", *api)
    holdfast("token", "new", "kelp", "--role", "admin", "--topic-role", "own", *api)
    assert "admin, topics of own" in holdfast("token", "list", *api)
