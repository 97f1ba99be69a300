"""The $SYS topics: figures of the broker, as users of mosquitto know them."""

import subprocess
import time

import pytest
from broker import Broker
from client import EVERY_VERSION, Client
from cluster import Cluster
from paho.mqtt.subscribeoptions import SubscribeOptions

ROOT = "$SYS/broker"
PATIENCE_SECONDS = 40


@pytest.fixture
def quick(tmp_path, monkeypatch):
    """A broker that publishes the values each second."""
    monkeypatch.setenv("HOLDFAST_MQTT_SYS_INTERVAL", "1s")
    broker = Broker(tmp_path)
    if broker.is_mosquitto:
        pytest.skip("mosquitto takes no settings from the environment")
    broker.start()
    yield broker
    broker.stop()


@pytest.fixture
def hourly(request, monkeypatch):
    """A broker that publishes no values during a test. They could come before the retained ones."""
    monkeypatch.setenv("HOLDFAST_MQTT_SYS_INTERVAL", "1h")
    return request.getfixturevalue("own")


@pytest.fixture
def three(tmp_path, monkeypatch):
    """Three nodes that publish the values each second."""
    monkeypatch.setenv("HOLDFAST_MQTT_SYS_INTERVAL", "1s")
    cluster = Cluster(tmp_path)
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster.nodes
    finally:
        cluster.stop()


def seconds(message):
    """The number in a value such as "12 seconds"."""
    number, unit = message.payload.decode().split()
    assert unit == "seconds"
    return int(number)


def wait_for(client, topic, accept):
    """The first value of the topic that `accept` takes; values come once in each interval."""
    end = time.monotonic() + PATIENCE_SECONDS
    seen = []
    while time.monotonic() < end:
        message = client.message()
        if message.topic == f"{ROOT}/{topic}":
            seen.append(message.payload.decode())
            if accept(seen[-1]):
                return seen[-1]
    raise AssertionError(f"{topic} was {seen}")


def mosquitto_sub(broker, *arguments):
    command = ["mosquitto_sub", "-h", broker.host, "-p", str(broker.port), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("version", ["31", "311", "5"])
def test_mosquitto_sub_gets_the_values_at_once_as_retained_messages(hourly, version):
    names = ["clients/total", "retained messages/count", "bytes/received", "load/messages/sent/5min", "version"]
    topics = [word for name in names for word in ("-t", f"{ROOT}/{name}")]
    lines = mosquitto_sub(hourly, "-V", version, *topics, "-C", len(names), "-F", "%r %q %t=%p")
    values = dict(line.removeprefix(f"1 0 {ROOT}/").split("=") for line in lines)
    assert sorted(values) == sorted(names), lines
    assert int(values["clients/total"]) >= 1
    assert int(values["retained messages/count"]) >= 0 and int(values["bytes/received"]) >= 0
    assert float(values["load/messages/sent/5min"]) >= 0
    assert values["version"].split()[-2] == "version"


def test_all_values_come_with_a_wildcard(hourly, holdfast_only):
    # 45 of the cluster and 37 of its one node.
    lines = mosquitto_sub(hourly, "-t", "$SYS/#", "-C", 82, "-F", "%r %t")
    assert all(line.startswith(f"1 {ROOT}/") for line in lines)
    assert len(set(lines)) == 82
    assert f"1 {ROOT}/nodes/1/uptime" in lines


@pytest.mark.parametrize("version", EVERY_VERSION)
def test_new_values_come_in_each_interval_without_retain(connect, quick, version):
    client = connect(broker=quick, version=version)
    client.subscribe(f"{ROOT}/uptime", 2)
    messages = [client.message() for _ in range(4)]
    assert [message.qos for message in messages] == [0] * 4
    # Values that were on their way while the client subscribed may come first.
    flags = [bool(message.retain) for message in messages]
    assert flags.count(True) == 1 and flags.index(True) < 2
    times = [seconds(message) for message in messages]
    assert times == sorted(times) and times[-1] > times[0]


def test_what_clients_do_is_counted(connect, quick, name):
    reader = connect(broker=quick)
    reader.subscribe(f"{ROOT}/#")
    publisher = connect(broker=quick)
    publisher.subscribe(f"{name}/none")
    for number in range(7):
        publisher.publish(f"{name}/{number}", "x", 1, retain=number < 3)
    wait_for(reader, "publish/messages/received", lambda text: text == "7")
    wait_for(reader, "retained messages/count", lambda text: text == "3")
    wait_for(reader, "subscriptions/count", lambda text: text == "2")
    wait_for(reader, "clients/connected", lambda text: text == "2")
    away = connect(name, broker=quick, session=True)
    away.subscribe(f"{name}/#", 1)
    away.disconnect()
    wait_for(reader, "clients/disconnected", lambda text: text == "1")
    wait_for(reader, "clients/maximum", lambda text: int(text) in (2, 3))
    wait_for(reader, "subscriptions/count", lambda text: text == "3")
    publisher.disconnect()
    wait_for(reader, "clients/connected", lambda text: text == "1")
    wait_for(reader, "subscriptions/count", lambda text: text == "2")


def test_an_expired_session_is_counted(connect, quick, name):
    reader = connect(broker=quick)
    reader.subscribe(f"{ROOT}/clients/+")
    connect(name, broker=quick, session=True, SessionExpiryInterval=1).disconnect()
    wait_for(reader, "clients/expired", lambda text: text == "1")
    wait_for(reader, "clients/total", lambda text: text == "1")


def test_mqtt_4_7_2_1_a_filter_that_begins_with_a_wildcard_gets_no_sys_topic(connect, quick, name):
    others = [connect(broker=quick) for _ in range(2)]
    others[0].subscribe("#")
    others[1].subscribe("+/broker/uptime")
    reader = connect(broker=quick)
    reader.subscribe(f"{ROOT}/uptime")
    for _ in range(3):
        reader.message()
    others[0].nothing_before(f"{name}/a", reader.publish)
    others[1].nothing_before(f"{name}/broker/uptime", reader.publish)


def test_retain_handling_and_retain_as_published_hold_for_sys_topics(connect, quick):
    client = connect(broker=quick)
    topic = f"{ROOT}/uptime"
    client.subscribe(topic, options=SubscribeOptions(0, retainHandling=2))
    assert not client.message().retain
    client.subscribe(topic, options=SubscribeOptions(0, retainHandling=1))
    assert not client.message().retain and not client.message().retain
    client.subscribe(topic, options=SubscribeOptions(0, retainHandling=2, retainAsPublished=True))
    while not client.message().retain:
        pass
    assert client.message().retain


def test_a_durable_session_gets_the_values_of_now_and_no_backlog(connect, quick, name):
    topic = f"{ROOT}/uptime"
    client = connect(name, broker=quick, session=True)
    client.subscribe(topic, 1)
    client.message()
    client.disconnect()
    watcher = connect(broker=quick)
    watcher.subscribe(topic)
    for _ in range(3):
        watcher.publish(f"{name}/a", "x", 1)
    last = [seconds(watcher.message()) for _ in range(5)][-1]
    assert quick.get(f"/api/v1/clients/{name}")[2]["backlog"] == 0
    again = connect(name, broker=quick, session=True)
    assert again.session_present
    first, second = again.message(), again.message()
    assert seconds(first) >= last and seconds(second) > seconds(first) and not first.retain


def test_each_value_goes_to_one_member_of_a_shared_subscription(connect, quick):
    members = [connect(broker=quick) for _ in range(2)]
    for member in members:
        member.subscribe(f"$share/readers/{ROOT}/uptime")
    watcher = connect(broker=quick)
    watcher.subscribe(f"{ROOT}/uptime")
    for _ in range(7):
        watcher.message()
    times = [[seconds(member.inbox.get_nowait()) for _ in range(member.inbox.qsize())] for member in members]
    assert all(len(found) >= 2 for found in times), times
    assert not set(times[0]) & set(times[1]), "a value went to both"


@pytest.mark.parametrize("retain", [False, True])
def test_clients_cannot_publish_to_sys_topics(connect, raw, shared, holdfast_only, retain):
    client = connect()
    client.subscribe(f"{ROOT}/version")
    version = client.payload()
    refused = []
    client.paho.on_publish = lambda _, __, mid, reason, props: refused.append(reason.value)
    client.publish(f"{ROOT}/version", "mine", 1, retain)
    client.publish(f"{ROOT}/version", "mine", 0, retain)
    assert refused[0] == 0x87
    client.subscribe(f"{ROOT}/version")
    assert client.payload() == version


def test_nothing_is_served_with_an_interval_of_zero(connect, tmp_path, monkeypatch, name):
    monkeypatch.setenv("HOLDFAST_MQTT_SYS_INTERVAL", "0s")
    broker = Broker(tmp_path)
    broker.start()
    try:
        client = connect(broker=broker)
        client.subscribe("$SYS/#")
        client.subscribe(f"{name}/#")
        client.nothing_before(f"{name}/a", client.publish)
    finally:
        broker.stop()


@pytest.mark.timeout(200)
def test_every_node_of_three_serves_the_values_of_the_cluster(three, name):
    clients = [Client(node, f"{name}-{number}").connect() for number, node in enumerate(three)]
    try:
        for client in clients:
            client.subscribe("$SYS/#")
            client.publish(f"{name}/a", "x", 1)
        for client in clients:
            wait_for(client, "clients/connected", lambda text: text == "3")
            wait_for(client, "publish/messages/received", lambda text: text == "3")
            wait_for(client, "subscriptions/count", lambda text: text == "3")
            for number in (1, 2, 3):
                wait_for(client, f"nodes/{number}/clients/connected", lambda text: text == "1")
                wait_for(client, f"nodes/{number}/publish/messages/received", lambda text: text == "1")
    finally:
        for client in clients:
            client.close()


@pytest.mark.timeout(200)
def test_the_totals_outlive_a_node_and_its_clients_do_not(three, name):
    reader, other = Client(three[0]).connect(), Client(three[2]).connect()
    again = None
    try:
        reader.subscribe(f"{ROOT}/#")
        for _ in range(5):
            other.publish(f"{name}/a", "x", 1)
        wait_for(reader, "publish/messages/received", lambda text: text == "5")
        wait_for(reader, "clients/connected", lambda text: text == "2")
        three[2].kill()
        wait_for(reader, "clients/connected", lambda text: text == "1")
        assert wait_for(reader, "publish/messages/received", bool) == "5"
        three[2].start()
        again = Client(three[2]).connect()
        again.publish(f"{name}/a", "x", 1)
        again.subscribe(f"{ROOT}/#")
        wait_for(again, "publish/messages/received", lambda text: text == "6")
        number = three[2].get("/api/v1/cluster")[2]["node_id"]
        wait_for(again, f"nodes/{number}/publish/messages/received", lambda text: text == "1")
        # The cluster is up for longer than the node.
        uptime = int(wait_for(again, "uptime", bool).split()[0])
        assert uptime > int(wait_for(again, f"nodes/{number}/uptime", bool).split()[0])
    finally:
        for client in filter(None, (reader, other, again)):
            client.close()


@pytest.mark.timeout(200)
def test_members_of_a_shared_subscription_on_three_nodes_get_values(three, name):
    members = [Client(node).connect() for node in three]
    try:
        for member in members:
            member.subscribe(f"$share/{name}/{ROOT}/uptime")
        for member in members:
            assert seconds(member.message()) < seconds(member.message())
    finally:
        for member in members:
            member.close()
