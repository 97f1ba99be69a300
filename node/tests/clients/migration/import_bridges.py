"""The same messages cross an imported bridge as that of mosquitto, also through outages of the link and of each side."""

import pathlib
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).parents[2]))
from differential.bridges import compare

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]

BRIDGES = {
    "qos0": "remote_clientid site; topic W/# out 0; topic N/# in 0",
    "qos1": "topic u/# out 1; topic s/# in 1; notification_topic s/link",
    "qos2": "topic up/# out 2 a/ site/a/; topic down/# in 2 a/ site/a/; notifications_local_only true",
    "state": 'topic z/# out 0 "" site/; notification_topic z/link',
    "both": "topic b/# both 1; bridge_protocol_version mqttv311",
    "echo": "topic c/# both 1; topic c2/# in 1; try_private false; notifications false",
    "v31": "topic d/# out 2; topic d2/# in 1; bridge_protocol_version mqttv31",
    "v5": "topic e/# both 2; topic e2/# in 1; topic e3/# out 1; bridge_protocol_version mqttv50",
    "clean": "topic f/# out 1; topic f2/# in 1; cleansession true",
    "halfclean": "topic g/# out 1; topic g2/# in 1; cleansession true; local_cleansession false",
    "prefixes": 'topic "" out 0 h/x i/x; topic /# in 1 j k; topic t/+ out 1 l- m-; topic # out 1 n/ o/',
    "overlap": 'topic p/# in 0; topic q/# in 0 r/ p/; topic v out 0; topic v out 1 "" v/',
    "unretained": "topic x/# out 1; topic x2/# in 1; bridge_outgoing_retain false",
    "small": "topic y/# out 1; bridge_max_packet_size 200",
}


def test_each_option_of_a_bridge_carries_what_it_carries_in_mosquitto(tmp_path):
    results = compare(tmp_path, BRIDGES)
    after = results["an outage of the link"]
    assert ("remote", "W/out-plain", 0) not in after and ("remote", "u/out-plain", 1) in after
    assert after["remote", "W/out-state", "retained"] == b"cut out 0 kept"
    assert after["remote", "$SYS/broker/connection/site/state", "retained"] == b"1"
    assert ("local", "s/in-gone1", "retained") not in results["deletions"]


def test_the_limits_of_the_broker_apply_to_its_bridges(tmp_path):
    settings = "queue_qos0_messages true; message_size_limit 200"
    results = compare(tmp_path, {"queued": "topic W/# out 0; topic u/# out 1; topic s/# in 1"}, settings)
    assert len(results["an outage of the link"]["remote", "W/out-plain", 0]) == 3
    assert ("local", "s", 1) not in results["live"]
