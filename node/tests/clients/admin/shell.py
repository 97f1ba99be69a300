"""The commands as scripts use them."""

import base64
import json
import os
import subprocess

import pytest
from access_api import administer, attempt, put
from broker import binary, until
from database_servers import free_port
from http_target import Answer, HttpTarget
from integration_api import TIME_LIMIT, running

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


class Shell:
    def __init__(self, node):
        self.node = node
        self.environment = os.environ | {"HOLDFAST_URL": node.http, "XDG_CONFIG_HOME": str(node.directory)}

    def start(self, line):
        return subprocess.Popen([binary(), *line.split()], env=self.environment, cwd=self.node.directory,
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def text(self, line, code=0, data=b""):
        process = self.start(line)
        out, error = process.communicate(data)
        assert process.returncode == code, (line, out, error)
        return (out or error).decode()

    def json(self, line, code=0):
        return json.loads(self.text(f"{line} --json", code))


@pytest.fixture
def shell(tmp_path):
    with running(tmp_path, "allow_anonymous = true\n") as node:
        yield Shell(node)


def test_each_list_shows_its_rows_as_text_and_as_json(shell):
    folder = shell.node.directory
    put(shell.node, "roles/device", {"rules": [{"allow": "both", "topic": "#"}]})
    (folder / "provider").write_text("\ufeff[basic]\r\n")
    (folder / "rule").write_text('{"common_name": "pump-.*", "roles": ["device"]}')
    (folder / "limits").write_text("sessions_max = 77")
    for line in ("provider set stored provider", "cert-rule set pumps rule", "limits set limits",
                 "block add client_id thief --until 5m", "publish kept/a \x1b[2J --retain"):
        shell.text(line)
    (folder / "provider").write_text(shell.text("provider show stored"))
    shell.text("provider set stored provider")
    password = shell.json("user add ann --role device")["password"]
    ann, reason = attempt(shell.node, "pump-07", ("ann", password), durable=True)
    assert reason == 0 and attempt(shell.node, "thief")[1] == 0x8A
    shell.text("client subscribe pump-07 plant/#")
    worker, _ = attempt(shell.node, "worker", ("ann", password))
    worker.subscribe("$share/erp/orders", 1)
    assert shell.json("client list pump --user ann")["items"][0]["client_id"] == "pump-07"
    assert "holdfast client list" in shell.text("session list", code=2)
    for line, word in [
        ("clients --user ann --node 1 --state connected --contains 07", "pump-07"), ("client events thief", "blocked"),
        ("subscriptions --topic plant/a", "pump-07"), ("subscriptions --client-id pump-07", "plant/#"), ("shared list", "erp"),
        ("retained kept/#", "kept/a"), ("refusals", "thief"), ("provider list", "basic"), ("cert-rule list", "pumps"),
        ("audit --limit 1", "subscribe"), ("user list", "ann"), ("role list", "device"), ("block list", "thief"),
        ("messages --from 5m", "the API"), ("events --since 5m --limit 1", "Access"),
    ]:
        [item], text = shell.json(line)["items"], shell.text(line)
        assert word in json.dumps(item) and word in text and "\x1b" not in text, line
    assert shell.json("limits show")["sessions_max"] == 77 and shell.json("client show pump-07")["waiting"] == 0
    assert shell.json("status")["cluster"]["node_id"] == 1 and shell.json("status --check")["level"] == "good"
    assert shell.json("version")["feature_level"] >= 10 and shell.json("rates")["step_seconds"] == 10
    for line in ("shared reset $share/erp/orders 5m", "client unsubscribe pump-07 plant/#", "client disconnect pump-07 --forget",
                 "refusals --clear", "cert-rule remove pumps"):
        assert "message" in shell.json(line)
    assert not any(shell.json(line)["items"] for line in ("clients pump", "refusals", "cert-rule list"))
    assert "certificate: pumps removed" in shell.text("audit --limit 1") and " true " in shell.text("provider list")
    assert shell.json("backup --out copy")["records"] > 0
    (folder / "good").write_text("partitions = 4")
    assert shell.json("check-config --config good") == {"ok": True, "mistakes": []}
    assert "sessions_max" in shell.json("check-config --config limits", 2)["mistakes"][0]
    ann.close()


def test_subscribe_sees_qos_0_and_publish_takes_bytes_and_properties(shell, connect):
    reader, client = shell.start("subscribe t/# --count 2 --json"), connect("pump", shell.node)
    assert b"subscribed" in reader.stderr.readline()
    client.subscribe("t/b", 1)
    client.publish("t/a", "light", 0)
    assert base64.b64decode(json.loads(reader.stdout.readline())["payload"]) == b"light"
    shell.text("publish t/b -f - --property a=b=c --content-type x/y --expiry 5m --correlation-data 7", data=b"\0\xff")
    assert json.loads(reader.communicate()[0])["topic"] == "t/b" and reader.returncode == 0
    message = client.message()
    found = message.properties
    assert (message.payload, found.UserProperty, found.CorrelationData) == (b"\0\xff", [("a", "b=c")], b"7")
    assert found.ContentType == "x/y" and 200 < found.MessageExpiryInterval <= 300
    shell.text("publish big -f -", data=bytes(1 << 20))
    assert "1 MiB" in shell.text("publish big -f /dev/zero", 1)
    assert shell.json("publish small abc")["bytes"] == 3


def test_a_context_tries_its_next_address_and_brings_its_token(shell):
    dead = f"127.0.0.1:{free_port()}"
    administer(shell.node)
    assert "hf_" not in str(shell.json("token new ci --role viewer --out token --data-dir data"))
    # A command would find this key by itself, and need no token.
    (shell.node.directory / "data/operator.key").unlink()
    assert all(way in shell.text("status", 1) for way in ("--token-file", "HOLDFAST_TOKEN", "--data-dir"))
    shell.environment["HOLDFAST_URL"] = dead
    assert "no response" in shell.text("status --check", 3)
    shell.text(f"context set plant --http {dead},{shell.node.http} --token-file token")
    until(lambda: "All is well" in shell.text("status --context plant"))
    assert "no context" in shell.text("status --context other", 1)
    file = shell.node.directory / "holdfast/contexts.toml"
    file.write_text('current = "gone"\n' + file.read_text())
    del shell.environment["HOLDFAST_URL"]
    assert "no context `gone`" in shell.text("status", 1)
    assert shell.json("context use plant")["items"][0]["current"]
    assert shell.json("clients")["items"] == []
    assert "one node" in shell.text(f"hand-over --wait 5m --http {dead},{shell.node.http}", 2)
    assert all("--http <ADDR> " in shell.text(f"{command} -h") for command in ("ready", "hand-over"))


def test_remove_waits_until_the_new_node_votes(shell):
    view = shell.json("status")["cluster"] | {"replicas": 3, "partitions": [], "session_groups": []}
    view["nodes"] = [view["nodes"][0] | {"id": number} for number in (1, 2, 4)]
    replicas = view["meta_group"]["replicas"]
    replicas += [replicas[0] | {"node": 2, "state": "follower"}, replicas[0] | {"node": 4, "state": "learner"}]
    with HttpTarget(lambda _: Answer(200, json.dumps(view).encode())) as node:
        line = f"remove 3 --wait 0 --http {node.url}"
        assert "a vote is missing in 1 group" in shell.text(line, 1)
        view["moves"]["paused"] = True
        assert "no other node may stop" in shell.text(line)
        replicas[2]["state"] = "follower"
        assert shell.text(line).endswith("never used again\n")
