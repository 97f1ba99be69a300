"""Operation of integrations: settings, files, roles, pause, seek, test, preview and secrets."""

import base64
import json
import re
import signal

import raw as mqtt
from access_api import findings
from broker import call, until
from http_target import Answer, HttpTarget
from integration_api import TIME_LIMIT, Integration, assert_arrive, load, node, numbers, publish, running, target

pytestmark = TIME_LIMIT


def test_no_request_starts_after_pause_and_resume_goes_on_at_the_cursor(node, target):
    out = Integration(node).to_http(target)
    with HttpTarget() as witness, load(node) as sent:
        Integration(node, "witness").to_http(witness)
        for status in (200, 503):
            target.script = lambda request: status
            until(lambda: sum(request.status == status for request in target.requests) > 20)
            out.post("pause")
            # The target may still read a request that had left before.
            witness.wait_accepted(len(witness.accepted) + 50)
            before = len(target.requests)
            witness.wait_accepted(len(witness.accepted) + 150)
            assert len(target.requests) == before and out.status()["state"] == "paused"
            out.post("resume")
        target.script = lambda request: 200
    assert_arrive(target, sent)
    out.wait_counts(delivered=len(sent))


def test_start_and_seek_choose_the_first_message(node, target):
    logged = []
    while len({one["time"] for one in logged}) < 4:
        publish(node, [len(logged)], topics=1)
        logged = call(node, "GET", "messages?filter=t/0")[1]["items"]
    times, count, expected = [one["time"] for one in logged], len(logged), []
    middle = sorted(set(times))[2]

    def expect_from(first):
        expected.extend(range(first, count))
        out.wait_counts(delivered=len(expected))
        assert numbers(target) == expected

    out = Integration(node).to_http(target, start="earliest")
    expect_from(0)
    out.post("seek", to=middle)
    expect_from(times.index(middle))
    out.post("seek", to={logged[0]["partition"]: 1})
    expect_from(1)
    out.post("pause")
    out.post("seek", to="earliest")
    assert out.status()["lag"]["messages"] == count
    out.post("seek", to="now")
    out.post("resume")
    expect_from(count)
    for wrong in ("soon", {}, {"999": 0}, {"0": 10**9}):
        assert call(node, "POST", "integrations/out/seek", {"to": wrong})[0] == 400
    out.call("DELETE")
    out.to_http(target, start=middle)
    expected.extend(range(times.index(middle), count))
    until(lambda: numbers(target) == expected)
    out.call("DELETE")
    until(lambda: call(node, "GET", "clients/$integration%2Fout")[0] == 404)


def test_retained_messages_come_first_and_once_and_changed_filters_keep_the_cursor(node, target, connect):
    client = connect(broker=node)
    for number in range(8):
        client.publish(f"t/{number}", str(number), number % 3, retain=True)
    publish(node, range(8, 16))
    target.script = lambda request: 503
    out = Integration(node).to_http(target, topics=["t/#", "t/3"], retained=True, window=2)
    publish(node, range(16, 24))
    node.restart()
    target.script = lambda request: 200
    out.wait_counts(delivered=16)
    out.post("pause")
    publish(node, range(24, 32))
    out.to_http(target, topics=["t/+"]).post("resume")
    assert_arrive(target, [*range(8), *range(16, 32)])
    assert len(numbers(target)) == 24


def test_a_role_limits_the_topics_and_its_loss_holds_the_integration(node, target):
    role = {"rules": [{"allow": "subscribe", "topic": "t/#"}, {"deny": "subscribe", "topic": "t/1"}]}
    assert call(node, "PUT", "access/roles/reader", role)[0] == 204
    settings = {"kind": "http", "url": target.url, "topics": ["u"], "role": "reader"}
    assert "may not subscribe" in call(node, "PUT", "integrations/out", settings)[1]["detail"]
    out = Integration(node).to_http(target, role="reader")
    assert call(node, "DELETE", "access/roles/reader")[0] == 204
    publish(node, range(6), topics=2)
    assert "no role" in out.wait_state("misconfigured")["reason"] and not target.requests
    call(node, "PUT", "access/roles/reader", role)
    out.wait_counts(delivered=3)
    assert numbers(target) == [0, 2, 4]


def test_wrong_settings_and_the_client_ids_of_integrations_are_refused(node, target, raw):
    good = {"kind": "http", "url": target.url, "topics": ["t"]}
    for field, value in [("topics", []), ("topics", ["a/#/b"]), ("topics", ["$share/g/t"]), ("window", 0), ("window", 65_536),
                         ("batch", {"size": 1}), ("start", "soon"), ("retry", {"delay": "0s"}), ("colour", 1), ("role", "x"),
                         ("auth", {"kind": "bearer", "token": "no key seals it"}), ("auth", ["bearer", "secret", None])]:
        status, problem = call(node, "PUT", "integrations/out", {**good, field: value})
        assert status == 400 and field in problem["detail"], problem
    assert call(node, "PUT", "integrations/a%2Fb", good)[0] == 400
    shown = Integration(node).put(**good).call("GET")
    saves, version = [shown, shown | {"window": 7}, shown], {"If-Match": f'"{shown["version"]}"'}
    assert [call(node, "PUT", "integrations/out", body, version)[0] for body in saves] == [204, 204, 412]
    for version, code in ((4, 0x02), (5, 0x85)):
        assert raw(node).send(mqtt.connect("$integration/out", version)).expect(mqtt.CONNACK)[1] == code
    assert call(node, "DELETE", "clients/$integration%2Fout?forget=true")[0] == 409
    schemas, (item,) = call(node, "GET", "openapi.json")[1]["components"]["schemas"], call(node, "GET", "integrations")[1]["items"]
    assert set(item) == set(schemas["IntegrationSummary"]["properties"])
    assert {*item["status"], "paused_by"} == set(schemas["IntegrationStatus"]["properties"])


def test_the_description_of_the_api_has_the_fields_of_each_kind(node):
    described = call(node, "GET", "openapi.json")[1]["components"]["schemas"]["Integration"]["properties"]
    for kind in ("http", "kafka", "mqtt", "postgres", "influx"):
        detail = call(node, "PUT", "integrations/out", {"kind": kind, "colour": 1})[1]["detail"]
        assert {"tls"} < set(re.findall(r"`(\w+)`", detail.split("expected")[1])) <= set(described)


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


def test_an_integration_with_a_backlog_is_paused_while_its_file_is_missing(tmp_path, target, holdfast_only):
    def reload_until(condition):
        node.process.send_signal(signal.SIGHUP)
        return out.wait(condition)

    file = tmp_path / "in/out.toml"
    file.parent.mkdir()
    text = f'kind = "http"\ntopics = ["t/#"]\nurl = "{target.url}"\nretry = {{ delay = "10ms", delay_max = "50ms" }}\n'
    file.write_text(text)
    with running(tmp_path, f'integrations.dir = "{file.parent}"\n') as node:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
        out, target.script = Integration(node), lambda _: 503
        publish(node, range(5))
        file.unlink()
        reload_until(lambda status: status.get("paused_by") == "missing_file")
        assert "integrations.dir" in findings(node)["integration_paused"]["detail"]
        publish(node, range(5, 10))
        target.script = lambda _: 200
        file.write_text(text)
        reload_until(lambda status: status["state"] == "running")
        assert_arrive(target, range(10))
        assert "integration_paused" not in findings(node)

        target.script = lambda _: 503
        publish(node, [10])
        file.unlink()
        reload_until(lambda status: status["state"] == "paused")
        out.call("DELETE")
        assert "integration_paused" not in findings(node)


def test_test_and_preview_send_nothing_and_move_no_cursor(node, target):
    out = Integration(node).to_http(target)
    out.post("pause")
    with load(node) as sent:
        until(lambda: len(sent) > 200)
        assert [(step["step"], step["error"]) for step in out.post("test")["steps"]] == [("resolve", None), ("connect", None)]
        until(lambda: out.post("preview")["matching"]["qos1"])
    unsaved = {"kind": "http", "url": target.url, "topics": ["t/0"]}
    shown = Integration(node, "unsaved").post("preview", settings=unsaved)["requests"]
    assert [int(json.loads(one["body"])["payload"]) for one in shown] == sent[::8][-10:]
    assert not target.requests and out.status()["lag"]["messages"] == len(sent)
    out.post("resume")
    assert_arrive(target, sent)
    assert out.post("test", send=True)["steps"][-1]["step"] == "send" and target.requests[-1].json()["topic"] == "t/test"
    target.stop()
    assert not out.post("test")["ok"]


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
