"""Real Kafka clients read views of five nodes. Two have a listener, so they also serve what other nodes lead."""

import concurrent.futures
import time

import pytest
import raw as mqtt
from access_api import enter, store
from broker import call, holdfast, until
from integration_api import publish_all
from kafka_clients import (
    CLIENTS,
    FULL_SIZE,
    address,
    by_confluent,
    by_kafkajs,
    confluent,
    group_of,
    kafka_cluster,
    library,
    put_view,
)

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(600 if FULL_SIZE else 180)]
MESSAGES, OTHERS = (100_000, 900_000) if FULL_SIZE else (3_000, 3_000)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with kafka_cluster(tmp_path_factory.mktemp("kafka"), 5, 2) as started:
        for name in ("sensors", "rare", "none", "shapes"):
            put_view(started[4], name)
        publish_all(started[3], ((f"sensors/{number % 50}", b"%d" % number) for number in range(MESSAGES)))
        publish_all(
            started[3], (("rare/1" if number == OTHERS // 2 else f"other/{number % 50}", b"x") for number in range(OTHERS))
        )
        user = b"".join(
            b"\x26" + mqtt.string(key) + mqtt.string(text) for key, text in [("a", "1"), ("a", "2"), ("mqtt.qos", "9")]
        )
        props = b"\x03" + mqtt.string("text/plain") + b"\x08" + mqtt.string("back") + b"\x09" + mqtt.string("42") + user
        pump = enter(started[2], "pump").send(mqtt.publish("shapes/1", b"", version=5))
        store(pump, "shapes/1", b"full", retain=True, props=props)
        yield started


@pytest.mark.parametrize(
    ("read", "grouped"),
    [
        pytest.param(*client.values, grouped, marks=client.marks)
        for client in CLIENTS
        for grouped in (True, False)
        if grouped or by_kafkajs not in client.values
    ],
)
def test_a_client_gets_all_messages_once_and_in_the_order_of_their_topic(nodes, name, read, grouped):
    records, cluster = read(nodes[0], "sensors", name if grouped else None), call(nodes[0], "GET", "cluster")[1]["cluster_id"]
    expected = sorted((f"sensors/{number % 50}", number) for number in range(MESSAGES))
    assert [(one.key, int(one.value)) for one in sorted(records, key=lambda one: one.key)] == expected
    for one in records:
        assert one.headers[:3] == [
            ("mqtt.id", f"{cluster}-{one.partition}-{one.offset}"),
            ("mqtt.topic", one.key),
            ("mqtt.qos", "1"),
        ]
    if grouped:
        until(
            lambda: group_of(nodes[4], name),
            lambda group: (group["state"], group["behind"], len(group["views"])) == ("empty", 0, 1),
        )
        assert by_confluent(nodes[1], "sensors", name) == []


@pytest.mark.parametrize("read", CLIENTS)
def test_a_client_reaches_the_end_of_narrow_views_and_gets_properties_as_headers(nodes, name, read):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        rare, none, (empty, full) = pool.map(lambda view: read(nodes[1], view, f"{name}-{view}"), ["rare", "none", "shapes"])
    assert ([one.key for one in rare], none) == (["rare/1"], [])
    assert (empty.value, empty.headers[2:]) == ("", [("mqtt.qos", "0"), ("mqtt.client_id", "pump")])
    assert sorted(full.headers[4:]) == [
        ("a", "1"),
        ("a", "2"),
        ("mqtt.content_type", "text/plain"),
        ("mqtt.correlation_data", "42"),
        ("mqtt.response_topic", "back"),
        ("mqtt.retain", "true"),
    ]


def test_a_time_finds_the_first_record_of_the_view_from_then_on(nodes):
    [rare], part = by_confluent(nodes[0], "rare"), library("confluent_kafka").TopicPartition
    with confluent(nodes[0]) as consumer:
        consumer.assign([part("rare", rare.partition, 0)])
        kind, stamp = consumer.poll(30).timestamp()
        assert kind == 1 and abs(stamp / 1000 - time.time()) < 3600
        found = [consumer.offsets_for_times([part("rare", rare.partition, at)], 30)[0].offset for at in (0, stamp, stamp + 1)]
    assert found == [rare.offset, rare.offset, -1]


def test_an_admin_client_and_an_operator_list_describe_reset_and_delete_a_group(nodes, name):
    module, tools = library("confluent_kafka"), library("confluent_kafka.admin")
    admin = tools.AdminClient({"bootstrap.servers": address(nodes[1])})
    with confluent(nodes[0], name) as consumer:
        consumer.subscribe(["rare"])
        message = until(lambda: consumer.poll(30), lambda message: not message.error())
        assert [group.group_id for group in admin.list_consumer_groups().result().valid].count(name) == 1
        described = admin.describe_consumer_groups([name])[name].result()
        assert (described.state.name, len(described.members[0].assignment.topic_partitions)) == ("STABLE", 6)
        assert group_of(nodes[3], name)["members"][0]["partitions"] == {"rare": list(range(6))}
        assert admin.delete_consumer_groups([name])[name].exception().args[0].name() == "NON_EMPTY_GROUP"
        assert call(nodes[3], "POST", f"kafka/groups/{name}/reset", {"to": "first"})[0] == 409
    start = module.ConsumerGroupTopicPartitions(name, [module.TopicPartition("rare", message.partition(), 0)])
    admin.alter_consumer_group_offsets([start])[name].result()
    listed = admin.list_consumer_group_offsets([module.ConsumerGroupTopicPartitions(name)])[name].result()
    assert {one.partition: one.offset for one in listed.topic_partitions}[message.partition()] == 0
    until(
        lambda: group_of(nodes[3], name),
        lambda group: group["views"][0]["partitions"][message.partition()]["needed"] == message.offset(),
    )
    for place, count in [("now", 0), ("first", 1), ("1h", 1)]:
        holdfast("group", "reset", name, place, "--http", nodes[4].http)
        assert len(by_confluent(nodes[0], "rare", name)) == count
    assert name in holdfast("group", "list", "--http", nodes[2].http)
    admin.delete_consumer_groups([name])[name].result()
    assert call(nodes[2], "GET", f"kafka/groups/{name}")[0] == 404
    [configs] = admin.describe_configs([tools.ConfigResource("topic", "rare")]).values()
    assert configs.result()["cleanup.policy"].value == "delete"
