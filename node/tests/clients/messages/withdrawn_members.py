"""A member of a shared subscription loses its permission, and the subscription loses no message in silence."""

import contextlib
import json
import socket
import threading

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, enter, metric, put
from broker import call, holdfast, until
from integration_api import running_cluster

from cluster import wait_for_preferred_leaders

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
BURST = 50


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("members")) as nodes:
        wait_for_preferred_leaders(nodes.values())
        yield nodes


@pytest.fixture
def share(nodes, name):
    share = Share(nodes, name)
    yield share
    share.stop()


class Share:
    """Each member has a user and a role of its own name."""

    def __init__(self, nodes, name):
        self.nodes, self.name = nodes, name
        self.logins, self.clients, self.threads = {}, [], []
        self.got, self.published = [], []
        self.publisher = self.connect("publisher", 1)

    def connect(self, member, node):
        user = f"{self.name}-{member}"
        if member not in self.logins:
            self.logins[member] = add_user(self.nodes[1], user)
        self.clients.append(enter(self.nodes[node], user, self.logins[member], durable=True))
        return self.clients[-1]

    def join(self, member, node, qos):
        return self.connect(member, node).subscribe(f"$share/{self.name}/{self.name}/#", qos)

    def start(self, member, node, qos):
        self.threads.append(threading.Thread(target=self.work, args=(self.join(member, node, qos),), daemon=True))
        self.threads[-1].start()

    def work(self, client):
        client.socket.settimeout(None)
        while packet := client.receive():
            # What was written before a close counts, although its answer fails.
            with contextlib.suppress(OSError):
                if packet[0] == mqtt.PUBLISH:
                    job = mqtt.message(*packet[1:], 5)
                    self.got.append(job.payload)
                    if job.qos:
                        client.acknowledge(mqtt.PUBREC if job.qos == 2 else mqtt.PUBACK, job.packet_id)
                elif packet[0] == mqtt.PUBREL:
                    client.acknowledge(mqtt.PUBCOMP, int.from_bytes(packet[2][:2], "big"))

    def allow(self, member, rules):
        put(self.nodes[1], f"roles/{self.name}-{member}", {"rules": rules})

    def publish(self, count):
        """Publishes at QoS 2 in one burst."""
        payloads = [str(len(self.published) + at).encode() for at in range(count)]
        for at, payload in enumerate(payloads, 1):
            self.publisher.send(mqtt.publish(f"{self.name}/{at}", payload, 2, at, version=5))
        for at in range(1, count + 1):
            assert self.publisher.expect(mqtt.PUBREC, at)[2:3] < b"\x80"
        self.publisher.send(b"".join(mqtt.acknowledge(mqtt.PUBREL, at) for at in range(1, count + 1)))
        for at in range(1, count + 1):
            self.publisher.expect(mqtt.PUBCOMP, at)
        self.published += payloads

    @contextlib.contextmanager
    def traffic(self):
        is_over = threading.Event()

        def run():
            while not is_over.is_set():
                self.publish(BURST)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def await_deliveries(self):
        count = len(self.got)
        until(lambda: len(self.got) > count + BURST)

    def missing(self):
        return set(self.published) - set(self.got)

    def dropped(self):
        series = 'holdfast_messages_dropped_total{reason="not_authorized"}'
        return sum(metric(node, series) for node in self.nodes.values())

    def command(self, verb, *words):
        return holdfast("shared", verb, self.name, *words, "--http", self.nodes[1].http)

    def dead_letters(self):
        letters = json.loads(self.command("dead-letters", "--json"))["items"]
        return [{one["name"]: one["value"] for one in letter["properties"]["user_properties"]} for letter in letters]

    def stop(self):
        for client in self.clients:
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_RDWR)
        for thread in self.threads:
            thread.join()


@pytest.mark.parametrize("qos, strategy", [(2, "round_robin"), (2, "hash_topic"), (1, "round_robin"), (0, "round_robin")])
def test_what_was_not_sent_to_a_member_without_its_role_goes_to_another(share, qos, strategy):
    share.command("set", "--strategy", strategy)
    for member in (1, 2, 3):
        share.start(member, member, qos)
    with share.traffic():
        # One member after the other, so that each is once on another node than the dispatcher.
        for member in (1, 2, 3):
            share.await_deliveries()
            share.allow(member, [])
            if member < 3:
                share.await_deliveries()
                share.allow(member, EVERYTHING)
    until(share.missing, lambda missing: not missing, 30)
    assert qos == 1 or len(share.got) == len(share.published)
    assert not share.dead_letters()


def test_a_member_that_is_closed_for_good_keeps_only_what_was_sent_to_it(share, nodes):
    share.start("stays", 1, 2)
    for member in (1, 2, 3):
        share.start(member, member, 2)
    requests = [("PUT", "blocks/user", {}), ("DELETE", "users", None), ("PUT", "blocks/client_id", {})]
    with share.traffic():
        for member, (method, path, body) in enumerate(requests, 1):
            share.await_deliveries()
            assert call(nodes[1], method, f"access/{path}/{share.name}-{member}", body)[0] < 300
    until(share.missing, lambda missing: not missing, 30)
    assert len(share.got) == len(share.published)


@pytest.mark.parametrize("has_policy", [True, False])
def test_a_sent_message_of_a_member_that_returns_without_its_role_is_a_dead_letter_or_a_counted_drop(share, has_policy):
    if has_policy:
        share.command("set")
    member = share.join("only", 2, 2)
    share.publish(1)
    sent = member.message()
    member.send(b"\xe0\0").end()
    share.allow("only", [])
    dropped = share.dropped()
    share.publish(1)
    member = share.connect("only", 3)
    member.expect(mqtt.PUBREL, sent.packet_id)
    member.acknowledge(mqtt.PUBCOMP, sent.packet_id).nothing()
    until(lambda: share.dropped() == dropped + 1)
    if has_policy:
        [letter] = until(share.dead_letters)
        assert (letter["reason"], letter["member"], letter["status"]) == ("not_authorized", f"{share.name}-only", "135")
    # The subscription has kept the later message, although no member could read it.
    share.allow("only", EVERYTHING)
    assert member.message().payload == b"1"
    assert len(share.dead_letters()) == has_policy
