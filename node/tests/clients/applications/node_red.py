"""Node-RED gets the same from Holdfast as from mosquitto. Its flows pass what they get on to `seen/FLOW`."""

import json

import pytest
import raw as mqtt
from application_sites import Application, device, nodes  # noqa: F401
from matrix import node as nodejs
from tools import installed

# ruff: noqa: F811
pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]
STATUS = "homeassistant/status"
# Without the editor and HTTP nodes it opens no port.
SETTINGS = "module.exports = {httpAdminRoot: false, httpNodeRoot: false, credentialSecret: false};\n"


def node_red(node, folder, filters, **connection):
    """Node-RED with one connection of MQTT 5.0, and a flow for each name and filter."""
    program = installed("node-red/node_modules/node-red/red.js")
    flows = [{"id": "tab", "type": "tab"},
             {"id": "broker", "type": "mqtt-broker", "broker": node.host, "port": node.port, "protocolVersion": "5",
              "keepalive": "60", "cleansession": True, **connection}]
    for flow, topic in filters.items():
        common = {"z": "tab", "broker": "broker"}
        flows += [{"id": f"in-{flow}", "type": "mqtt in", "topic": topic, "qos": "2", "datatype": "utf8",
                   "wires": [[f"out-{flow}"]], **common},
                  {"id": f"out-{flow}", "type": "mqtt out", "topic": f"seen/{flow}", "qos": "1", "retain": "false",
                   "wires": [], **common}]
    (folder / "flows.json").write_text(json.dumps(flows))
    (folder / "settings.js").write_text(SETTINGS)
    return Application([nodejs(), program, "--no-telemetry", "--userDir", folder, "flows.json"], folder)


def seen_before(watcher, last):
    """The payloads that a flow passes on before this one."""
    return list(iter(lambda: watcher.message().payload, last))


def test_two_flows_with_overlapping_filters_each_get_every_message_once(nodes, tmp_path):
    filters = {"speed": "line/7/speed", "line": "line/#"}
    watchers = [device(nodes[0]).subscribe(f"seen/{flow}") for flow in filters]
    # A flow gets the retained message when it has subscribed.
    machine = device(nodes[-1]).publish("line/7/speed", b"ready", retain=True)
    with node_red(nodes[0], tmp_path, filters):
        assert [watcher.message().payload for watcher in watchers] == [b"ready"] * 2
        speeds = [b"%d" % number for number in range(10)]
        for payload in [*speeds, b"end"]:
            machine.publish("line/7/speed", payload)
        assert [seen_before(watcher, b"end") for watcher in watchers] == [speeds] * 2


def test_a_durable_session_that_misses_a_restart_of_home_assistant_is_not_left_with_its_will(nodes, tmp_path):
    durable = {"clientid": "node-red", "cleansession": False, "sessionExpiry": "3600", "autoUnsubscribe": False}
    watcher = device(nodes[0]).subscribe("seen/status")
    other = device(nodes[-1]).publish(STATUS, b"ready", qos=0, retain=True)
    with node_red(nodes[0], tmp_path, {"status": STATUS}, **durable) as first:
        assert watcher.message().payload == b"ready"
        other.publish(STATUS, b"", qos=0, retain=True)
        assert watcher.message().payload == b""
        first.stop()

    # Home Assistant sends its will and its birth at QoS 0, without RETAIN.
    live = device(nodes[0]).subscribe(STATUS)
    device(nodes[-1], will=mqtt.Will(STATUS, b"offline")).close()
    assert live.message().payload == b"offline"
    other.publish(STATUS, b"online", qos=0)
    assert live.message().payload == b"online"
    other.publish(STATUS, b"kept for the session", qos=1)

    with node_red(nodes[0], tmp_path, {"status": STATUS}, **durable):
        assert seen_before(watcher, b"kept for the session") == []
