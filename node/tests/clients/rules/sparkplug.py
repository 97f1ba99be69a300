"""Births are retained below $sparkplug/certificates/. Sparkplug 3.0, section 10.1.4."""

import pytest
import raw as mqtt
from access_api import add_user, enter, granted, metric, store
from broker import call, until
from device_defaults import mqtt_js
from integration_api import running, running_cluster
from retained_order import snapshot

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
PREFIX, NORTH, SOUTH = "$sparkplug/certificates/", "spBv1.0/north/NBIRTH/edge", "spBv1.0/south/NBIRTH/edge"
# The client of Eclipse Tahu.
EDGE = """
const [serverUrl, value] = process.argv.slice(1);
const names = {groupId: 'north', edgeNode: 'edge', clientId: 'edge', username: 'edge', password: 'kelp'};
const client = require('sparkplug-client').newClient({serverUrl, ...names});
const payload = value => ({timestamp: Date.now(), metrics: [{name: 'firmware', type: 'String', value}]});
client.on('birth', () => {
    client.publishNodeBirth(payload(value));
    client.publishDeviceBirth('pump', payload(value));
    client.publishDeviceData('pump', payload('data'));
    client.stop();
});
"""
DECODE = """
const [hex, value] = process.argv.slice(1);
const {metrics} = require('sparkplug-payload').get('spBv1.0').decodePayload(Buffer.from(hex, 'hex'));
require('assert').strictEqual(metrics[0].value, value);
"""


def certificates(node, login=None):
    client = enter(node, "", login)
    found = snapshot(client, "$sparkplug/#", "mark", mark_qos=1)
    client.close()
    return {one.topic.removeprefix(PREFIX): one.payload for one in found if one.retain}


def test_the_last_births_outlive_the_node_that_took_them(tmp_path):
    with running_cluster(tmp_path) as nodes:
        first, second, third = nodes.values()
        host = enter(second, "host").subscribe(PREFIX + "#")
        for value in ("one", "two"):
            mqtt_js(EDGE, f"tcp://127.0.0.1:{first.port}", value)
            births = {one.topic.removeprefix(PREFIX): one.payload for one in (host.message(), host.message())}
        assert set(births) == {NORTH, "spBv1.0/north/DBIRTH/edge/pump"}
        first.kill()
        until(lambda: granted(enter(third, ""), "#") == 0)
        assert certificates(third) == births
        for payload in births.values():
            mqtt_js(DECODE, payload.hex(), "two")
        assert snapshot(enter(third, ""), "#", "mark", mark_qos=1) == []


def test_a_certificate_needs_a_rule_for_it_and_the_right_to_its_birth(tmp_path):
    with running(tmp_path) as node:

        def user(name, *topics):
            return add_user(node, name, rules=[{"allow": "both", "topic": topic} for topic in ("mark", *topics)])

        both, plain = user("both", "#", "$sparkplug/#"), user("plain", "#")
        north = user("north", "spBv1.0/north/#", "$sparkplug/#")
        live = enter(node, "live", north).subscribe("$sparkplug/#")
        edge = enter(node, "edge", plain).publish(SOUTH, b"s")
        until(lambda: certificates(node, both) == {SOUTH: b"s"})
        edge.publish(NORTH, b"n")
        assert live.message().topic == PREFIX + NORTH
        assert certificates(node, north) == {NORTH: b"n"}
        assert certificates(node, user("none", "$sparkplug/#")) == {}
        assert granted(edge, "$sparkplug/#") == 0x87
        assert [granted(live, f"$share/g/{PREFIX}{rest}") for rest in ("#", "spBv1.0/north/#")] == [0x87, 0]
        assert store(live, PREFIX + NORTH, retain=True) == 0x87
        assert call(node, "POST", "publish", {"topic": PREFIX + NORTH, "retain": True, "payload": "x"})[0] == 400
        assert call(node, "POST", "publish", {"topic": PREFIX + NORTH, "retain": True})[0] == 204
        assert certificates(node, both) == {SOUTH: b"s"}


@pytest.mark.parametrize("limit", ["index", "quota"])
def test_a_copy_obeys_the_limits_and_never_stops_its_birth(tmp_path, limit):
    with running(tmp_path, "storage.retained_index_bytes = 1" if limit == "index" else "") as node:
        rules = [{"allow": "both", "topic": topic} for topic in ("#", "$sparkplug/#")]
        login = add_user(node, "edge", rules=rules, quotas={"retained_messages": 1} if limit == "quota" else {})
        edge = enter(node, "edge", login).publish(NORTH, b"1", props=b"\x23\0\1")
        until(lambda: certificates(node, login))
        host = enter(node, "host", login).subscribe(SOUTH)
        assert store(edge, SOUTH) == 0
        assert host.message().topic == SOUTH
        edge.send(mqtt.publish("", b"2", version=5, props=b"\x23\0\1"))
        until(lambda: certificates(node, login) == {NORTH: b"2"})
        until(lambda: metric(node, 'holdfast_messages_dropped_total{reason="birth_certificate"}') == 1)


@pytest.mark.parametrize("setting", ["mqtt.sparkplug_aware", "mqtt.retained_available"])
def test_copies_can_be_switched_off(tmp_path, setting):
    # In one partition a copy would be stored before the birth is acknowledged.
    with running(tmp_path, f"partitions = 1\n{setting} = false") as node:
        assert store(enter(node, "edge"), NORTH) == 0
        assert certificates(node) == {}
