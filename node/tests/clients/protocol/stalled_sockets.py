"""The kernel keeps little for a client that does not read."""

import pathlib
import socket

import pytest
from access_api import enter
from broker import until
from integration_api import publish_all, running

pytestmark = pytest.mark.usefixtures("holdfast_only")
# The bound of the socket, and the segment that crosses it.
UNSENT_MAX = (16 + 64) << 10
PAYLOAD = bytes(10_000)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("stalled")) as broker:
        yield broker


def queued_for(client):
    """Bytes in the send queue of the node's end of a connection."""
    ports = [f":{end[1]:04X}" for end in (client.getpeername(), client.getsockname())]
    rows = (line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines())
    return next((int(row[4].split(":")[0], 16) for row in rows if [row[1][-5:], row[2][-5:]] == ports), 0)


def assert_holds_little(client):
    """The queue also has what is sent, until the client's kernel acknowledges it."""
    until(lambda: queued_for(client), lambda queued: 0 < queued <= UNSENT_MAX, 10)


def stall(node, name, messages):
    """A subscriber that has not read so many messages. Each was delivered, as a second subscriber shows."""
    stalled, witness = (enter(node, client_id).subscribe(name) for client_id in (name, ""))
    for _ in range(messages):
        publish_all(node, [(name, PAYLOAD)])
        witness.message()
    return stalled


def test_the_socket_of_a_stalled_subscriber_holds_little(node, name):
    stalled = stall(node, name, 200)
    assert_holds_little(stalled.socket)
    assert all(stalled.message().payload == PAYLOAD for _ in range(200))


def test_a_client_that_is_behind_still_gets_its_last_messages_and_the_disconnect(node, name):
    stalled = stall(node, name, 50)
    enter(node, name)
    assert all(stalled.message().payload == PAYLOAD for _ in range(50))
    assert stalled.end() == 0x8E


def test_the_socket_of_a_stalled_http_client_holds_little(node):
    host, port = node.http.split(":")
    with socket.create_connection((host, int(port))) as client:
        client.sendall(f"GET /api/v1/openapi.json HTTP/1.1\r\nHost: {node.http}\r\n\r\n".encode() * 10)
        until(lambda: queued_for(client))
        # The thread of the API has written what it can when it answers the next client.
        node.get("/healthz")
        assert_holds_little(client)
