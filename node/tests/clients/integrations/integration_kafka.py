"""The Kafka integration against librdkafka's mock cluster and Tansu. librdkafka reads the records back.

KAFKA_MESSAGES and KAFKA_OUTAGE_SECONDS set the sizes; `just test-long` uses a million and ten.
"""

import collections
import contextlib
import itertools
import json
import os
import struct
import threading
import time

import pytest

from broker import WAIT_SECONDS, holdfast, until
from kafka_target import (INIT_PRODUCER_ID, METADATA, PARTITIONS, PRODUCE, SASL_AUTHENTICATE, MockCluster, Tansu,
                          partitions_by_librdkafka, read_topic)
from target_node import TargetNode, dead_letters, examples

MESSAGES = int(os.environ.get("KAFKA_MESSAGES", 10_000))
OUTAGE_SECONDS = float(os.environ.get("KAFKA_OUTAGE_SECONDS", 0))
SECONDS = WAIT_SECONDS + MESSAGES / 2_000
pytestmark = pytest.mark.timeout(3 * SECONDS)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with TargetNode(tmp_path_factory.mktemp("kafka"), {"kafka": "kelp"}) as node:
        yield node


@pytest.fixture
def node(holdfast_only, running):
    yield running
    running.remove_all()


@pytest.fixture
def mock(name):
    with contextlib.closing(MockCluster()) as cluster:
        cluster.create(name)
        yield cluster


@pytest.fixture
def tansu(name):
    with contextlib.closing(Tansu()) as server:
        server.create(name)
        yield server


def save(node, name, kafka, **settings):
    node.save(name, **{"kind": "kafka", "servers": kafka.servers, "topic": name, "timeout": "60s", **settings})


def numbered(name, count, start=0):
    """Messages over 200 topics, whose names have every length modulo four, and bytes above 127."""
    return [(f"{name}/{number % 200}" + "\u00e9" * (number % 4), b"%0100d" % number) for number in range(start, start + count)]


def by_key(pairs):
    found = collections.defaultdict(list)
    for key, value in pairs:
        found[key].append(value)
    return found


def assert_once_and_in_order(records, messages):
    assert len(records) == len(messages)
    assert by_key((record.key().decode(), record.value()) for record in records) == by_key(messages)


def test_kafka_has_each_message_once_and_in_order_over_leader_changes_and_errors(node, mock, name):
    def publish():
        messages.extend(numbered(name, step, len(messages)))
        node.publish_all(messages[-step:])

    messages, step = [], min(MESSAGES // 20, 8_000)
    save(node, name, mock)
    mock.fail(INIT_PRODUCER_ID, 14)
    for turn, code in enumerate([5, 6, 7, 19, 45, 47, 59]):
        mock.fail(PRODUCE, code, code)
        publish()
        for partition in range(PARTITIONS):
            mock.call("partition_set_leader", name, partition, 1 + (partition + turn) % 3)
    # The mock would store a batch twice whose answer is lost, so none is under way when a broker stops.
    node.wait_delivered(name, len(messages))
    mock.call("broker_set_down", 1)
    publish()
    node.status(name, lambda status: status["state"] == "retrying")
    time.sleep(OUTAGE_SECONDS)
    mock.call("broker_set_up", 1)
    node.wait_delivered(name, len(messages))
    assert_once_and_in_order(read_topic(mock.servers, name), messages)


def test_kafka_keys_are_in_the_partitions_of_the_java_client(node, tansu, name):
    # Full batches keep the work of Tansu and of its proxy small.
    save(node, name, tansu, batch={"wait": "500ms"})
    messages = numbered(name, MESSAGES)
    node.publish_all(messages)
    node.wait_delivered(name, MESSAGES, SECONDS)
    records = read_topic(tansu.servers, name, SECONDS, at_least=MESSAGES)
    assert_once_and_in_order(records, messages)
    ours = {(record.key(), record.partition()) for record in records}
    assert ours == set(partitions_by_librdkafka(tansu.servers, name, dict(ours)).items())


def test_a_kafka_batch_whose_answer_is_lost_is_stored_once(node, tansu, name):
    # Five losses in a row outlast the retries of the producer, so the scheduler composes new batches.
    losses = itertools.chain([False], [True] * 5, [False, True] * 3, itertools.repeat(False))
    tansu.edit = lambda key, answer: None if key == PRODUCE and next(losses) else answer
    save(node, name, tansu, batch={"messages_max": 300})
    messages = numbered(name, 2_000)
    node.publish_all(messages)
    assert node.wait_delivered(name, len(messages))["errors"]
    assert_once_and_in_order(read_topic(tansu.servers, name, at_least=len(messages)), messages)


def test_a_node_that_is_killed_while_it_writes_to_kafka_loses_nothing(holdfast_only, tansu, name, tmp_path):
    def hold_one_answer(key, answer):
        if key == PRODUCE and next(produced) == 3:
            stored.set()
            killed.wait(3 * SECONDS)
        return answer

    produced, stored, killed = itertools.count(), threading.Event(), threading.Event()
    tansu.edit, messages = hold_one_answer, numbered(name, MESSAGES // 4)
    with TargetNode(tmp_path) as node:
        save(node, name, tansu, batch={"messages_max": 500}, timeout="10m")
        node.publish_all(messages)
        assert stored.wait(SECONDS)
        node.kill()
        killed.set()
        node.start()
        node.status(name, lambda status: status["epoch"] and status["messages"]["delivered"] and not status["lag"]["messages"], SECONDS)
        records = until(lambda: read_topic(tansu.servers, name, SECONDS),
                        lambda found: len({record.value() for record in found}) == len(messages), SECONDS)
    first = {}
    for record in records:
        assert first.setdefault(dict(record.headers())["mqtt.id"], record).value() == record.value()
    assert len(records) > len(messages)
    assert_once_and_in_order(first.values(), messages)


@pytest.mark.parametrize("compression", ["none", "lz4", "zstd"])
def test_large_kafka_batches_are_compressed_and_read_back(node, tansu, name, compression):
    save(node, name, tansu, compression=compression, batch={"messages_max": 12, "bytes_max": "4MiB", "wait": "10s"})
    messages = [(name, bytes([255, number]) * 100_000) for number in range(12)]
    node.publish_all(messages)
    node.wait_delivered(name, 12)
    assert_once_and_in_order(read_topic(tansu.servers, name, at_least=len(messages)), messages)
    assert (tansu.produced_bytes < 100_000) == (compression != "none")


def test_a_kafka_record_has_headers_that_no_publisher_can_forge(node, mock, connect, name):
    mock.create(f"iot.{name}.pump")
    save(node, name, mock, topic="iot.${topic}", key="", headers={"site": "7"}, template={"at": "${timestamp}"})
    connect("pump-1", node).publish(f"{name}/pump", "x", 1, UserProperty=[("a", "1"), ("mqtt.client_id", "root"), ("site", "8"), ("a", "2")])
    node.wait_delivered(name, 1)
    [record] = read_topic(mock.servers, f"iot.{name}.pump")
    assert (record.key(), json.loads(record.value())) == (None, {"at": record.timestamp()[1]})
    headers = [[key, value.decode()] for key, value in record.headers()]
    assert headers[1:] == [["mqtt.topic", f"{name}/pump"], ["mqtt.qos", "1"], ["mqtt.client_id", "pump-1"], ["site", "7"], ["a", "1"], ["a", "2"]]
    assert node.api("POST", f"{name}/preview", {})[1]["requests"][0]["headers"] == headers


def test_a_message_that_kafka_cannot_take_is_a_dead_letter_and_stops_nothing(node, mock, connect, name):
    save(node, name, mock, topic="${topic.2}")
    dead = dead_letters(connect(broker=node), name)
    mock.call("topic_set_error", "missing", 3)
    mock.fail(PRODUCE, 10)
    for level, reason in [(name, "MessageTooLarge"), ("a b", "invalid"), ("__consumer_offsets", "invalid"), ("missing", "UnknownTopic")]:
        node.publish_all([(f"{name}/{level}", b"bad")])
        assert reason in dead()[1]["error"]
    mock.call("topic_set_error", "forbidden", 29)
    node.publish_all([(f"{name}/forbidden", b"waits"), (f"{name}/{name}", b"good")])
    node.wait_delivered(name, 1)
    assert [record.value() for record in read_topic(mock.servers, name)] == [b"good"]


@pytest.mark.parametrize("code, reason", [(3, "UnknownTopic"), (29, "TopicAuthorizationFailed")])
def test_a_missing_or_forbidden_kafka_topic_holds_the_integration(node, mock, name, code, reason):
    mock.call("topic_set_error", name, code)
    save(node, name, mock)
    node.publish_all([(name, b"x")])
    node.wait_error(name, reason)
    assert reason in node.steps(name)["metadata"]
    mock.call("topic_set_error", name, 0)
    node.wait_delivered(name, 1)


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_the_producer_logs_in_over_tls(node, tansu, name, mechanism):
    tansu.tls, tansu.sasl = node.server_tls(), (mechanism, "hf", "another")
    save(node, name, tansu, tls={"ca_file": "ca.pem"}, sasl={"mechanism": mechanism, "user": "hf", "password_file": "kafka"})
    node.publish_all([(name, b"x")])
    node.wait_error(name, "SaslAuthenticationFailed")
    tansu.sasl = (mechanism, "hf", "kelp")
    node.wait_delivered(name, 1)
    assert node.steps(name) == dict.fromkeys(["resolve", "connect", "tls", "login", "metadata"])
    # librdkafka passes the same login, so the scripted server is no private dialect.
    reader = {"security.protocol": "sasl_ssl", "ssl.ca.location": str(node.secrets / "ca.pem"), "sasl.mechanism": mechanism,
              "sasl.username": "hf", "sasl.password": "kelp"}
    assert [record.value() for record in read_topic(tansu.servers, name, **reader)] == [b"x"]


@pytest.mark.parametrize("request_key, edit, reason", [
    (SASL_AUTHENTICATE, lambda answer: answer[:-8] + b"AAAAAAA=" if answer[12:14] == b"v=" else answer, "did not prove"),
    (METADATA, lambda answer: answer[:8] + struct.pack(">i", 2 ** 31 - 1), "not in the Kafka protocol"),
    (METADATA, lambda answer: answer.replace(b"127.0.0.1", b"127.0.0.9"), "are not allowed"),
])
def test_a_hostile_kafka_server_gets_no_record(node, tansu, name, request_key, edit, reason):
    tansu.sasl, tansu.edit = ("SCRAM-SHA-256", "hf", "kelp"), lambda key, answer: edit(answer) if key == request_key else answer
    save(node, name, tansu, sasl={"mechanism": "SCRAM-SHA-256", "user": "hf", "password_file": "kafka"})
    node.publish_all([(name, b"x")])
    node.wait_error(name, reason)
    assert tansu.produced_bytes == 0


@pytest.mark.parametrize("fault", ["deleted", "forbidden", "read only"])
def test_a_kafka_topic_that_fails_after_its_use_holds_no_other(node, mock, name, fault):
    mock.create("used")
    save(node, name, mock, topic="${topic.2}", retry={"delay": "1h", "delay_max": "1h"})
    node.publish_all([(f"{name}/used", b"first")])
    node.wait_delivered(name, 1)
    of_topic, of_batch = {"deleted": (3, 3), "forbidden": (29, 29), "read only": (0, 29)}[fault]
    mock.call("topic_set_error", "used", of_topic)
    mock.fail(PRODUCE, of_batch)
    node.publish_all([(f"{name}/used", b"waits")])
    node.status(name, lambda status: status["errors"])
    node.publish_all([(f"{name}/{name}", b"good")])
    assert node.wait_delivered(name, 2)["messages"]["dead_letter"] == 0
    assert [record.value() for record in read_topic(mock.servers, name)] == [b"good"]


@pytest.mark.parametrize("limit, settings", [(1_046_528, {}), (65_536, {"request_bytes_max": "64KiB"})])
def test_a_backlog_passes_a_broker_that_closes_at_large_requests(node, tansu, name, limit, settings):
    tansu.request_max = limit
    save(node, name, tansu, batch={"messages_max": 200, "bytes_max": "4MiB", "wait": "1m"}, **settings)
    messages = [(topic, payload * 100) for topic, payload in numbered(name, 200)]
    node.publish_all(messages)
    assert node.wait_delivered(name, 200)["errors"] == []
    assert_once_and_in_order(read_topic(tansu.servers, name, at_least=200), messages)


def test_partitions_that_are_added_while_an_answer_is_lost_repeat_no_record(node, tansu, name):
    def edit(key, answer):
        if key == METADATA and not lost:
            head, _, partitions = answer.partition(name.encode() + struct.pack(">bi", 0, PARTITIONS))
            return head + name.encode() + struct.pack(">bi", 0, 2) + partitions[:2 * len(partitions) // PARTITIONS]
        return lost.append(answer) if key == PRODUCE and not lost else answer

    lost, tansu.edit, messages = [], edit, numbered(name, 200)
    save(node, name, tansu, batch={"messages_max": 200, "wait": "1m"})
    node.publish_all(messages)
    node.wait_delivered(name, 200)
    records = read_topic(tansu.servers, name, at_least=200)
    assert_once_and_in_order(records, messages)
    assert {record.partition() for record in records} == {0, 1}


def test_the_producer_pauses_as_long_as_a_broker_asks(node, tansu, name):
    def edit(key, answer):
        return (times.append(time.monotonic()) or answer[:-4] + struct.pack(">i", 700)) if key == PRODUCE else answer

    times, tansu.edit = [], edit
    save(node, name, tansu, batch={"messages_max": 1})
    node.publish_all(numbered(name, 2))
    node.wait_delivered(name, 2)
    assert times[1] - times[0] >= 0.7


def test_the_test_waits_for_a_kafka_that_has_just_started_and_for_a_topic_that_it_creates(node, mock, name):
    settings = {"kind": "kafka", "servers": mock.servers, "topics": [name], "topic": name}
    mock.fail(INIT_PRODUCER_ID, 14, 14, 14)
    assert not any(node.steps(name, settings=settings).values())
    mock.call("topic_set_error", name, 3)
    assert "error 3" in node.steps(name, settings=settings)["metadata"]
    creation = threading.Timer(1, mock.call, ("topic_set_error", name, 0))
    creation.start()
    steps = node.steps(name, settings=settings, send=True)
    creation.join()
    assert "send" in steps and not any(steps.values())


def test_records_wait_if_kafka_rejects_all_with_one_code_and_changing_words(node, tansu, name):
    numbers = itertools.count()

    def reject(key, answer):
        if key != PRODUCE:
            return answer
        # The answer names one partition. Its error code follows the topic, the count of partitions and the index.
        code_at = answer.index(name.encode()) + len(name) + 8
        words = b"Timestamp %08d is out of range" % next(numbers)
        return answer[:code_at] + struct.pack(">hqqqih", 32, -1, -1, -1, 0, len(words)) + words + bytes(4)

    save(node, name, tansu)
    passing, tansu.edit = tansu.edit, reject
    for _ in range(5):
        node.publish_all([(f"{name}/a", b"x")])
    status = node.wait_error(name, "out of range")
    assert status["messages"]["dead_letter"] <= 1 and len(status["errors"]) == 1
    tansu.edit = passing
    node.wait_delivered(name, 4)


def test_a_refused_producer_id_fails_the_test_and_is_not_needed_without_idempotence(node, mock, name):
    mock.fail(INIT_PRODUCER_ID, *[31] * 50)
    save(node, name, mock)
    assert "idempotent = false" in node.steps(name)["metadata"]
    save(node, name, mock, idempotent=False, batch={"messages_max": 5})
    assert not any(node.steps(name).values())
    node.publish_all(numbered(name, 40))
    assert node.wait_delivered(name, 40)["errors"] == []
    assert_once_and_in_order(read_topic(mock.servers, name), numbered(name, 40))


def test_a_listener_that_wants_a_login_is_recognized(node, tansu, name):
    tansu.sasl = ("SCRAM-SHA-256", "hf", "kelp")
    save(node, name, tansu)
    assert "may need `sasl`" in node.steps(name)["metadata"]


def test_a_dead_letter_has_the_words_of_the_broker_or_the_limit(node, tansu, connect, name):
    def edit(key, answer):
        refusal = struct.pack(">h24xiih", 87, 1, 0, 6) + b"no key" + struct.pack(">hi", -1, 0)
        return answer[:18 + len(name)] + refusal if key == PRODUCE else answer

    tansu.edit, dead = edit, dead_letters(connect(broker=node), name)
    save(node, name, tansu, request_bytes_max=5_000)
    node.publish_all([(name, b"x"), (name, bytes(5_000))])
    assert dead()[1]["error"].endswith(": no key") and "the record exceeds" in dead()[1]["error"]


@pytest.mark.parametrize("settings, deletion", [({}, b""), ({"tombstones": True}, None)])
def test_a_deleted_retained_message_is_a_tombstone_on_demand(node, mock, connect, name, settings, deletion):
    save(node, name, mock, **settings)
    client = connect(broker=node)
    for payload, retain in [("on", True), ("", False), ("", True)]:
        client.publish(name, payload, 1, retain=retain)
    node.wait_delivered(name, 3)
    assert [record.value() for record in read_topic(mock.servers, name)] == [b"on", b"", deletion]


def test_a_bad_setting_of_kafka_is_refused_by_its_name(node, name):
    for settings, field in [
        ({"servers": []}, "servers"), ({"servers": ["tcp://k:1"]}, "servers"), ({"topic": "a b"}, "topic"), ({"key": "${x}"}, "key"),
        ({"headers": {"mqtt.id": "1"}}, "headers"), ({"compression": "gzip"}, "zstd"),
        ({"sasl": {"mechanism": "PLAIN", "user": "hf", "password_file": "kafka"}}, "tls"),
    ]:
        status, problem = node.api("PUT", name, {"kind": "kafka", "topics": ["a"], "servers": ["k"], "topic": "t", **settings})
        assert status == 400 and field in problem["detail"], (settings, problem)


def test_the_kafka_example_of_the_documentation_works(node, tansu, tmp_path):
    tansu.create("sensors")
    file = tmp_path / "sensors.toml"
    file.write_text(examples("integration-kafka.md", "toml")[0].replace("127.0.0.1:9092", tansu.servers[0]))
    node.names.add("sensors")
    for line in [f"integration set sensors {file}", "integration test sensors", "publish sensors/pump/temperature 21.5"]:
        holdfast(*line.split(), "--http", node.http)
    node.wait_delivered("sensors", 1)
    assert [(record.key(), record.value()) for record in read_topic(tansu.servers, "sensors")] == [(b"pump", b"21.5")]
