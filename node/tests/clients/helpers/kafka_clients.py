"""Nodes with Kafka listeners, and five real clients behind one interface. KAFKA_FULL_SIZE makes the tests larger."""

import asyncio
import collections
import contextlib
import importlib
import json
import os
import subprocess
import sys
import time

import pytest
from broker import call, until, view
from matrix import node as nodejs
from ordered_traffic import is_placed
from tools import installed

from cluster import Cluster

FULL_SIZE = bool(os.environ.get("KAFKA_FULL_SIZE"))
LISTENER = 'listeners.kafka = "127.0.0.1:0"\n'
WAIT_SECONDS = 90
Record = collections.namedtuple("Record", "partition offset key value headers")
KAFKAJS = """
const [brokers, topic, groupId, ends, login] = JSON.parse(process.argv[1]);
const sasl = login && { mechanism: login[0].toLowerCase(), username: login[1], password: login[2] };
const logCreator = () => ({ log }) => console.error(log);
const kafka = new (require('kafkajs').Kafka)({ brokers, sasl, logLevel: 1, logCreator });
const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 });
const open = new Set(Object.keys(ends).filter((partition) => ends[partition] > 0).map(Number));
consumer.on(consumer.events.END_BATCH_PROCESS, ({ payload: { partition, lastOffset } }) => {
  if (Number(lastOffset) + 1 >= ends[partition] && open.delete(partition) && !open.size) consumer.disconnect();
});
async function eachBatch({ batch: { partition, messages } }) {
  for (const { offset, key, value, headers } of messages) {
    const pairs = Object.entries(headers).flatMap(([name, all]) => [all].flat().map((text) => [name, `${text}`]));
    console.log(JSON.stringify([partition, Number(offset), `${key}`, `${value}`, pairs]));
  }
}
consumer.connect().then(() => consumer.subscribe({ topic, fromBeginning: true })).then(() => consumer.run({ eachBatch }));
"""


def library(name):
    sys.path += {str(installed("librdkafka")), str(installed("consumers"))} - set(sys.path)
    return importlib.import_module(name)


@contextlib.contextmanager
def kafka_cluster(folder, count, listening):
    """The first nodes have a listener, which keeps its port."""
    cluster = Cluster(folder, count)
    for at, node in enumerate(cluster.nodes):
        node.config = "partitions = 6\nsession_groups = 3\n" + LISTENER * (at < listening)
    try:
        cluster.start()
        until(lambda: view(cluster.nodes[0]), lambda found: is_placed(found, count))
        cluster.wait_for_preferred_leaders()
        for node in cluster.nodes[:listening]:
            node.config = node.config.replace("127.0.0.1:0", address(node))
        yield cluster.nodes
    finally:
        for node in cluster.nodes:
            if node.process:
                node.kill()


def address(node, kind="kafka"):
    return f"{node.host}:{node.addresses[kind][0]}"


def put_view(node, name, *topics, **settings):
    """Stores a view, by default of the topics below its name. A new cluster raises its feature level first."""
    body = {"topics": topics or [f"{name}/#"], **settings}
    status, answer = until(
        lambda: call(node, "PUT", f"kafka/views/{name}", body), lambda found: "feature_level" not in str(found)
    )
    assert status == 204, answer


def group_of(node, name):
    return until(lambda: call(node, "GET", f"kafka/groups/{name}"), lambda found: found[0] == 200)[1]


def librdkafka_login(login):
    names = ["security.protocol", "sasl.mechanism", "sasl.username", "sasl.password"]
    return dict(zip(names, ["sasl_plaintext", *login], strict=True)) if login else {}


def confluent(node, group=None, login=None):
    settings = {
        "bootstrap.servers": address(node),
        "group.id": group or "none",
        "enable.auto.commit": bool(group),
        "auto.offset.reset": "earliest",
        "enable.partition.eof": True,
        "fetch.wait.max.ms": 100,
        "check.crcs": True,
    }
    return contextlib.closing(library("confluent_kafka").Consumer(settings | librdkafka_login(login)))


def ends_of(node, name, login=None):
    with confluent(node, login=login) as consumer:
        part = library("confluent_kafka").TopicPartition
        return {
            at: consumer.get_watermark_offsets(part(name, at), 30)[1]
            for at in consumer.list_topics(name, 30).topics[name].partitions
        }


def record(partition, offset, key, value, headers):
    return Record(partition, offset, key.decode(), value.decode(), [(name, text.decode()) for name, text in headers or []])


def kcat(server, *arguments, settings=None, **options):
    flags = [
        f"-X{key}={value}"
        for key, value in ({"auto.offset.reset": "earliest", "fetch.wait.max.ms": 100} | (settings or {})).items()
    ]
    return subprocess.run(
        ["kcat", "-b", server, *flags, *arguments], capture_output=True, text=True, timeout=WAIT_SECONDS, check=False, **options
    )


def by_kcat(node, name, group=None, login=None):
    done = kcat(address(node), "-eJ", *(["-G", group, name] if group else ["-Ct", name]), settings=librdkafka_login(login))
    assert done.returncode == 0 and "ERROR" not in done.stderr, done.stderr
    rows = [{"headers": []} | json.loads(line) for line in done.stdout.splitlines()]
    return [
        Record(
            row["partition"],
            row["offset"],
            row["key"],
            row["payload"],
            list(zip(row["headers"][::2], row["headers"][1::2], strict=True)),
        )
        for row in rows
    ]


def by_confluent(node, name, group=None, login=None):
    module, unfinished, found = library("confluent_kafka"), set(ends_of(node, name, login)), []
    with confluent(node, group, login) as consumer:
        if group:
            consumer.subscribe([name])
        else:
            consumer.assign([module.TopicPartition(name, at, module.OFFSET_BEGINNING) for at in unfinished])
        while unfinished:
            message = consumer.poll(WAIT_SECONDS)
            if message.error():
                assert message.error().name() == "_PARTITION_EOF", message.error()
                unfinished.discard(message.partition())
            else:
                found.append(record(message.partition(), message.offset(), message.key(), message.value(), message.headers()))
    return found


def python_settings(node, group, login):
    names = ["security_protocol", "sasl_mechanism", "sasl_plain_username", "sasl_plain_password"]
    sasl = dict(zip(names, ["SASL_PLAINTEXT", *login], strict=True)) if login else {}
    return {
        "bootstrap_servers": address(node),
        "group_id": group,
        "auto_offset_reset": "earliest",
        "fetch_max_wait_ms": 100,
    } | sasl


def polled(lists, deadline):
    assert time.monotonic() < deadline
    return [record(one.partition, one.offset, one.key, one.value, one.headers) for messages in lists.values() for one in messages]


def by_kafka_python(node, name, group=None, login=None):
    module, ends, found, deadline = library("kafka"), ends_of(node, name, login), [], time.monotonic() + WAIT_SECONDS
    with contextlib.closing(module.KafkaConsumer(name, **python_settings(node, group, login))) as consumer:
        while {part.partition: consumer.position(part) for part in consumer.assignment()} != ends:
            found += polled(consumer.poll(200), deadline)
    return found


def by_aiokafka(node, name, group=None, login=None):
    ends, found, deadline = ends_of(node, name, login), [], time.monotonic() + WAIT_SECONDS

    async def read():
        async with library("aiokafka").AIOKafkaConsumer(name, **python_settings(node, group, login)) as consumer:
            while {part.partition: await consumer.position(part) for part in consumer.assignment()} != ends:
                found.extend(polled(await consumer.getmany(timeout_ms=200), deadline))

    asyncio.run(read())
    return found


def by_kafkajs(node, name, group, login=None):
    arguments = json.dumps([[address(node)], name, group, ends_of(node, name, login), login])
    done = subprocess.run(
        [nodejs(), "--no-warnings", "-e", KAFKAJS, arguments],
        cwd=installed("kafkajs"),
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return [Record(*row[:4], list(map(tuple, row[4]))) for row in map(json.loads, done.stdout.splitlines())]


# Each reads a view to its end, in a group or by assignment. KafkaJS needs a group.
LIBRDKAFKA_CLIENTS = [by_kcat, by_confluent]
FURTHER_CLIENTS = [by_kafka_python, by_aiokafka, by_kafkajs]
# The same as parameters of a test.
CLIENTS = [*map(pytest.param, LIBRDKAFKA_CLIENTS), *(pytest.param(read, marks=pytest.mark.long) for read in FURTHER_CLIENTS)]
