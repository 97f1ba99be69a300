"""What an operator is told when things go wrong, and what is still known after a restart."""


import pytest
import raw as mqtt
from access_api import add_user, administer, bearer, put, refusal
from broker import call, holdfast, until
from integration_api import TIME_LIMIT, running, running_cluster
from shell import Shell
from tab import Tab, chromium

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def get(node, path):
    status, answer = call(node, "GET", path, headers=bearer((node.directory / "data/operator.key").read_text().strip()))
    assert status == 200, answer
    return answer


def test_the_status_and_the_console_name_a_lost_majority(tmp_path):
    with running_cluster(tmp_path) as nodes, chromium() as browser:
        node, shell = nodes[1], Shell(nodes[1])
        # Only a real process has these figures.
        until(lambda: get(node, "rates/history?since=-1h&series=")["steps"][-1:],
              lambda steps: steps and {"node/3/cpu", "node/1/memory"} <= set(steps[0]["series"]))
        token = call(node, "POST", "tokens", {"name": "t", "role": "admin"}, administer(node))[1]["token"]
        shell.environment["HOLDFAST_TOKEN"] = token
        tab = Tab(browser, f"http://{node.http}/", user=None)
        assert tab.context.request.post(tab.base + "api/v1/login", data={"name": "ann", "password": "kelp and seaweed"}).ok
        nodes[2].kill()
        nodes[3].kill()
        sentence = "Nodes 2 and 3 do not respond. Start one of them."
        until(lambda: "not_serving" in {finding["code"] for finding in get(node, "health")["findings"]})
        # The node cannot tell whether a token or login is withdrawn, and tells them only the cause.
        text = until(lambda: shell.text("status --check", 2), lambda text: "\n  Node 3 is down." in text)
        assert text.startswith(sentence) and "another node" not in text and "epoch" not in text and "disconnected" not in text
        assert shell.text("status").startswith(sentence)
        tab.open("overview", sentence).sees("shows only the state of the nodes")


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
        assert [row["client_id"] for row in shell.json("refusals --contains a/b")["items"]] == ["one"]
        assert "the block" in shell.text("events")

        node.stop()
        node.start()
        until(lambda: [row["topic"] for row in get(node, "drops?reason=not_authorized")["items"]], ["c", "a/b"].__eq__)
