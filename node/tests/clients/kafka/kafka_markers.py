"""Real Kafka clients pass a long run of answers that hold only a marker."""

import contextlib
import logging
import socketserver
import threading

import kafka_clients
import pytest
from integration_api import publish_all, running
from kafka_clients import CLIENTS, LISTENER, address, ends_of, library, put_view
from kafka_wire import Wire, batches, sized

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
MARKERS, FETCH = 100, b"\0\1"


class PublishingProxy(socketserver.ThreadingTCPServer):
    """Publishes to the next of `topics` before it forwards a fetch. `fetches` has the offset and the batches of each."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.host, self.addresses = "127.0.0.1", {"kafka": [self.server_address[1]]}
        self.node, self.topics, self.fetches = None, [], []

    def finish_request(self, client, _):
        wire = Wire(self.node)
        with wire.socket, wire.input, client.makefile("rb") as requests, contextlib.suppress(ConnectionError):
            while frame := requests.read(int.from_bytes(requests.read(4), "big")):
                answer = self._fetch(wire, frame) if frame.startswith(FETCH) and self.topics else wire.ask(frame).read()
                client.sendall(sized(frame[4:8] + answer))

    def _fetch(self, wire, frame):
        protocol, version = library("kafka.protocol.consumer"), frame[3]
        publish_all(self.node, [(self.topics.pop(0), b"x")])
        request = protocol.FetchRequest.decode(frame, version, header=True)
        # A marker alone comes only at the end of the wait.
        request.max_wait_ms = 1
        answer = wire.ask(request.encode(version, header=True)).read()
        [part] = protocol.FetchResponse.decode(answer, version).responses[0].partitions
        self.fetches.append((request.topics[0].partitions[0].fetch_offset, batches(part.records)))
        return answer


@pytest.fixture
def proxy(tmp_path):
    with PublishingProxy() as front:
        settings = f'partitions = 1\nsession_groups = 3\nlisteners.kafka_advertise = "{address(front)}"\n'
        with running(tmp_path, LISTENER + settings) as front.node:
            threading.Thread(target=front.serve_forever, args=(0.02,)).start()
            yield front
            front.shutdown()


@pytest.mark.parametrize("read", CLIENTS)
def test_a_client_hides_100_markers_in_a_row_and_gets_the_next_record(proxy, name, read, monkeypatch, caplog):
    put_view(proxy.node, name)
    assert ends_of(proxy, name) == {0: 0}
    proxy.topics = ["other"] * MARKERS + [name]
    # The clients read to the end that the log will have.
    monkeypatch.setattr(kafka_clients, "ends_of", lambda *_: {0: MARKERS + 1})
    assert [(one.offset, one.key) for one in read(proxy, name, name)] == [(MARKERS, name)]
    assert proxy.fetches == [(at, [(at, at, 1, at < MARKERS)]) for at in range(MARKERS + 1)]
    assert [line.getMessage() for line in caplog.records if line.levelno >= logging.ERROR] == []
