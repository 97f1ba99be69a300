"""Operation of integrations: files and SIGHUP, secrets, and an idle cursor."""

import base64
import json
import signal

from broker import call, until
from http_target import Answer
from integration_api import TIME_LIMIT, Integration, assert_arrive, node, publish, running, target

pytestmark = TIME_LIMIT


def test_a_file_creates_changes_and_deletes_an_integration(tmp_path, target, holdfast_only):
    file = tmp_path / "in/out.toml"
    file.parent.mkdir()
    text = f'kind = "http"\ntopics = ["t/#"]\nurl = "{target.url}"\nstart = 2020-01-01T00:00:00Z\n'
    file.write_text(text)
    with running(tmp_path, f'integrations.dir = "{file.parent}"\n') as node:
        out = Integration(node)
        publish(node, [0])
        assert_arrive(target, [0])
        assert [call(node, method, out.path, {})[1]["code"] for method in ("PUT", "DELETE")] == ["in_file"] * 2
        out.post("pause")
        publish(node, [1])
        file.write_text(text + "window =")
        node.process.send_signal(signal.SIGHUP)
        until(lambda: any("out.toml is not used: line 5" in line for line in node.lines))
        file.write_text(text + "window = 7")
        node.process.send_signal(signal.SIGHUP)
        until(lambda: out.call("GET").get("window") == 7)
        assert out.status()["state"] == "paused"
        out.post("resume")
        assert_arrive(target, [0, 1])
        out.wait_counts()
        file.unlink()
        node.restart()
        until(lambda: any("its file is missing" in line for line in node.lines))
        assert out.call("GET")["source"] == "file"
        node.process.send_signal(signal.SIGHUP)
        until(lambda: call(node, "GET", out.path)[0] == 404)


def test_secrets_reach_the_target_and_no_other_place(tmp_path, target, monkeypatch, holdfast_only):
    secrets = [f"secret{number}kelp{number}forest" for number in range(10)]
    for folder in ("secrets", "in"):
        (tmp_path / folder).mkdir()
    for number in range(4):
        (tmp_path / f"secrets/s{number}").write_text(secrets[number])
    (tmp_path / "key").write_text("k" * 32)
    head = f'kind = "http"\ntopics = ["t/#"]\nurl = "{target.url}"\n'
    (tmp_path / "in/file.toml").write_text(head + f'start = "earliest"\nauth = {{ kind = "bearer", token = "{secrets[7]}" }}')
    (tmp_path / "in/broken.toml").write_text(head + f'auth = "{secrets[9]}"')
    token = Answer(200, json.dumps({"access_token": secrets[8], "token_type": "Bearer", "expires_in": 600}).encode())
    target.script = lambda request: token if request.path == "/token" else 400
    basic, oauth = {"kind": "basic", "user": "hf"}, {"kind": "oauth2", "token_url": target.url + "/token", "client_id": "hf"}
    logins = [{**basic, "password_file": "s0"}, {"kind": "bearer", "token_file": "s1"}, {**oauth, "client_secret_file": "s2"},
              {**basic, "password": secrets[4]}, {"kind": "bearer", "token": secrets[5]}, {**oauth, "client_secret": secrets[6]}]
    monkeypatch.setenv("HOLDFAST_LOG", "trace")
    config = f'access.secrets_dir = "{tmp_path}/secrets"\naccess.key_file = "{tmp_path}/key"\nintegrations.dir = "{tmp_path}/in"\n'
    with running(tmp_path, config) as node:
        outs = [Integration(node, f"n{at}").to_http(target, auth=auth, headers={"X-Key": "${secret:s3}"}) for at, auth in enumerate(logins)]
        # The mask stands for the stored secret.
        outs[4].put(**outs[4].call("GET"))
        for stolen in ({"url": "http://127.0.0.1:9"}, {"auth": {"kind": "bearer", "token_file": "sealed/AAAA"}}):
            assert call(node, "POST", outs[4].path + "/test", {"settings": {**outs[4].call("GET"), **stolen}})[0] == 400
        publish(node, [1])
        until(lambda: len(call(node, "GET", "messages?filter=$dead_letter/%23")[1]["items"]) >= 7)
        shown = [(out.call("GET"), out.post("test"), out.post("preview")) for out in outs]
        shown += [call(node, "GET", path) for path in ("integrations", "integrations/file", "audit", "messages?filter=$dead_letter/%23")]
        shown.append(node.get("/metrics"))
        # The write-ahead log is not compressed.
        node.kill()
    stored = b"".join(path.read_bytes() for path in (tmp_path / "data").rglob("*") if path.is_file())
    assert b"token_file" in stored and any("TRACE" in line for line in node.lines)
    received, visible = str([(str(one.headers), one.body) for one in target.requests]).encode(), stored + str([shown, node.lines]).encode()
    for secret in secrets:
        forms = [secret.encode(), base64.b64encode(f"hf:{secret}".encode())]
        assert any(form in received for form in forms) == (secret != secrets[9]), secret
        assert not any(form in visible for form in forms), secret


def test_the_cursor_of_an_idle_integration_follows_the_log(node, target):
    out = Integration(node).to_http(target, topics=["rare/#"])
    out.wait(lambda status: status["epoch"])
    for _ in range(3):
        publish(node, range(20))
        out.wait_counts(delivered=0)
