"""A backup from several nodes that takes long, while sessions and retention move on."""

import contextlib
import http.client
import http.server
import signal
import threading

import pytest
import raw as mqtt
from access_api import enter
from broker import Broker, until, view
from outages import settled, voters
from shell import Shell

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
RETENTION = 'retention.bytes = "1MiB"\nmqtt.packet_bytes_max = "1MiB"'
MESSAGES = 40


@contextlib.contextmanager
def delaying_proxy(node, part="sessions"):
    """A proxy of the node's API, whose `reached` is set at the request for this part. That request waits for `released`."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if f"backup/{part}" in self.path:
                server.reached.set()
                # The command gives up a silent node. It ignores empty lines before a response.
                while not server.released.wait(5):
                    self.wfile.write(b"\r\n")
            with contextlib.closing(http.client.HTTPConnection(node.http)) as connection:
                connection.request(self.command, self.path, self.rfile.read(int(self.headers.get("content-length", 0))))
                answer = connection.getresponse()
                self.send_response(answer.status)
                self.end_headers()
                self.wfile.write(answer.read())

        do_PUT = do_GET

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.reached, server.released = threading.Event(), threading.Event()
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server
        finally:
            server.released.set()
            server.shutdown()


def receive(client, count):
    """The numbers of the next messages, which are acknowledged."""
    numbers = []
    for _ in range(count):
        message = client.message()
        client.acknowledge(mqtt.PUBACK, message.packet_id)
        numbers.append(int(message.payload))
    return numbers


class SlowBackup:
    """Four nodes, and a backup that waits after the session groups of its first node. Meanwhile the readers of a backlog
    catch up, and connected clients begin to lag."""

    def __init__(self, stack, directory):
        nodes = stack.enter_context(settled(directory, 4, RETENTION))
        groups = view(nodes[1])["session_groups"]
        first = next(number for number in nodes if any(number not in voters(group) for group in groups))
        self.node = nodes[first]
        self.proxy = stack.enter_context(delaying_proxy(nodes[first % 4 + 1]))
        self.readers = [f"reader-{number}" for number in range(8)]
        for name in self.readers:
            enter(self.node, name, durable=True).subscribe("backlog", 1).send(mqtt.packet(0xE0, b"")).end()
        self.lagging = {f"lagging-{number}": enter(nodes[number % 4 + 1], f"lagging-{number}", durable=True).subscribe("live", 1)
                        for number in range(16)}
        publisher = enter(self.node, "publisher")
        for number in range(MESSAGES):
            publisher.publish("backlog", (b"%d" % number).ljust(64 * 1024))

        self.command = Shell(self.node).start(f"backup --out ../data --other-http 127.0.0.1:{self.proxy.server_port}")
        stack.callback(self.command.kill)
        assert self.proxy.reached.wait(60)
        for name in self.readers:
            reader = enter(self.node, name, durable=True)
            receive(reader, MESSAGES)
            reader.send(mqtt.packet(0xE0, b"")).end()
        publisher.publish("live", b"7")

    def is_cut(self):
        return any(partition["first_offset"] for partition in view(self.node)["partitions"])

    def finish(self):
        self.proxy.released.set()
        text = b"".join(self.command.communicate()).decode()
        return self.command.returncode, text


def test_a_slow_backup_has_all_that_its_sessions_are_owed_and_a_suspended_one_fails(tmp_path):
    with contextlib.ExitStack() as stack:
        slow = SlowBackup(stack, tmp_path / "slow")
        suspended = SlowBackup(stack, tmp_path / "suspended")
        suspended.command.send_signal(signal.SIGSTOP)
        # The second cluster began later, so retention has had its time in the first one too.
        until(suspended.is_cut)
        assert not slow.is_cut()
        suspended.command.send_signal(signal.SIGCONT)
        code, text = suspended.finish()
        assert code == 1 and "retention has deleted messages" in text, text
        assert not (tmp_path / "suspended/data/IDENTITY").exists()
        code, text = slow.finish()
        assert code == 0 and "Warning" not in text, text

    restored = Broker(tmp_path / "slow")
    restored.start()
    try:
        for name in slow.lagging:
            assert receive(enter(restored, name, durable=True), 1) == [7]
        enter(restored, "publisher").publish("backlog", b"%d" % MESSAGES)
        # A reader was copied either before its backlog or after it.
        firsts = []
        for name in slow.readers:
            reader = enter(restored, name, durable=True)
            [first] = receive(reader, 1)
            assert receive(reader, MESSAGES - first) == list(range(first + 1, MESSAGES + 1))
            firsts.append(first)
        assert 0 in firsts and set(firsts) <= {0, MESSAGES}
    finally:
        restored.kill()
