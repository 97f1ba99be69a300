"""Births are retained below $sparkplug/certificates/. Sparkplug 3.0, section 10.1.4."""

import pytest
from access_api import enter, granted
from broker import until
from device_defaults import mqtt_js
from integration_api import running_cluster
from retained_order import snapshot

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
PREFIX, NORTH = "$sparkplug/certificates/", "spBv1.0/north/NBIRTH/edge"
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


def certificates(node):
    client = enter(node, "")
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
