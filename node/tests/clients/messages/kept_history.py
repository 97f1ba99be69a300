"""A hold keeps only what its reader can need, and whatever keeps history beyond its limit is named."""

import time

import pytest
import raw as mqtt
from access_api import enter, findings
from broker import call, holdfast, until
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
TIGHT = 'partitions = 1\nsession_groups = 1\nretention.bytes = "1MiB"\n'
ONE_HOUR = b"\x11\0\0\x0e\x10"
ONE_AT_A_TIME = b"\x21\0\x01"


def publish_pictures(node, count):
    camera = enter(node, "")
    for _ in range(count):
        camera.publish("camera", bytes(100_000))


def first_offset(node):
    return call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"]


def test_an_unfinished_replay_keeps_the_log_only_from_its_position_and_is_named(tmp_path):
    with running(tmp_path, TIGHT) as node:
        publish_pictures(node, 30)
        # The replay begins at a time, which has to lie behind these pictures.
        time.sleep(2.5)
        publish_pictures(node, 5)
        viewer = mqtt.Raw(node, 5).send(mqtt.connect("viewer", 5, clean=False, keep_alive=0, props=ONE_HOUR + ONE_AT_A_TIME))
        viewer.expect(mqtt.CONNACK)
        viewer.subscribe("camera", 1, props=b"\x26\0\x0dholdfast-from\0\x03-2s")
        viewer.message()
        other = enter(node, "")
        for _ in range(120):
            other.publish("other", bytes(100_000))

        assert until(lambda: first_offset(node), lambda offset: offset > 20) <= 30
        finding = until(lambda: findings(node).get("history_kept"))
        assert finding["subject"] == "viewer" and "the replay of viewer" in finding["detail"]
        assert "beyond the limits, for the replay of viewer" in holdfast("status", "--http", node.http)
        assert first_offset(node) <= 30

        assert call(node, "DELETE", "clients/viewer?forget=true")[0] < 300
        until(lambda: first_offset(node) > 130 and "history_kept" not in findings(node))
