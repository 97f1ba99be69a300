"""What an operator is told when things go wrong, and what is still known after a restart."""

import concurrent.futures
import json
import time

import pytest
import raw as mqtt
from access_api import add_user, administer, attempt, bearer, enter, findings, put, refusal
from broker import call, holdfast, until
from integration_api import TIME_LIMIT, Integration, publish_all, running, running_cluster
from shell import Shell
from tab import Tab, chromium

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def get(node, path):
    status, answer = call(node, "GET", path, headers=bearer((node.directory / "data/operator.key").read_text().strip()))
    assert status == 200, answer
    return answer


def lose_majority(nodes, tab):
    """Kills two nodes. The third cannot tell whether a token or login is withdrawn, and tells them only the cause."""
    def codes(health):
        return {finding["code"] for finding in health["findings"]}

    node, shell, login = nodes[1], Shell(nodes[1]), {"name": "ann", "password": "kelp and seaweed"}
    token = call(node, "POST", "tokens", {"name": "t", "role": "admin"}, administer(node))[1]["token"]
    shell.environment["HOLDFAST_TOKEN"] = token
    assert tab.context.request.post(tab.base + "api/v1/login", data=login).ok
    nodes[2].kill()
    nodes[3].kill()
    sentence = "Nodes 2 and 3 do not respond. Start one of them."
    # The cause is known before the lease ends.
    health = until(lambda: get(node, "health"), lambda health: "not_serving" in codes(health))
    assert health["sentence"] == sentence and "mass_disconnect" in codes(health)
    text = until(lambda: shell.text("status --check", 2), lambda text: "\n  Node 3 is down." in text)
    assert text.startswith(sentence) and "another node" not in text and "epoch" not in text and "disconnected" not in text
    assert shell.text("status").startswith(sentence)
    for path in ("rates", "stream", "cluster/events", "clients"):
        assert call(node, "GET", path, headers=bearer(token))[0] == 503, path
    tab.open("overview", sentence).sees("shows only the state of the nodes")
    status, problem = call(node, "POST", "login", login)
    assert status == 503 and problem["detail"].startswith(sentence) and "holdfast status --data-dir" in problem["detail"]
    assert call(node, "POST", "login", login | {"password": "wrong"})[0] == 401


def test_a_lockout_and_a_lost_majority_are_named_and_remembered(tmp_path, connect):
    def kinds():
        return [event["kind"] for event in get(nodes[2], "cluster/events")["items"]]

    def published(since):
        answer = get(nodes[3], f"rates/history?since={since}")
        return sum(step["published"] for step in answer["steps"]), answer["step_seconds"]

    with running_cluster(tmp_path) as nodes:
        node, shell = nodes[1], Shell(nodes[1])
        until(lambda: get(node, "cluster")["feature_level"] >= 10 and get(node, "rates")["steps"])
        Integration(node).put(kind="http", url="http://127.0.0.1:9", topics=["none"]).post("pause")
        connect("worker", node, session=True).subscribe("$share/erp/orders", 1)
        clients = [enter(nodes[1 + n % 3], f"pump-{n}") for n in range(30)]
        publish_all(node, [("t", b"")] * 50)
        wanted = {"node/3/cpu", "node/1/memory", "integration/out/lag", "shared/erp/orders/behind"}
        until(lambda: get(node, "rates/history?since=-1h&series=")["steps"][-1], lambda step: wanted <= set(step["series"]))
        put(node, "providers/lock", {"scram": {}})
        assert attempt(node, "pump-0")[1] == 0x87
        until(lambda: "mass_disconnect" in findings(node) and get(node, "health")["sentence"].startswith("All 3"))
        assert shell.json("status --check", 1)["level"] == "warn"
        until(kinds, lambda found: "mass_disconnect" in found and "access_changed" in found[found.index("mass_disconnect"):])
        until(lambda: published("-1h"), (5, 10).__eq__)

        with chromium() as browser:
            lose_majority(nodes, Tab(browser, f"http://{node.http}/", user=None))
        node.stop()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(lambda one: one.start(), nodes.values()))

        until(kinds, lambda found: "mass_disconnect" in found and "no_majority" in found)
        until(lambda: published("-1h"), (5, 10).__eq__)
        assert published("-2h")[0] > 0 and published("-2h")[1] == 60
        assert [event["kind"] for event in get(nodes[3], "clients/pump-0/events")["items"]] == ["refused", "closed", "connected"]
        attempt(node, "pump-0")
        assert [(row["client_id"], row["count"]) for row in get(nodes[2], "access/refusals")["items"]] == [("pump-0", 2)]
        for client in clients:
            client.close()


def test_rates_are_kept_for_seven_days(tmp_path):
    with running(tmp_path) as node:
        node.stop()
        folder, hour = tmp_path / "data/monitor/rates", int(time.time()) // 3600
        folder.mkdir(parents=True, exist_ok=True)
        for days in (6, 8):
            (folder / f"{hour - 24 * days}.jsonl").write_text(json.dumps({
                "time": (hour - 24 * days) * 3_600_000, "steps": 6, "clients": days, "activity": {"refused": {"quota": 30}}}))
        node.start()
        [step] = until(lambda: get(node, "rates/history?until=-1d")["steps"])
        assert (step["clients"], step["refused"]) == (6, 0.5)
        until(lambda: not (folder / f"{hour - 24 * 8}.jsonl").exists())


def test_a_forbidden_publish_and_a_block_show_with_their_cause(tmp_path):
    holdfast("passwd", tmp_path / "passwords", "filed")
    (tmp_path / "acl").write_text("user filed\ntopic write open\n")
    with running(tmp_path, f'access.password_file = "{tmp_path}/passwords"\naccess.acl_file = "{tmp_path}/acl"\n') as node:
        login, shell = add_user(node, "ann", rules=[{"deny": "publish", "topic": "a/#"}]), Shell(node)
        for client_id, topic, rule in [("one", "a/b", "`deny a/#` of the role ann"), ("two", "c", "no rule of the role ann")]:
            device = mqtt.Raw(node)
            device.send(mqtt.connect(client_id, 4, False, login=login)).expect(mqtt.CONNACK)
            device.send(mqtt.publish(topic, b"x") * 1000)
            assert refusal(node, rule)["client_id"] == client_id
            assert rule in until(lambda name=client_id: shell.text(f"client events {name}"), lambda text: "dropped" in text)
            assert get(node, f"clients/{client_id}/rates")["sentence"].startswith(f"Its messages to {topic} are dropped")
        assert [row["topic"] for row in get(node, "drops?reason=not_authorized")["items"]] == ["c", "a/b"]
        assert len(get(node, "access/refusals?limit=1")["items"]) == 1
        assert "1 more" in shell.text("refusals --limit 1") and "may be more" in shell.text("clients --limit 1")
        put(node, "blocks/user/ann", {})
        assert get(node, "clients/one/events")["block"] == {"kind": "user", "value": "ann"} and "blocked" in shell.text("clients")
        assert [shell.json(f"access test --user filed --publish {topic}")["allowed"] for topic in ("open", "c")] == [True, False]

        # Floods of refusals and of audit records hide nothing.
        for number in range(700):
            attempt(node, f"{number:0200}", ("ann", "any"))[0].close()
        flood = get(node, "access/refusals")
        assert flood["more"] > 0 and flood["more"] + len(flood["items"]) == 702
        assert [row["client_id"] for row in shell.json("refusals --contains a/b")["items"]] == ["one"]
        for _ in range(210):
            assert call(node, "POST", "publish", {"topic": "t", "payload": ""})[0] == 204
        assert "the block" in shell.text("events")

        node.stop()
        node.start()
        until(lambda: [row["topic"] for row in get(node, "drops?reason=not_authorized")["items"]], ["c", "a/b"].__eq__)


def test_absent_clients_have_their_own_counts_and_a_gone_publisher_its_name(tmp_path, connect):
    with running(tmp_path) as node:
        for name in ("idle", "busy"):
            client = connect(name, node, session=True)
            client.subscribe(f"+/{name}", 1)
            client.disconnect()
        sender, shell = connect("sender", node), Shell(node)
        for _ in range(7):
            sender.publish("a/busy", "", 1)
        sender.disconnect()
        until(lambda: [(one["client_id"], one["waiting"]) for one in shell.json("clients")["items"]],
              [("busy", 7), ("idle", 0)].__eq__)
        assert "last stored message" in (text := shell.text("trace busy a/busy")) and "QoS 0 is not stored" in text
        until(lambda: (tmp_path / "data/monitor/clients").exists())
        node.stop()
        node.start()
        until(lambda: {one["client_id"] for one in get(node, "messages")["items"]} == {"sender"})
