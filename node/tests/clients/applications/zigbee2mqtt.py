"""Zigbee2MQTT with one plug, and a stand-in for its radio. `./just interop` runs this file."""

import json
import pathlib

import pytest
from application_sites import Application, device, nodes, retained  # noqa: F401
from broker import until
from matrix import node as nodejs
from tools import installed

# ruff: noqa: F811
pytestmark = pytest.mark.timeout(300)
RADIO = pathlib.Path(__file__).parents[2] / "interop/zigbee_radio.js"
BRIDGE_STATE = "zigbee2mqtt/bridge/state"
PLUG = "0x0000000000000002"
ON_OFF_CLUSTER = 6
ENDPOINT = {"epId": 1, "profId": 260, "inClusterList": [ON_OFF_CLUSTER], "outClusterList": [], "clusters": {}}
PAIRED = {"epList": [1], "endpoints": {"1": ENDPOINT}, "interviewState": "SUCCESSFUL"}
DATABASE = [
    {"id": 1, "type": "Coordinator", "ieeeAddr": "0x0000000000000001", "nwkAddr": 0, **PAIRED},
    {"id": 2, "type": "Router", "ieeeAddr": PLUG, "nwkAddr": 2, "manufName": "IKEA of Sweden",
     "modelId": "TRADFRI control outlet", "powerSource": "Mains (single phase)", **PAIRED},
]


def zigbee2mqtt(node, folder, version):
    modules = installed("zigbee2mqtt/node_modules")
    settings = {"version": 5, "mqtt": {"server": f"mqtt://{node.host}:{node.port}", "version": version},
                "serial": {"port": "/dev/null", "adapter": "zstack"}, "ota": {"disable_automatic_update_check": True},
                "advanced": {"log_output": ["console"]}, "devices": {PLUG: {"friendly_name": "plug"}}}
    # JSON is YAML too.
    (folder / "configuration.yaml").write_text(json.dumps(settings))
    (folder / "database.db").write_text("\n".join(map(json.dumps, DATABASE)))
    return Application([nodejs(), "--require", RADIO, modules / "zigbee2mqtt/cli.js"], folder,
                       NODE_PATH=str(modules), ZIGBEE2MQTT_DATA=str(folder), Z2M_ONBOARD_NO_SERVER="1")


def state_in(payload):
    return json.loads(payload)["state"]


@pytest.mark.parametrize("version", [4, 5])
def test_the_bridge_is_online_obeys_a_command_and_is_offline_after_a_crash(nodes, tmp_path, version):
    remote = device(nodes[-1]).subscribe("zigbee2mqtt/plug")
    with zigbee2mqtt(nodes[0], tmp_path, version) as bridge:
        bridge.line_with("Zigbee2MQTT started!")
        assert state_in(retained(nodes[-1], BRIDGE_STATE)) == "online"
        for state in ("ON", "OFF"):
            remote.publish("zigbee2mqtt/plug/set", json.dumps({"state": state}).encode(), qos=0)
            bridge.line_with(f"radio {PLUG} genOnOff {state.lower()}")
            assert state_in(remote.message().payload) == state
        bridge.kill()
        until(lambda: state_in(retained(nodes[-1], BRIDGE_STATE)) == "offline")
