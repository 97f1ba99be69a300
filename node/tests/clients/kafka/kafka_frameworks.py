"""What Quix Streams, kafka-go and Telegraf need. Raw requests stand in for the two that are written in Go."""

import subprocess
import sys

import pytest
from access_api import refusal
from integration_api import TIME_LIMIT, publish_all, running
from kafka_clients import LISTENER, address, kcat, put_view
from kafka_wire import Wire, batches, fetch_request, request, string
from tools import installed

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
QUIX = """
import sys, quixstreams
app = quixstreams.Application(sys.argv[1], consumer_group="quix", auto_offset_reset="earliest")
app.dataframe(app.topic(sys.argv[2])).update(print)
app.run(count=2)
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("frameworks"), LISTENER + "partitions = 1\nsession_groups = 3\n") as broker:
        yield broker


@pytest.mark.long
def test_quix_streams_reads_and_an_idempotent_producer_cannot_write(node, name, tmp_path):
    put_view(node, name)
    publish_all(node, [(name, b"1"), ("other", b"2"), (name, b"3")])
    done = subprocess.run([sys.executable, "-c", QUIX, address(node), name], env={"PYTHONPATH": installed("quix")},
                          cwd=tmp_path, capture_output=True, text=True, check=False, timeout=90)
    assert (done.returncode, done.stdout.split()) == (0, ["1", "3"]), done.stderr
    assert "Policy violation" in kcat(address(node), "-Pt", name, "-Xenable.idempotence=true", input="x\n").stderr


@pytest.mark.parametrize(("client_id", "settings"), [
    ("billing", {"markers": False}), ("app@host (github.com/segmentio/kafka-go)", {})])
def test_a_consumer_without_markers_passes_a_gap_of_several_fetches(node, name, client_id, settings):
    put_view(node, name, **settings)
    publish_all(node, [(name, b"a"), *[("other", bytes(1 << 20))] * 20, (name, b"b"), ("other", b"c")])
    wire = Wire(node)
    offset = 0
    found = []
    for _ in range(10):
        part = wire.send(fetch_request(name, {0: offset}).replace(string("raw"), string(client_id), 1)).fetched()[0]
        found += batches(part.data)
        assert part.data or part.end == offset
        offset = found[-1].last + 1 if found else 0
    assert sum(batch.count for batch in found) == 2 and not any(batch.is_marker for batch in found)


def test_the_refusal_of_an_old_version_names_the_setting(node):
    assert Wire(node).ask(request(1, 3)) is None
    refusal(node, "kafka_version")
