"""Views, the limits of a fetch, and requests that are cut, too large or changed."""

import random
import struct
import subprocess

import pytest
import raw as mqtt
from access_api import enter, metric, refusal, store
from broker import binary, call, holdfast, until
from integration_api import publish_all, running
from kafka_clients import LISTENER, address, by_kcat, ends_of, group_of, kcat, put_view
from kafka_wire import Wire, advance, batches, fetch_request, produce_request, request, samples, string
from tab import Tab, chromium

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("kafka"), LISTENER + "partitions = 1\nsession_groups = 3\n") as broker:
        yield broker


@pytest.fixture
def end(node, name):
    put_view(node, name)
    return Wire(node).fetch(name, {0: 0})[0].end


def test_a_fetch_waits_for_its_view_and_ends_with_a_marker_behind_other_records(node, name, end):
    wire, pump = Wire(node).send(fetch_request(name, {0: end}, wait=30_000)), enter(node, name)
    store(pump, "other")
    store(pump, name)
    assert batches(wire.fetched()[0].data) == [(end + 1, end + 1, 1, False)]
    store(pump, "other")
    assert batches(wire.fetch(name, {0: end})[0].data)[1:] == [(end + 2, end + 2, 1, True)]
    assert wire.fetch(name, {0: end + 3})[0] == (0, end + 3, 0, b"")
    assert [part.error for part in wire.fetch(name, {0: end + 4, 1: 0}).values()] == [1, 3]


def test_an_answer_keeps_its_limits_but_always_has_the_first_record(node, name, end):
    publish_all(node, [(name, bytes(200_000))] * 50)
    counts = [advance({}, Wire(node).fetch(name, {0: end}, bytes_max=limit)) for limit in (1, 500_000, 1 << 30)]
    assert counts == [1, 2, (8 << 20) // 200_000]


def test_consumers_that_do_not_read_get_only_so_many_large_records_and_stop_no_small_one(node, name, end):
    stalled = [Wire(node).send(fetch_request(name, {0: end}, wait=5_000)) for _ in range(30)]
    publish_all(node, [(name, bytes(8_000_000)), (name, b"small")])
    assert 8_000_000 < sum(int.from_bytes(wire.input.read(4)) for wire in stalled) < 128 << 20
    assert advance({}, Wire(node).fetch(name, {0: end + 1})) == 1
    stalled.clear()
    assert advance({}, Wire(node).fetch(name, {0: end}, wait=30_000)) == 1


def test_a_refused_member_leaves_no_group_and_a_group_can_drop_a_view(node, name, end):
    assert Wire(node).ask(request(11, 0, string(name) + bytes(12))).take("h") == (26,)
    assert call(node, "GET", f"kafka/groups/{name}")[0] == 404
    assert Wire(node).commit(name, name, {0: end}) == {0}
    holdfast("group", "remove", name, "--view", name, "--http", node.http)
    assert group_of(node, name)["views"] == []


def test_the_topic_index_gives_the_records_that_a_scan_gives(node, name, end):
    wanted = [0, 30_000, 65_535 - end, 65_536 - end, 100_000, 100_001, 139_999]
    publish_all(node, ((f"{name}/x" if number in wanted else "other", b"") for number in range(140_000)))
    for _ in range(5):
        assert [one.offset - end for one in by_kcat(node, name)] == wanted


def test_expired_messages_and_unwanted_copies_are_left_out(node, name, end):
    put_view(node, f"{name}-bare", f"{name}/#", qos0="skip", headers=False)
    pump = enter(node, name).send(mqtt.publish(name, b"copy", version=5))
    store(pump, name, b"brief", props=b"\2\0\0\0\1")
    store(pump, name, b"stored")
    until(lambda: [one.value for one in by_kcat(node, name)] == ["copy", "stored"])
    assert by_kcat(node, f"{name}-bare") == [(0, end + 2, name, "stored", [])]


@pytest.mark.usefixtures("end")
def test_a_damaged_request_closes_only_its_own_connection(node, name):
    bystander, chance = Wire(node), random.Random(47)
    for frame in samples(name):
        assert Wire(node).ask(frame) and bystander.fetch(name, {0: 0}, bytes_max=1)[0].error == 0
        for length in range(len(frame)):
            assert Wire(node).ask(frame[:length]) is None, (frame, length)
        for _ in range(30):
            changed, at = bytearray(frame), chance.randrange(len(frame))
            changed[at : at + 4] = chance.choice([b"\x7f\xff\xff\xff", b"\xff" * 4, chance.randbytes(4)])
            Wire(node).send(changed)
    for start, reason in [
        (struct.pack(">i", 20_000), "16 KiB"),
        (mqtt.connect("x"), "speaks MQTT"),
        (b"\x16\3\1\2\0", "speaks TLS"),
    ]:
        assert Wire(node, before=start).receive() is None
        assert reason in str(call(node, "GET", "access/refusals")[1])
    assert bystander.ask(request(18, 9)).take("hi") == (35, 19)
    bystander.socket.sendall(struct.pack(">i", (1 << 20) + 1))
    assert bystander.receive() is None
    until(lambda: metric(node, "holdfast_kafka_connections") == 0)


def test_offsets_end_with_their_view_whose_topics_cannot_change(node, name, end):
    wire, odd = Wire(node), f'{name} "\\'
    assert [
        wire.commit(group, name, {0: end}, "x" * size) for group, size in [(odd, 256), (name, 0), (name, 257), ("a\n", 0)]
    ] == [{0}, {0}, {12}, {24}]
    store(enter(node, name), name)
    until(lambda: group_of(node, name)["behind"] == 1)
    call(node, "GET", "kafka/groups")
    assert metric(node, f'holdfast_kafka_group_behind{{group="{name} \\"\\\\",view="{name}"}}') == 1
    assert call(node, "PUT", f"kafka/views/{name}", {"topics": ["#"]})[0] == 409
    holdfast("view", "remove", name, "--yes", "--http", node.http)
    put_view(node, name, "#")
    assert group_of(node, name)["views"] == []
    until(lambda: f'group="{name}"' not in call(node, "GET", "/metrics")[1])


@pytest.mark.parametrize(
    "wrong",
    [
        {"topics": []},
        {"topics": ["a/#/b"]},
        {"topics": ["$SYS/#"]},
        {"readers": ["ann"]},
        {"qos0": "drop"},
        {"backlog_max": "much"},
        {"backlog_age": "0s"},
        {"filter": "#"},
    ],
)
def test_a_wrong_setting_of_a_view_is_named(node, wrong):
    status, problem = call(node, "PUT", "kafka/views/wrong", {"topics": ["#"]} | wrong)
    assert status == 400 and next(iter(wrong)) in problem["detail"], problem


def test_produce_is_refused_and_a_user_has_a_hundred_groups(tmp_path):
    with running(tmp_path, LISTENER + "partitions = 1\n") as node:
        put_view(node, "v", "#")
        assert "Policy violation" in kcat(address(node), "-Pt", "v", input="x\n").stderr
        assert Wire(node).ask(produce_request("v", 0)) is None and ends_of(node, "v") == {0: 0}
        refusal(node, "can only read")
        assert [Wire(node).commit(f"g{number}", "v", {0: 0}) for number in range(101)] == [{0}] * 100 + [{44}]


@pytest.mark.parametrize(
    ("settings", "mistake"),
    [
        ('listeners.kafka = "0.0.0.0:0"', "listeners.kafka_advertise"),
        (LISTENER + 'listeners.kafka_advertise = "PLAINTEXT://a:1"', "is not an address"),
        (LISTENER + 'listeners.kafka_advertise = "9092"', "is not an address"),
        ('listener.a = {kind = "kafka", address = "127.0.0.1:0", mount_point = "a/"}', "mount_point"),
        ('listener.a = {kind = "kafka", address = "[::]:0", advertise = "[::1]:9092"}', None),
        ('listener.kafka = {kind = "mqtt", address = "127.0.0.1:0"}', None),
    ],
)
def test_the_settings_of_a_listener_are_checked(tmp_path, settings, mistake):
    (tmp_path / "node.toml").write_text("allow_anonymous = true\n" + settings)
    done = subprocess.run(
        [binary(), "check-config", "--config", tmp_path / "node.toml"], capture_output=True, text=True, check=False
    )
    assert bool(done.returncode) == bool(mistake) and (mistake or "") in done.stderr, done


def test_the_console_makes_a_view_whose_command_reads_it_and_resets_a_group(node, name):
    with chromium() as browser:
        tab = Tab.of_operator(browser, node)
        tab.open("kafka/views?new=1").fill({"Name": name, "Topic filters": f"{name}/#"})
        tab.click("Save")
        tab.row(name).click()
        tab.sees(f"-t {name}")
        assert not tab.violations()
        store(enter(node, name), name, b"hello")
        assert subprocess.check_output(tab.main.locator("pre").inner_text() + " -e", shell=True, text=True) == f"{name} hello\n"
        by_kcat(node, name, f"<b>{name}")
        tab.open("kafka").row(f"<b>{name}").click()
        tab.click("Reset", "To the oldest", "Reset it")
        tab.sees("1 message behind")
        assert not tab.violations() and not tab.faults
