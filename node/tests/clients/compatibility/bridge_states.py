"""Holdfast as the hub of other brokers' bridges: who may write `$SYS/broker/connection/ID/state`, and who reads it."""

import pytest
import raw as mqtt
from access_api import add_user, enter, store
from bridge_options import values
from broker import call, until
from import_site import Site
from integration_api import running

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
STATES = "$SYS/broker/connection/+/state"


def state(client_id):
    return STATES.replace("+", client_id)


def will(client_id):
    return mqtt.Will(state(client_id), b"0", 1, True)


def test_states_are_refused_by_default(shared, name):
    assert store(enter(shared, name), state(name), retain=True) == 0x87


def test_an_imported_hub_shows_the_state_of_a_mosquitto(tmp_path):
    hub, edge = Site(tmp_path / "hub"), Site(tmp_path / "edge")
    hub.configure("listener <a>; allow_anonymous true")
    edge.configure(f"listener <a>; connection up; clientid edge; address 127.0.0.1:{hub.ports['a']}; topic a")

    def script():
        watcher = enter(hub.at("a"), "").subscribe(STATES, 1)
        with edge.mosquitto():
            first = watcher.message()
        return first.payload, first.qos, watcher.message().payload, values(hub.at("a"), "$SYS/#")[state("edge")]

    assert hub.compare(script) == (b"1", 1, b"0", b"0")


def test_a_client_writes_only_its_own_state_with_the_permission_and_without_a_mount_point(tmp_path):
    rules = [{"allow": "both", "topic": topic} for topic in ("#", "$SYS/#")]
    with running(tmp_path, "mqtt.bridge_states = true") as node:
        allowed = add_user(node, "allowed", rules=rules)
        watcher = enter(node, "", allowed).subscribe(STATES, 1).subscribe("#", 1)
        mounted = add_user(node, "mounted", rules=rules, mount_point="site/")
        plain = add_user(node, "plain")
        for login, own, named in [(allowed, "a", "b"), (allowed, "c/d", "c/d"), (plain, "e", "e"), (mounted, "f", "f")]:
            client = enter(node, own, login, will=will(named))
            assert store(client, state(named), retain=True) == 0x87
            client.close()
        client = enter(node, "g", allowed, will=will("g"))
        for topic in ("$SYS/broker/uptime", state("g") + "/x", "$SYS/broker/connection/g"):
            assert store(client, topic) == 0x87
        client.close()
        assert watcher.message().topic == state("g")
        watcher.nothing()


def test_all_nodes_have_a_state_and_the_will_of_a_takeover_does_not_replace_the_new_one(tmp_path):
    cluster = Cluster(tmp_path)
    for node in cluster.nodes:
        node.environment["HOLDFAST_MQTT_BRIDGE_STATES"] = "true"
    try:
        cluster.start()
        for node in cluster.nodes:
            until(lambda node=node: store(enter(node, "probe"), state("probe")) < 0x80)
        watchers = [enter(node, "").subscribe(state("edge"), 1) for node in cluster.nodes]
        clients = [enter(node, "edge", will=will("edge")).publish(state("edge"), b"1", retain=True) for node in cluster.nodes * 2]
        for node, watcher in zip(cluster.nodes, watchers, strict=True):
            assert b"".join(watcher.message().payload for _ in range(11)) == b"10101010101"
            found = values(node, "$SYS/#")
            assert found[state("edge")] == b"1" and "$SYS/broker/uptime" in found
        clients[-1].nothing()
        assert call(node, "POST", "publish", {"topic": state("edge"), "retain": True, "qos": 1})[0] < 300
        assert values(node, STATES) == {}
    finally:
        for node in cluster.nodes:
            if node.process:
                node.kill()


def test_only_a_subscription_without_statistics_has_a_backlog(tmp_path):
    with running(tmp_path, 'mqtt.bridge_states = true\nmqtt.sys_interval = "0s"') as node:
        for client_id, topic_filter in [("wide", "$SYS/#"), ("narrow", STATES)]:
            enter(node, client_id, durable=True).subscribe(topic_filter, 1).send(b"\xe0\0").end()
        edge = enter(node, "edge")
        until(lambda: store(edge, state("edge"), b"missed") < 0x80)
        assert call(node, "GET", "clients/wide")[1]["backlog"] == 0
        clients = [enter(node, "wide", durable=True).subscribe("other"), enter(node, "narrow", durable=True)]
        edge.publish(state("edge"), b"live")
        assert [client.message().payload for client in clients] == [b"live", b"missed"]
