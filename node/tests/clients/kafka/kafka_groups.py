"""Consumer groups while members and nodes die, and while retention cuts the log."""

import concurrent.futures
import contextlib
import json
import os
import subprocess
import sys
import threading

import pytest
from access_api import findings, metric
from broker import call, holdfast, until, view
from integration_api import publish_all, running
from kafka_clients import (
    FULL_SIZE,
    FURTHER_CLIENTS,
    LIBRDKAFKA_CLIENTS,
    LISTENER,
    address,
    by_confluent,
    by_kcat,
    group_of,
    kafka_cluster,
    put_view,
)
from kafka_wire import Wire, advance
from tools import installed

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
MEMBER = """
import confluent_kafka as kafka, json, select, sys, time
consumer = kafka.Consumer(json.loads(sys.argv[1]))
consumer.subscribe(["t"])
def say(*words):
    print(json.dumps([time.monotonic(), *words]), flush=True)
while not select.select([sys.stdin], [], [], 0)[0]:
    if (message := consumer.poll(0.1)) is not None and message.error():
        say("error", str(message.error()), 0, 0)
    elif message is not None:
        say("got", message.partition(), message.offset(), int(message.value()))
        try:
            if message.offset() % 5 == 0 and not consumer.commit(message, asynchronous=False)[0].error:
                say("committed", message.partition(), message.offset(), 0)
        except kafka.KafkaException:
            pass
consumer.close()
"""


class Group:
    """Members of confluent-kafka, each a process. A position that is out of range or missing is an error."""

    def __init__(self, name, nodes):
        self.name, self.members, self.events = name, {}, []
        self.settings = {
            "bootstrap.servers": ",".join(map(address, nodes)),
            "group.id": name,
            "auto.offset.reset": "error",
            "enable.auto.commit": False,
            "session.timeout.ms": 15_000,
            "heartbeat.interval.ms": 500,
            "reconnect.backoff.max.ms": 500,
            "partition.assignment.strategy": "cooperative-sticky" if name == "cooperative" else "range",
        }
        until(lambda: Wire(nodes[0]).commit(name, "t", dict.fromkeys(range(6), 0)) == {0})

    def join(self, member):
        settings = self.settings | ({"group.instance.id": member} if self.name == "static" else {})
        process = self.members[member] = subprocess.Popen(
            [sys.executable, "-c", MEMBER, json.dumps(settings)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | {"PYTHONPATH": str(installed("librdkafka"))},
        )
        threading.Thread(target=lambda: [self.events.append(json.loads(line)) for line in process.stdout], daemon=True).start()

    def settled(self, node, count):
        def is_settled(group):
            shares = [len(member["partitions"].get("t", [])) for member in group["members"]]
            return group["state"] == "stable" and shares == [6 // count] * count

        return until(lambda: group_of(node, self.name), is_settled)

    def check(self, count):
        until(lambda: set(range(count)) - {event[4] for event in self.events if event[1] == "got"}, lambda missing: not missing)
        committed = {}
        for _, kind, partition, offset, _ in sorted(self.events):
            assert kind != "error", partition
            if kind == "committed":
                committed[partition] = offset
            else:
                assert offset > committed.get(partition, -1), (self.name, partition)

    def close(self):
        for process in self.members.values():
            process.kill()
            process.wait()


def test_only_uncommitted_records_repeat_while_members_and_nodes_come_and_go(tmp_path):
    count, sent = 5 if FULL_SIZE else 3, 0
    with kafka_cluster(tmp_path, count, count) as nodes, contextlib.ExitStack() as stack:
        put_view(nodes[0], "t")
        groups = [stack.enter_context(contextlib.closing(Group(name, nodes))) for name in ("eager", "cooperative", "static")]
        by_number, static = {view(node)["node_id"]: node for node in nodes}, groups[2]

        def flow(node, members):
            nonlocal sent
            publish_all(node, ((f"t/{number % 40}", b"%d" % number) for number in range(sent, sent + 200)))
            sent += 200
            for group in groups:
                group.check(sent)
            return [group.settled(node, members)["generation"] for group in groups]

        for members, member in enumerate("abc", 1):
            for group in groups:
                group.join(member)
            generations = flow(nodes[0], members)
        static.members["a"].kill()
        static.join("a")
        assert flow(nodes[0], 3) == generations

        dead = by_number.pop(group_of(nodes[0], "eager")["coordinator"])
        dead.kill()
        (drained, _), (_, asked), *_ = by_number.items()
        assert flow(asked, 3) == generations
        dead.start()
        holdfast("drain", drained, "--http", asked.http)
        flow(asked, 3)
        for group in groups:
            group.members["a"].kill()
            group.members["b"].stdin.close()
        flow(asked, 1)


def test_an_absent_group_holds_the_log_within_its_limit_and_a_quiet_view_holds_none(tmp_path):
    def starts():
        # A fetch before a lost record is out of range, and names no start.
        ends = {number: part["next_offset"] for number, part in enumerate(call(node, "GET", "cluster")[1]["partitions"])}
        return [part.start for part in Wire(node).fetch("t", ends, bytes_max=1).values()]

    with running(tmp_path, LISTENER + 'partitions = 2\nsession_groups = 2\nretention.bytes = "1MiB"\n') as node:
        for name in ("t", "quiet"):
            put_view(node, name)
            assert Wire(node).commit(name, name, {0: 0}) == {0}
        publish_all(node, ((f"{root}/{number % 40}", bytes(10_000)) for root in ("other", "t") for number in range(1_000)))
        node.restart()
        before = until(starts, all)
        assert (len(by_confluent(node, "t")), group_of(node, "t")["lost"], group_of(node, "quiet")["behind"]) == (1_000, 0, 0)

        put_view(node, "t", backlog_max="4MiB")
        until(lambda: findings(node), lambda found: {"group_behind", "group_lost"} <= set(found))
        until(
            lambda: (group_of(node, "t")["lost"], len(by_confluent(node, "t"))),
            lambda counts: sum(counts) == 1_000 and 300 < counts[1] < 500,
        )
        assert starts() > before and metric(node, 'holdfast_kafka_group_lost_total{group="t"') > 0
        assert "has lost up to" in holdfast("status", "--http", node.http) and group_of(node, "quiet")["lost"] == 0


def test_a_fetch_is_out_of_range_exactly_if_a_record_of_its_view_was_deleted_unread(tmp_path):
    def fetched(name, offset):
        """The answer when the partition has a leader."""
        return until(lambda: Wire(node).fetch(name, {0: offset}, bytes_max=1)[0], lambda part: part.error != 6)

    def fill():
        publish_all(node, (("other", bytes(1 << 16)) for _ in range(64)))

    with running(tmp_path, LISTENER + 'partitions = 1\nsession_groups = 2\nretention.bytes = "1MiB"\n') as node:
        for name in ("t", "read", "quiet"):
            put_view(node, name, backlog_max="1MiB")
            assert Wire(node).commit(name, name, {0: 0}) == {0}
        publish_all(node, ((f"{root}/1", b"x") for _ in range(50) for root in ("t", "read")))
        assert Wire(node).commit("read", "read", {0: 100}) == {0}
        fill()
        until(lambda: fetched("quiet", 0).start > 100)
        publish_all(node, [("t/1", b"kept")])
        for _ in range(2):
            # The last record of t was at the offset 98.
            assert [fetched("t", offset).error for offset in (0, 50, 98, 99, 100)] == [1, 1, 1, 0, 0]
            assert [fetched("read", 100).error, fetched("quiet", 0).error] == [0, 0]
            node.restart()
        assert [record.value for record in by_kcat(node, "t", "t")] == ["kept"]


@pytest.mark.parametrize(
    "clients", [LIBRDKAFKA_CLIENTS, pytest.param(FURTHER_CLIENTS, marks=pytest.mark.long)], ids=["librdkafka", "further"]
)
def test_all_clients_pass_the_gap_of_a_recovery(tmp_path, clients):
    with kafka_cluster(tmp_path, 3, 1) as nodes:
        node = nodes[0]
        put_view(node, "t")
        publish_all(node, ((f"t/{number}", b"before") for number in range(30)))
        assert len(by_kcat(node, "t", "early")) == 30
        for one in nodes:
            one.kill()
        holdfast("recover", "--data-dir", node.directory / "data", "--i-accept-data-loss")
        node.arguments = []
        node.start()
        publish_all(node, [("t/1", b"after")])
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for records in pool.map(lambda read: read(node, "t", read.__name__), clients):
                assert sorted((one.offset >> 32, one.value) for one in records) == [(0, "before")] * 30 + [(1, "after")]
        assert [group_of(node, "early")[figure] for figure in ("behind", "lost")] == [1, 0]


def test_partitions_take_turns_also_those_of_other_nodes(tmp_path):
    with kafka_cluster(tmp_path, 4, 1) as nodes:
        put_view(nodes[0], "t")
        publish_all(nodes[0], ((f"t/{number}", b"x") for number in range(600)))
        wire, offsets = Wire(nodes[0]), dict.fromkeys(range(6), 0)
        until(lambda: sum(part.end for part in wire.fetch("t", offsets).values()) == 600)
        assert sum(advance(offsets, wire.fetch("t", offsets, wait=9_000, bytes_max=1)) for _ in range(60)) == 60
        assert min(offsets.values()) >= 5, offsets
