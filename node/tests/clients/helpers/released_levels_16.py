"""State in the stored forms of feature level 16, for released_data.py. Each name begins with its `part`.

Each part reshapes the cluster, and the first one also restores it from a backup.
"""

import contextlib
import datetime
import shutil
import subprocess
import time

import raw as mqtt
from access_api import EVERYTHING, enter, listener, metric, put, store
from broker import Broker, binary, call, holdfast, until
from integration_api import Integration
from kafka_wire import Wire
from owed_messages import leave, receive
from released_levels import SESSIONS_STAY, session

CONFIG = SESSIONS_STAY + (
    'partitions = 1\nsession_groups = 1\nallow_anonymous = true\nmqtt.delayed_publish = true\nlisteners.kafka = "127.0.0.1:0"\n'
    '[listener.site]\nkind = "mqtt"\naddress = "127.0.0.1:0"\nallow_anonymous = true\nmount_point = "site/"\n')
SHAPES = {
    "flushed": {"partitions": 2, "session_groups": 2, "routing_rules": ["old/+"]},
    "logged": {"partitions": 3, "session_groups": 4, "routing_rules": ["new/+"]},
}
BACKUP = "night.backup"
LAST_BACKUP = "holdfast_last_backup_timestamp_seconds"
MUTES = {"flushed": "few_zones", "logged": "two_nodes"}
DAY = 86400
# Offsets that a restore skips.
GAP = 1 << 32
JOBS = [b"%d" % number for number in range(8)]
MEMBERS = ("a", "b", "c")
# It has the new functions, mixed arithmetic, `%` of doubles and a large pattern.
REQUIRE = r"round(abs(payload.c)) * 2 < 10 && payload.c % 2.0 < 2.0 && payload.id.trim().split(';')[0].matches(r'^\w{1,32}$')"


def node_in(directory):
    directory.mkdir(exist_ok=True)
    return Broker(directory, config=CONFIG)


def get(node, path):
    status, answer = call(node, "GET", path)
    assert status == 200, answer
    return answer


def share(node, name):
    return next(row for row in get(node, "shared_subscriptions")["items"] if row["share"] == name)


def publish_without_pubrel(node, is_repeat):
    sender = session(node, "sender", is_repeat)
    sender.send(mqtt.publish("once", b"once", 2, 7, is_repeat, version=5)).expect(mqtt.PUBREC)
    return sender


def give_up(node, part, payload):
    """Makes a dead letter of a shared subscription."""
    member = session(node, f"{part}-worker", True)
    enter(node, "publisher").publish(f"{part}/work", payload)
    member.send(b"\x40\x03" + member.message().packet_id.to_bytes(2) + b"\x80")
    until(lambda: get(node, f"shared_dead_letters/{part}-work?skip_retried=true")["items"])
    # Until the window is committed, a restart would deliver the message again.
    count = len(get(node, f"shared_dead_letters/{part}-work")["items"])
    until(lambda: share(node, f"{part}-work"), lambda row: (row["dead_letters"], row["unacknowledged"]) == (count, 0))
    leave(member)


def retry(node, part, payload):
    assert call(node, "POST", f"shared_dead_letters/{part}-work/retry", {})[1]["retried"] == 1
    member = session(node, f"{part}-worker", True)
    assert receive(member, 1) == [payload]
    leave(member)


def fill_before_reshape(node, part):
    """One of each kind of row that a reshape moves."""
    put(node, f"roles/{part}", {"rules": EVERYTHING})
    put(node, f"users/{part}", {"roles": [part], "password": "kelp"})
    assert call(node, "PUT", f"kafka/views/{part}", {"topics": [f"{part}/t/#"], "readers": [f"role:{part}"]})[0] == 204
    consumer = Wire(node)
    assert consumer.log_in(part, "kelp") == 0
    until(lambda: consumer.commit(part, part, {0: 0}) == {0})
    leave(session(node, f"{part}-absent", False).subscribe(f"{part}/t/#", 1))
    for name in MEMBERS:
        leave(session(node, f"{part}-{name}", False).subscribe(f"$share/{part}-crew/{part}/jobs/#", 1))
    publisher = enter(node, "publisher").publish(f"{part}/t/a", b"sealed").publish(f"{part}/jobs/a", b"sealed")
    publisher.publish(f"{part}/value", b"moved", retain=True).publish(f"$delayed/{DAY}/{part}/later", b"moved")
    assert call(node, "PUT", f"shared_policies/{part}-work", {"attempts_max": 3})[0] == 204
    leave(session(node, f"{part}-worker", False).subscribe(f"$share/{part}-work/{part}/work", 1))
    give_up(node, part, b"retried before")
    retry(node, part, b"retried before")
    give_up(node, part, b"retried after")
    # The restore of the first part would remove the intent.
    if part == "logged":
        leave(session(node, "receiver", False).subscribe("once", 1))
        leave(publish_without_pubrel(node, False))


def reshape(node, part):
    def groups():
        with contextlib.suppress(OSError):
            return call(node, "GET", "/readyz")[0] == 200 and len(get(node, "cluster")["session_groups"])

    until(lambda: call(node, "POST", "cluster/reshape", SHAPES[part])[0] < 300)
    until(groups, lambda count: count == SHAPES[part]["session_groups"])


def restore(backup, node):
    holdfast("restore", backup, "--data-dir", node.directory / "data")


def replace_by_backup(node):
    """The backup stays beside the data directory."""
    with (node.directory / BACKUP).open("wb") as file:
        subprocess.run([binary(), "backup", "--out", "-", "--http", node.http], stdout=file, check=True)
    node.stop()
    shutil.rmtree(node.directory / "data")
    restore(node.directory / BACKUP, node)
    node.start()


def fill_shares(node, part):
    assert call(node, "PUT", f"shared_policies/{part}-divided", {"dispatchers": 2, "strategy": "round_robin"})[0] == 204
    leave(session(node, f"{part}-divided", False).subscribe(f"$share/{part}-divided/{part}/divided/#", 1))
    leave(session(listener(node, "mqtt", 1), f"{part}-tenant", False).subscribe(f"$share/{part}-mounted/{part}", 1))
    publisher = enter(node, "publisher").publish(f"site/{part}", b"mounted")
    for job in JOBS:
        publisher.publish(f"{part}/divided/{job.decode()}", job)
    retry(node, part, b"retried after")
    give_up(node, part, b"not retried")


def fill_expressions(node, part):
    put(node, f"topic_rules/{part}", {"filter": f"{part}/ruled", "require": REQUIRE})
    leave(session(node, f"{part}-out", False).subscribe(f"{part}/out", 1))
    publish = {"topic": f"{part}/out", "value": "round(payload.c * 9 / 5 + 32)"}
    republish = Integration(node, part).put(
        kind="republish", topics=[f"{part}/in"], when="abs(payload.c) > 10", when_error="dead_letter", publish=publish)
    republish.wait_state("running")
    enter(node, "publisher").publish(f"{part}/in", b'{"c":"text"}')
    republish.wait_counts(dead_letter=1)
    assert republish.post("dead_letters/retry")["retried"] == 1
    republish.wait_counts(dead_letter=2)


def fill_gap(node, part):
    """Leaves a reader in the middle of the offsets that the restore has skipped. Only the list of gaps gives its lag."""
    reader = Integration(node, f"{part}-gap").put(kind="republish", topics=[f"{part}/t/#"], publish={"topic": "unused"})
    reader.wait_state("running")
    reader.post("pause")
    reader.wait_state("paused")
    reader.post("seek", to={"1": get(node, "cluster")["partitions"][1]["first_offset"] + GAP // 2})
    reader.wait(lambda status: status["lag"]["messages"])


def fill(node, part):
    """Returns the clients that have to stay connected, which are none."""
    fill_before_reshape(node, part)
    reshape(node, part)
    enter(node, "publisher").publish(f"{part}/t/a", b"open").publish(f"{part}/jobs/a", b"open")
    if part == "flushed":
        replace_by_backup(node)
    enter(node, "publisher").publish(f"{part}/t/a", b"last")
    fill_shares(node, part)
    fill_expressions(node, part)
    fill_gap(node, part)
    assert call(node, "PUT", f"health/mutes/{MUTES[part]}", {"seconds": 30 * DAY})[0] == 200
    for result in ({"bytes": 0, "error": "no room"}, {"bytes": 4711}):
        assert call(node, "POST", "backup/result", {"destination": f"{part}.backup"} | result)[0] == 204
    # Cursors are committed a little later.
    time.sleep(3)
    return []


def check_shape(node, part):
    cluster = get(node, "cluster")
    assert (len(cluster["partitions"]), cluster["sealed_partitions"], len(cluster["session_groups"])) == (6, 3, 4)
    assert cluster["routing_rules"] == ["new/+"]
    restored = cluster["partitions"][1]
    assert restored["next_offset"] - restored["first_offset"] == GAP + restored["messages"]
    lag = Integration(node, f"{part}-gap").wait(lambda status: status["lag"]["messages"])["lag"]
    assert lag["messages"] < 1000


def check_moved_rows(node, part, backlog):
    assert receive(session(node, f"{part}-absent", True), len(backlog)) == backlog
    message = enter(node, "user", (part, "kelp")).subscribe(f"{part}/value").message()
    assert (message.payload, message.retain) == (b"moved", True)
    assert len(get(node, f"delayed?filter={part}/later")["items"]) == 1
    group = until(lambda: call(node, "GET", f"kafka/groups/{part}"), lambda found: found[0] == 200)[1]
    committed = [position["committed"] for position in group["views"][0]["partitions"]]
    assert (committed[0], committed[-1]) == (0, get(node, "cluster")["partitions"][-1]["first_offset"])
    assert [member["client_id"] for member in share(node, f"{part}-crew")["members"]] == [f"{part}-{name}" for name in MEMBERS]
    assert receive(session(node, f"{part}-b", True), 2) == [b"sealed", b"open"]


def check_stored_intent(node):
    sender = publish_without_pubrel(node, True)
    sender.acknowledge(mqtt.PUBREL, 7).expect(mqtt.PUBCOMP)
    sender.publish("once", b"new", 2, 7)
    assert receive(session(node, "receiver", True), 2) == [b"once", b"new"]


def check_shares(node, part):
    assert get(node, f"shared_policies/{part}-divided")["dispatchers"] == share(node, f"{part}-divided")["dispatchers"] == 2
    assert sorted(receive(session(node, f"{part}-divided", True), len(JOBS))) == JOBS
    assert share(node, f"site:{part}-mounted")["plain_share"] == f"{part}-mounted"
    assert receive(session(listener(node, "mqtt", 1), f"{part}-tenant", True), 1) == [b"mounted"]
    assert [bool(letter["retried"]) for letter in get(node, f"shared_dead_letters/{part}-work")["items"]] == [True, True, False]
    retry(node, part, b"not retried")


def check_expressions(node, part):
    publisher = enter(node, "publisher")
    payloads = (b'{"c":-4.4,"id":" a;-"}', b'{"c":-4.6,"id":" a;-"}', b'{"c":-4.4,"id":"-;a"}')
    assert [store(publisher, f"{part}/ruled", payload) for payload in payloads] == [0, 0x99, 0x99]
    republish = Integration(node, part)
    assert [bool(letter["retried"]) for letter in republish.call("GET", "/dead_letters")["items"]] == [True, False]
    for payload in (b'{"c":"text"}', b'{"c":-9}', b'{"c":-21}'):
        publisher.publish(f"{part}/in", payload)
    assert receive(session(node, f"{part}-out", True), 1) == [b"-6"]
    until(lambda: len(republish.call("GET", "/dead_letters")["items"]) == 3)


def check_records(node, part):
    assert MUTES[part] in [mute["code"] for mute in get(node, "health")["muted"]]
    audit = {(change["kind"], change["name"]): row["time"] for row in get(node, "audit")["items"] for change in row["changes"]}
    assert {("backup", f"{part}.backup"), ("backup_failed", f"{part}.backup: no room")} <= audit.keys()
    until(lambda: f"\n{LAST_BACKUP} " in get(node, "/metrics"))
    assert abs(metric(node, LAST_BACKUP) - datetime.datetime.fromisoformat(audit["backup", "logged.backup"]).timestamp()) < 2
    assert {"backup", "backup_failed", "node_stopped"} <= {event["kind"] for event in get(node, "cluster/events")["items"]}


def check(node, part):
    check_shape(node, part)
    check_moved_rows(node, part, [b"sealed", b"open", b"last"])
    if part == "logged":
        check_stored_intent(node)
    check_shares(node, part)
    check_expressions(node, part)
    check_records(node, part)


def check_backup(node):
    """`node` was restored from BACKUP."""
    check_moved_rows(node, "flushed", [b"sealed", b"open"])
