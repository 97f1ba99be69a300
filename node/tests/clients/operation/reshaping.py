"""`holdfast reshape` on real nodes: what is stored stays, and the operator is told what happens."""

import contextlib
import json
import subprocess

import pytest
import raw as mqtt
from access_api import add_user, allow_anonymous, attempt, enter, findings
from broker import Broker, binary, call, holdfast, until
from integration_api import publish_all
from outages import settled
from tab import Tab, chromium, expect

from cluster import wait_for_preferred_leaders

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
DEVICES = [f"d{number}" for number in range(12)]
SMALL = "partitions = 2\nsession_groups = 2\nworkers = 1\n"
SETTINGS = "allow_anonymous = true\nmqtt.delayed_publish = true\n"


@pytest.fixture
def node(tmp_path):
    node = Broker(tmp_path, config=SMALL + SETTINGS)
    node.start()
    yield node
    node.stop()


def run(node, *arguments):
    done = subprocess.run([binary(), *arguments, "--http", node.http], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def shape(node):
    view = call(node, "GET", "cluster")[1]
    sealed = view["sealed_partitions"]
    return len(view["partitions"]) - sealed, sealed, len(view["session_groups"]), view["routing_rules"]


def wait_until_serving(node):
    def is_ready():
        with contextlib.suppress(OSError):
            return call(node, "GET", "/readyz")[0] == 200

    until(is_ready)


def reshape(nodes, *flags):
    until(lambda: run(nodes[0], "reshape", *flags, "--dry-run"), lambda result: result[0] == 0)
    code, text = run(nodes[0], "reshape", *flags)
    assert code == 0 and "serves again" in text, text
    for node in nodes:
        wait_until_serving(node)
    return text


def leave(client):
    client.send(b"\xe0\0").end()


def subscribe_all(node):
    for device in DEVICES:
        leave(enter(node, device, durable=True).subscribe(f"device/{device}/#", 1))
    leave(enter(node, "backend", durable=True).subscribe("$share/crew/device/+/set", 1))


def publish_round(node, number):
    publish_all(node, ((f"device/{device}/set", b"%d" % (5 * number + step)) for step in range(5) for device in DEVICES))
    enter(node, "").publish(f"state/{number}", b"kept", retain=True).close()


def receive(client, count):
    messages = [client.message() for _ in range(count)]
    for message in messages:
        client.acknowledge(mqtt.PUBACK, message.packet_id)
    return messages


def expect_rounds(node, rounds):
    for device in DEVICES:
        client = enter(node, device, durable=True)
        assert [int(one.payload) for one in receive(client, 5 * rounds)] == list(range(5 * rounds))
        leave(client.nothing())
    backend, jobs = enter(node, "backend", durable=True), {}
    for _ in range(5 * rounds * len(DEVICES)):
        [job] = receive(backend, 1)
        jobs.setdefault(job.topic, []).append(int(job.payload))
    assert list(jobs.values()) == [list(range(5 * rounds))] * len(DEVICES)
    reader = enter(node, "").subscribe("state/#", 1)
    assert sorted(one.topic for one in receive(reader, rounds)) == [f"state/{number}" for number in range(rounds)]
    history = json.loads(holdfast("messages", "device/d3/#", "--from", "1h", "--json", "--http", node.http))
    assert len(history["items"]) == 5 * rounds


def test_one_node_is_reshaped_twice_restarts_with_its_old_settings_and_is_restored(node, tmp_path):
    allow_anonymous(node)
    login, process = add_user(node, "ann"), node.process.pid
    subscribe_all(node)
    publish_round(node, 0)
    enter(node, "").publish("$delayed/3600/later", b"soon").close()
    reshape([node], "--partitions", "3", "--session-groups", "4", "--routing-rules", "device/+")
    publish_round(node, 1)
    reshape([node], "--routing-rules", "")
    publish_round(node, 2)
    assert (shape(node), node.process.pid, node.process.poll()) == ((3, 5, 4, []), process, None)
    copy = Broker(tmp_path / "copy", config=SMALL + SETTINGS)
    copy.directory.mkdir()
    holdfast("backup", "--out", copy.directory / "data", "--http", node.http)
    node.restart()
    copy.start()
    try:
        for one in (node, copy):
            assert attempt(one, "user", login)[1] == 0
            assert "later" in holdfast("delayed", "list", "--http", one.http)
            expect_rounds(one, 3)
            assert run(one, "status", "--check")[0] == 0
    finally:
        copy.stop()


def test_trace_and_client_show_tell_the_truth_about_an_absent_session_across_reshapes(node):
    def trace(topic, client_id="away"):
        return call(node, "GET", f"clients/{client_id}/trace?topic={topic}")[1]["sentence"]

    away = enter(node, "away", durable=True).subscribe("t/#", 1)
    publish_all(node, [("t/read", b"")])
    receive(away, 1)
    publish_all(node, [("t/sent", b"")])
    away.message()
    leave(away)
    for waiting, partitions in enumerate("345"):
        reshape([node], "--partitions", partitions)
        assert call(node, "GET", "clients/away/rates")[1]["waiting"] == waiting
        for earlier in range(waiting):
            assert "The message waits for away" in trace(f"t/{earlier}")
        assert "was sent, and not acknowledged" in trace("t/sent")
        assert "does not wait for it" in trace("t/read")
        publish_all(node, [(f"t/{waiting}", b"")])
    assert "3 messages wait for it" in run(node, "client", "show", "away")[1]
    leave(enter(node, "late", durable=True).subscribe("t/#", 1))
    assert "after the message was sent" in trace("t/0", "late")
    away = enter(node, "away", durable=True)
    assert [one.topic for one in receive(away, 4)] == ["t/sent", "t/0", "t/1", "t/2"]
    leave(away)
    until(lambda: trace("t/0"), lambda sentence: "received the message, and acknowledged it" in sentence)
    assert call(node, "GET", "clients/away/rates")[1]["waiting"] == 0


def test_a_qos_2_message_without_pubrel_is_delivered_once_and_a_will_is_published(node):
    leave(enter(node, "reader", durable=True).subscribe("once/#", 1))
    sender = enter(node, "sender", durable=True, will=mqtt.Will("once/will", b"gone", 1))
    sender.send(mqtt.publish("once/a", b"one", 2, 7, version=5)).expect(mqtt.PUBREC, 7)
    reshape([node], "--partitions", "5", "--session-groups", "6")
    assert sender.end() == 0x9C
    sender = enter(node, "sender", durable=True)
    sender.send(mqtt.publish("once/a", b"one", 2, 7, dup=True, version=5)).expect(mqtt.PUBREC, 7)
    sender.acknowledge(mqtt.PUBREL, 7).expect(mqtt.PUBCOMP, 7)
    sender.publish("once/a", b"two", 2, 7)
    assert [one.payload for one in receive(enter(node, "reader", durable=True), 3)] == [b"one", b"gone", b"two"]


def test_a_dry_run_names_what_is_lost_and_wrong_numbers_change_nothing(node):
    member = enter(node, "member").subscribe("$share/crew/jobs/#", 1)
    leave(enter(node, "durable", durable=True).subscribe("$share/safe/jobs/#", 1))
    _, text = until(lambda: run(node, "reshape", "--nodes-expected", "25", "--dry-run"),
                    lambda result: "$share/crew" in result[1])
    assert "64 partitions (and 2 sealed), 32 session groups" in text and "Kafka" in text and "$share/safe" not in text
    for flags, cause in [(["--partitions", "1"], "can only rise"), (["--session-groups", "3"], "multiple"),
                         (["--partitions", "1023"], "room for 1022"), (["--routing-rules", "a/#"], "not a valid routing rule")]:
        code, text = run(node, "reshape", *flags)
        assert code == 1 and cause in text, text
    assert run(node, "reshape")[0] == 2
    assert run(node, "reshape", "--partitions", "2") == (0,
        "nothing to do: the cluster has 2 partitions, 2 session groups, no routing rules\n")
    assert shape(node) == (2, 0, 2, [])
    member.nothing()


def test_a_node_that_would_not_start_again_is_an_obstacle(node):
    until(lambda: run(node, "reshape", "--partitions", "4", "--dry-run")[0] == 0)
    [settings] = node.directory.glob("*.toml")
    settings.write_text("wrkers = 2\n" + settings.read_text())
    code, text = run(node, "reshape", "--partitions", "4")
    assert code == 1 and "Node 1 would not start" in text and "wrkers" in text, text
    assert shape(node) == (2, 0, 2, [])


def test_a_dead_letter_of_a_sealed_partition_is_retried_once_and_new_partitions_count_as_complete(node):
    def retry():
        return holdfast("shared", "retry", "crew", "--http", node.http).strip()

    holdfast("shared", "set", "crew", "--http", node.http)
    member = enter(node, "member", durable=True).subscribe("$share/crew/jobs/#", 1)
    enter(node, "").publish("jobs/a", b"bad").publish("$delayed/3600/later", b"soon").close()
    member.send(b"\x40\3" + member.message().packet_id.to_bytes(2, "big") + b"\x99")
    until(lambda: call(node, "GET", "shared_dead_letters/crew")[1]["items"])
    [delayed] = call(node, "GET", "delayed")[1]["items"]
    reshape([node], "--partitions", "3")
    assert retry() == "1 sent again"
    assert receive(enter(node, "member", durable=True), 1)[0].payload == b"bad"
    reshape([node], "--partitions", "4")
    assert retry().startswith("0 sent again; 1 retried before")
    assert call(node, "GET", "shared_dead_letters/crew")[1]["items"][0]["retried"]
    assert not call(node, "GET", "shared_dead_letters/crew?skip_retried=true")[1]["items"]
    status, problem = call(node, "POST", "delayed/cancel", {"ids": [delayed["id"]]})
    assert status == 400 and "before a reshape" in problem["detail"]
    assert not call(node, "GET", "messages?from=first")[1].get("complete_since")
    assert "No message is stored" in call(node, "GET", "clients/member/trace?topic=jobs/never")[1]["sentence"]


def test_four_nodes_follow_the_advice_of_a_finding_but_not_while_one_is_down(tmp_path):
    with settled(tmp_path, 4, session_groups=2) as numbered:
        nodes = list(numbered.values())
        subscribe_all(nodes[1])
        publish_round(nodes[2], 0)
        assert "`holdfast reshape --nodes-expected 4`" in findings(nodes[0])["few_partitions"]["advice"]
        nodes[3].kill()
        until(lambda: run(nodes[0], "reshape", "--nodes-expected", "4", "--dry-run"),
              lambda result: "cannot begin now. Node" in result[1])
        assert call(nodes[0], "POST", "cluster/reshape", {"nodes_expected": 4})[0] == 409
        nodes[3].start()
        # The command refuses to begin while a group hands over to the node that has returned.
        wait_for_preferred_leaders(nodes)
        cluster_id = call(nodes[0], "GET", "cluster")[1]["cluster_id"]
        reshape(nodes, "--nodes-expected", "4")
        assert [shape(node) for node in nodes] == [(8, 4, 4, [])] * 4
        assert call(nodes[3], "GET", "cluster")[1]["cluster_id"] == cluster_id
        publish_round(nodes[3], 1)
        # A reshape restarts all nodes, so the leaders move afterwards.
        wait_for_preferred_leaders(nodes)
        expect_rounds(nodes[2], 2)
        until(lambda: run(nodes[0], "status", "--check"), lambda result: result[0] == 0)


def test_the_console_shows_the_effects_and_reshapes(node):
    until(lambda: run(node, "reshape", "--partitions", "4", "--dry-run")[0] == 0)
    with chromium() as browser:
        page = Tab.of_operator(browser, node).page
        page.goto(f"http://{node.http}/#/cluster")
        page.get_by_role("button", name="Reshape", exact=True).click()
        page.get_by_label("Partitions", exact=True).fill("4")
        page.get_by_label("Routing rules").fill("device/+, site/+")
        page.get_by_role("button", name="Show the effects").click()
        expect(page.get_by_text("their wills are published")).to_be_visible()
        assert shape(node) == (2, 0, 2, [])
        page.get_by_role("button", name="Reshape the cluster").click()
        expect(page.get_by_text("partition 5", exact=True)).to_be_visible(timeout=60_000)
    assert shape(node) == (4, 2, 2, ["device/+", "site/+"])
