"""`holdfast reshape` on real nodes: what is stored stays, and the operator is told what happens."""

import contextlib
import json

import pytest
import raw as mqtt
from access_api import add_user, allow_anonymous, attempt, enter, leave
from broker import Broker, call, holdfast, run, started, until
from integration_api import publish_all
from tab import Tab, chromium, expect

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
DEVICES = [f"d{number}" for number in range(12)]
SMALL = "partitions = 2\nsession_groups = 2\nworkers = 1\n"
SETTINGS = "allow_anonymous = true\nmqtt.delayed_publish = true\n"


@pytest.fixture
def node(tmp_path):
    with started(Broker(tmp_path, config=SMALL + SETTINGS)) as node:
        yield node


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
    with started(copy):
        for one in (node, copy):
            assert attempt(one, "user", login)[1] == 0
            assert "later" in holdfast("delayed", "list", "--http", one.http)
            expect_rounds(one, 3)
            assert run(one, "status", "--check")[0] == 0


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
    assert "warning: The number of session groups never" in run(node, "reshape", "--session-groups", "4", "--dry-run")[1]
    publish_all(node, [("jobs/a", b"")])
    member.message()
    until(lambda: call(node, "GET", "shared_subscriptions")[1]["items"][0]["unacknowledged"] == 1)
    code, text = run(node, "reshape", "--partitions", "4")
    assert code == 1 and "harm: gives up 1 waiting message of $share/crew/jobs/#" in text, text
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
