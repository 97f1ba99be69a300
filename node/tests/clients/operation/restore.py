"""A restored cluster owes what was acknowledged before its backup began, and all that is published afterwards."""

import contextlib
import json
import shutil
import struct

import kafka_wire as kafka
import pytest
import raw as mqtt
from access_api import enter, leave
from broker import call, holdfast, until, view
from database_servers import Postgres
from http_target import HttpTarget
from integration_api import Integration, numbers, publish, running
from integration_exactly_once import save as save_table
from integration_republish import handled, outputs, save
from kafka_clients import LISTENER, put_view
from outages import settled, voters
from shell import Shell
from slow_backup import delaying_proxy

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
BEFORE, DURING, AFTER = range(40), range(100, 180), range(200, 240)
DELAYED = "mqtt.delayed_publish = true\n"
UNKNOWN_MEMBER_ID = 25


@contextlib.contextmanager
def restored(backup, directory, config=""):
    shutil.copytree(backup, directory / "data")
    with running(directory, config) as node:
        holdfast("integration", "resume", "--all", "--http", node.http)
        yield node


def receive(node, client_id, owed):
    """Reads a session until it has had these payloads."""
    client, missing = enter(node, client_id, durable=True), set(owed)
    client.socket.settimeout(30)
    while missing:
        message = client.message()
        client.acknowledge(mqtt.PUBACK, message.packet_id)
        missing.discard(message.payload.decode())
    leave(client)


def await_all(expected, find):
    until(lambda: set(expected).difference(find()), lambda missing: not missing, 30)


def republished(node, *roots):
    return [int(payload) for root in roots for payloads in outputs(node, f"{root}/#").values() for payload in payloads]


def send_with_tokens(node, part):
    """Sends a QoS 2 message, a will and a delayed message for each of some numbers. Returns their payloads."""
    sender = enter(node, "sender", durable=True)
    for number in part[:12]:
        sender.publish(f"tokens/{number}", b"once %d" % number, 2)
        sender.publish(f"$delayed/2/tokens/{number}", b"delayed %d" % number)
        enter(node, f"device-{number}", will=mqtt.Will(f"tokens/{number}", b"will %d" % number, 1)).close()
    leave(sender)
    until(lambda: {f"will {number}" for number in part[:12]} <= set().union(*outputs(node, "tokens/#").values()))
    return [f"{kind} {number}" for kind in ("once", "delayed", "will") for number in part[:12]]


def back_up_under_traffic(stack, directory):
    """Four nodes. Everything moves on between the copies of the partitions. Returns the payloads of `send_with_tokens`."""
    nodes = stack.enter_context(settled(directory, 4, DELAYED))
    partitions = view(nodes[1])["partitions"]
    first = next(number for number in nodes if any(number not in voters(partition) for partition in partitions))
    node = nodes[first]
    proxy = stack.enter_context(delaying_proxy(nodes[first % 4 + 1], "partitions"))
    until(lambda: view(node)["feature_level"] >= 15)
    copy = save(node, "copy", "t/#", "copy/${payload}")
    save(node, "chain", "copy/#", "chain/${payload}")
    edited = save(node, "edited", "t/#", "old/${payload}")
    edited.post("pause")
    for name, topic_filter in {"absent": "t/#", "member": "$share/all/t/#", "tokens": "tokens/#"}.items():
        leave(enter(node, name, durable=True).subscribe(topic_filter, 1))
    publish(node, BEFORE)
    owed = send_with_tokens(node, BEFORE)

    command = Shell(node).start(f"backup --out ../../backup --other-http 127.0.0.1:{proxy.server_port}")
    stack.callback(command.kill)
    assert proxy.reached.wait(60)
    edited.post("resume")
    handled(edited, delivered=len(BEFORE))
    save(node, "edited", "t/#", "new/${payload}")
    publish(node, DURING)
    send_with_tokens(node, DURING)
    for integration in (copy, edited):
        handled(integration, delivered=len(BEFORE) + len(DURING))
    save(node, "late", "t/#", "late/${payload}")
    proxy.released.set()
    assert command.wait() == 0, command.communicate()
    return owed


def test_partitions_that_were_copied_at_different_times_lose_nothing_in_two_generations_of_backups(tmp_path):
    with contextlib.ExitStack() as stack:
        owed = back_up_under_traffic(stack, tmp_path / "old")
    with restored(tmp_path / "backup", tmp_path / "restored", DELAYED) as node:
        publish(node, AFTER)
        owed += send_with_tokens(node, AFTER)
        holdfast("backup", "--out", tmp_path / "second", "--http", node.http)
        assert_nothing_is_missing(node, owed)
    with restored(tmp_path / "second", tmp_path / "restored-second", DELAYED) as node:
        assert_nothing_is_missing(node, owed)


def assert_nothing_is_missing(node, owed):
    everything = {*BEFORE, *AFTER}
    await_all(everything, lambda: republished(node, "copy"))
    await_all(everything, lambda: republished(node, "chain"))
    await_all(everything, lambda: republished(node, "old", "new"))
    await_all(AFTER, lambda: republished(node, "late"))
    # Also the messages from the time during the backup are stored once, if at all.
    copies = sorted(republished(node, "copy"))
    assert copies == sorted(everything.union(copies))
    for name in ("absent", "member"):
        receive(node, name, map(str, everything))
    receive(node, "tokens", owed)


def ask_coordinator(node, frame):
    """The error code of a request of a member, and the rest of the answer. It waits for the coordinator."""
    def ask():
        answer = kafka.Wire(node).ask(frame)
        return answer.take("4xh")[0], answer

    return until(ask, lambda found: found[0] not in (14, 15, 16))


def join_group(node):
    """Becomes the only member of a Kafka group. Returns its heartbeat."""
    group, protocols = kafka.string("readers"), kafka.array(kafka.string("range") + kafka.sized(b"ab"))
    body = group + struct.pack(">ii", 600_000, 6_000) + kafka.string("") + kafka.string("consumer") + protocols
    error, answer = ask_coordinator(node, kafka.request(11, 2, body))
    assert error == 0
    generation = answer.read(4)
    _, _, member = (answer.read(answer.take("h")[0]).decode() for _ in range(3))
    identity = group + generation + kafka.string(member)
    assert ask_coordinator(node, kafka.request(14, 1, identity + kafka.array()))[0] == 0
    return kafka.request(12, 1, identity)


def test_each_restore_of_one_backup_is_a_new_cluster_to_databases_targets_and_consumers(tmp_path):
    (tmp_path / "old").mkdir()
    with Postgres() as db, HttpTarget() as target:
        def deliver(node, part):
            publish(node, part)
            await_all(part, lambda: [number for (number,) in db.rows("SELECT n FROM t")])
            target.wait(lambda: set(part) <= set(numbers(target)))

        db.sql("CREATE TABLE t (n int)")
        with running(tmp_path / "old", LISTENER) as node:
            save_table(node, db.port)
            Integration(node, "hook").to_http(target)
            put_view(node, "t")
            heartbeat = join_group(node)
            deliver(node, BEFORE)
            holdfast("backup", "--out", tmp_path / "backup", "--http", node.http)
            assert ask_coordinator(node, heartbeat)[0] == 0
        for name, part in {"restored-first": DURING, "restored-again": AFTER}.items():
            with restored(tmp_path / "backup", tmp_path / name, LISTENER) as node:
                deliver(node, part)
                cluster_id = view(node)["cluster_id"]
                assert cluster_id.encode() in kafka.Wire(node).ask(kafka.request(3, 2, kafka.array())).read()
                # Its own position may be ahead of new messages, so it has to read the stored offsets again.
                assert ask_coordinator(node, heartbeat)[0] == UNKNOWN_MEMBER_ID
                ends = [partition["next_offset"] >> 32 for partition in view(node)["partitions"]]
                node.restart()
                assert view(node)["cluster_id"] == cluster_id
                assert [partition["next_offset"] >> 32 for partition in view(node)["partitions"]] == ends
    payloads = {}
    for message in target.messages():
        assert payloads.setdefault(message["id"], message["payload"]) == message["payload"]


def test_a_merge_of_snapshots_of_different_moments_skips_no_new_message(tmp_path):
    with settled(tmp_path, 2, replicas=1) as nodes:
        early, late = nodes.values()
        readers = [f"reader-{number}" for number in range(6)]
        for name in readers:
            leave(enter(late, name, durable=True).subscribe("t/#", 1))
        early.stop()
        shutil.copytree(early.directory / "data", tmp_path / "snapshot")
        early.start()
        until(lambda: all(call(node, "GET", "/readyz")[0] == 200 for node in nodes.values()))
        publish(early, DURING)
        for name in readers:
            receive(early, name, map(str, DURING))
    merged = tmp_path / "merged/data"
    holdfast("recover", "--data-dir", tmp_path / "snapshot", "--other-dir", late.directory / "data", "--out", merged,
             "--i-accept-data-loss")
    announced = json.loads((merged / "IDENTITY").read_text())["cluster_id"]
    with running(merged.parent) as node:
        assert view(node)["cluster_id"] == announced
        publish(node, AFTER)
        for name in readers:
            receive(node, name, map(str, AFTER))
