"""The health reports stuck threads and clients that wait, whatever the cause."""

import os
import signal
import time

import pytest
import raw as mqtt
from access_api import enter, metric
from broker import Broker, call, until
from integration_api import running_cluster
from slow_disk import Disk

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


def findings(node, code):
    return [finding for finding in call(node, "GET", "health")[1]["findings"] if finding["code"] == code]


def test_a_stuck_thread_is_named_by_all_nodes_and_does_not_outlive_sigterm_and_a_pause_is_no_finding(tmp_path):
    def with_rules(node):
        (node.directory / "acl").write_text("topic readwrite #\n")
        return f'access.acl_file = "{node.directory}/acl"'

    (tmp_path / "paused").mkdir()
    paused = Broker(tmp_path / "paused")
    paused.start()
    try:
        with running_cluster(tmp_path, with_rules) as nodes:
            paused.process.send_signal(signal.SIGSTOP)
            resumes_at = time.monotonic() + 32
            # Nobody writes to this pipe, so it hangs like a file on a dead network mount.
            os.mkfifo(tmp_path / "pipe")
            os.replace(tmp_path / "pipe", nodes[2].directory / "acl")
            for node in nodes.values():
                stuck = until(lambda node=node: findings(node, "thread_stuck"), lambda found: len(found) == 2)
                assert [(one["subject"], one["level"]) for one in stuck] == [("2/access", "bad"), ("2/files", "bad")]
                assert call(node, "GET", "health")[1]["detail"] != "Any one node may fail."
                finding = stuck[0]
                assert finding["detail"].endswith("changes to the files of users, rules and secrets do not take effect.")
            until(lambda: metric(nodes[2], 'holdfast_thread_stuck_seconds{thread="access"}') >= 30)
            assert call(nodes[1], "PUT", "health/mutes/thread_stuck", {"seconds": 60})[0] == 409
            assert nodes[2].stop() == 0
            log = "".join(nodes[2].lines)
            assert "the thread access is stuck" in log and "threads that do not end: access" in log
            until(lambda: not findings(nodes[1], "thread_stuck"))

        time.sleep(max(0, resumes_at - time.monotonic()))
        paused.process.send_signal(signal.SIGCONT)
        enter(paused, "after").publish("t")
        assert call(paused, "GET", "health")[1]["sentence"] == "All is well."
        assert paused.stop() == 0 and "is stuck" not in "".join(paused.lines)
    finally:
        paused.process.kill()


def test_clients_that_wait_for_a_disk_are_a_finding_that_names_it_can_be_muted_and_ends(tmp_path):
    disk, node = Disk(tmp_path), Broker(tmp_path)
    node.environment = disk.environment
    node.start()
    try:
        publisher, subscriber = enter(node, "publisher"), mqtt.Raw(node)
        subscriber.send(mqtt.connect("subscriber", clean=False)).expect(mqtt.CONNACK)
        disk.delay(3600)
        publisher.send(mqtt.publish("t", b"", 1, 1, version=5))
        subscriber.send(mqtt.subscribe("t", 1))
        late = mqtt.Raw(node).send(mqtt.connect("late", clean=False))
        for kind in ("connect", "subscribe", "publish"):
            until(lambda kind=kind: metric(node, f'holdfast_client_wait_seconds{{kind="{kind}"}}') >= 10)
        [finding] = findings(node, "clients_waiting")
        assert all(what in finding["detail"] for what in ("to connect", "to subscribe", "to publish")), finding
        assert finding["advice"].startswith("The disk of node 1 is at its limit."), finding
        late.close()

        disk.delay(0)
        publisher.expect(mqtt.PUBACK, 1)
        assert call(node, "PUT", "health/mutes/clients_waiting", {"seconds": 60})[0] == 200
        assert not findings(node, "clients_waiting")
        assert call(node, "DELETE", "health/mutes/clients_waiting")[0] == 204
        until(lambda: call(node, "GET", "health")[1]["sentence"] == "All is well.")
    finally:
        node.kill()
