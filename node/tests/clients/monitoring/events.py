"""Lifecycle events of a real node. The testbed tests their kinds, fields and limits."""

import json

import pytest
from broker import Broker, started

pytestmark = pytest.mark.usefixtures("holdfast_only")


def test_a_crash_loses_no_disconnect(tmp_path, connect, speak):
    broker = Broker(tmp_path, config='events.publish = ["disconnected"]')
    with started(broker):
        reader = connect("reader", broker, session=True)
        reader.subscribe("$events/client/pump", 1)
        reader.disconnect()
        speak(5, "pump", broker)
        broker.restart()
        found = json.loads(connect("reader", broker, session=True).inbox.get(timeout=40).payload)
        assert (found["event"], found["client_id"], found["reason"]) == ("disconnected", "pump", "node_lost")
