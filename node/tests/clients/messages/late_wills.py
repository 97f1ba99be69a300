"""Who gets a late will, and who gets the repeat of the value behind it. The testbed has the rules for clients."""

import time

import pytest
import raw as mqtt
from access_api import enter
from broker import until
from http_target import HttpTarget
from integration_api import Integration, running
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire, advance

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


def payloads(watcher, count):
    return [watcher.message().payload for _ in range(count)]


def leave_a_late_will(node, topic):
    """Stores "online", a late will with its repeat, and "end" on a topic."""
    watcher = enter(node, "").subscribe(topic)
    old, new = (enter(node, "", will=mqtt.Will(topic, b"offline", 1, True)) for _ in range(2))
    # Stamps count milliseconds, and the value must be the later one.
    time.sleep(0.05)
    new.publish(topic, b"online", retain=True)
    old.close()
    assert payloads(watcher, 3) == [b"online", b"offline", b"online"]
    new.publish(topic, b"end")
    new.send(mqtt.packet(0xE0, b""))


def test_an_integration_and_a_kafka_consumer_get_a_late_will_and_a_bridge_also_gets_the_repeat(tmp_path):
    (tmp_path / "remote").mkdir()
    with running(tmp_path, LISTENER + "partitions = 1\n") as node, running(tmp_path / "remote") as remote, HttpTarget() as target:
        put_view(node, "status")
        server = f"mqtt://127.0.0.1:{remote.port}"
        bridge = Integration(node, "bridge").put(kind="mqtt", server=server, client_id="site", out=[{"filter": "status/#"}])
        for integration in (bridge, Integration(node).to_http(target, topics=["status/#"])):
            integration.wait_state("running")
        watcher = enter(remote, "").subscribe("status/#")
        leave_a_late_will(node, "status/pump")
        assert payloads(watcher, 4) == [b"online", b"offline", b"online", b"end"]
        assert payloads(enter(remote, "").subscribe("status/#"), 1) == [b"online"]
        target.wait(lambda: any(message["payload"] == "end" for message in target.messages()))
        # A request that is sent again has the same ids.
        assert list({message["id"]: message["payload"] for message in target.messages()}.values()) == ["online", "offline", "end"]
        parts = until(lambda: Wire(node).fetch("status", {0: 0}), lambda found: b"end" in found[0].data)
        assert advance({}, parts) == 3 and b"offline" in parts[0].data
