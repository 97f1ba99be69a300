"""Bridges between several Holdfast brokers."""

import contextlib

import pytest
from broker import until
from integration_api import TIME_LIMIT, Integration, running

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def test_a_ring_in_both_directions_brings_a_message_back_once_and_a_condition_keeps_one_at_home(tmp_path, connect):
    def counts():
        return [sum(bridge.status()["messages"][result] for bridge in bridges) for result in ("delivered", "skipped")]

    with contextlib.ExitStack() as stack:
        for name in "abc":
            (tmp_path / name).mkdir()
        nodes = [stack.enter_context(running(tmp_path / name, "partitions = 1\n")) for name in "abc"]
        ways = {"out": [{"filter": "t/#"}, {"filter": "home"}], "in": [{"filter": "t/#"}]}
        bridges = [Integration(node).put(kind="mqtt", server=f"mqtt://127.0.0.1:{nodes[at - 1].port}", client_id="ring",
                                         when="topic != 'home'", **ways) for at, node in enumerate(nodes)]
        for bridge in bridges:
            bridge.wait_state("running")
        client = connect(broker=nodes[0])
        client.subscribe("#", 1)
        client.publish("home", "home", 1)
        client.publish("t/a", "round", 1)
        # The message ends once in each direction.
        until(counts, [5, 3].__eq__)
        client.publish("end", "end", 1)
        assert [client.message().payload for _ in range(4)] == [b"home", b"round", b"round", b"end"]
