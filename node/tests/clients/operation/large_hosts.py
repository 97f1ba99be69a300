"""A node on a host with many cores or huge pages, and in a container whose limit changes."""

import contextlib
import pathlib
import re
import subprocess

import pytest
import raw as mqtt
from access_api import metric
from broker import Broker, started, until
from raw import CONNACK, PUBACK, Raw

MIB = 1 << 20
QUOTA_EXCEEDED = 0x97
NAMESPACES = ["unshare", "--user", "--map-root-user", "--mount"]
# The memberships of a process, and the file of its limit, as a container sees them.
CGROUPS = {
    "version 2": ("0::/", "memory.max", "{}"),
    "an ECS task of version 1": ("4:memory:/ecs/task/container", "memory/memory.stat", "rss 0\nhierarchical_memory_limit {}"),
}


class Container(Broker):
    """A node that sees a folder in place of its cgroups. The kernel does not enforce these limits."""

    def __init__(self, directory, kind, config=None):
        if subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode != 0:
            pytest.skip("this user may not create namespaces")
        super().__init__(directory, config=config)
        memberships, self._limit_file, self._limit_text = CGROUPS[kind]
        self._cgroups = directory / "cgroups"
        (self._cgroups / "memory").mkdir(parents=True)
        (self._cgroups / "memory/memory.limit_in_bytes").write_text("9223372036854771712\n")
        (self._cgroups / "own").write_text(memberships + "\n")

    def set_limit(self, size):
        (self._cgroups / "new").write_text(self._limit_text.format(size) + "\n")
        (self._cgroups / "new").replace(self._cgroups / self._limit_file)

    def _holdfast(self):
        script = 'mount --bind "$0" /sys/fs/cgroup && mount --bind "$0/own" /proc/$$/cgroup && exec "$@"'
        return [*NAMESPACES, "sh", "-c", script, str(self._cgroups), *super()._holdfast()]


def enter(node, client_id):
    client = Raw(node).send(mqtt.connect(client_id))
    assert client.expect(CONNACK)[1] == 0
    return client


def turns_of_workers(node):
    """The batches of events that have woken a worker. Its timers do not count, so the speed of the machine does not either."""
    return metric(node, "holdfast_deliver_seconds_count")


def test_a_stored_message_wakes_only_the_workers_of_its_publisher_and_subscribers(tmp_path):
    workers, messages = 32, 128
    with started(Broker(tmp_path, config=f"workers = {workers}")) as node:
        # Connections go to the workers in turn, so each worker gets one.
        devices = [enter(node, f"device-{number}").subscribe(f"command/{number}", 1) for number in range(workers)]
        consumer = enter(node, "consumer").subscribe("data/#", 1)
        before = turns_of_workers(node)
        for number in range(messages):
            devices[number % workers].publish(f"data/{number}")
            message = consumer.message()
            assert message.topic == f"data/{number}"
            consumer.acknowledge(PUBACK, message.packet_id)
        assert messages <= turns_of_workers(node) - before < messages * workers / 4
        # The entries that woke nobody have not been lost or passed.
        for number, device in enumerate(devices):
            consumer.publish(f"command/{number}", b"on")
            assert device.message().payload == b"on"
            device.close()
        consumer.close()


def test_a_node_takes_no_transparent_huge_pages_whatever_the_host_offers(shared):
    status = pathlib.Path(f"/proc/{shared.process.pid}/status").read_text()
    assert re.findall(r"^THP_enabled:\s*(\d)", status, re.MULTILINE) == ["0"]


def code_of_new_session(node, client_id):
    with contextlib.closing(Raw(node, 5)) as client:
        return client.send(mqtt.connect(client_id, 5, props=mqtt.HOUR)).expect(CONNACK)[1]


@pytest.mark.parametrize("kind", CGROUPS)
def test_a_node_follows_the_memory_limit_of_its_container(tmp_path, kind):
    node = Container(tmp_path, kind)
    node.set_limit(2 * MIB)
    with started(node):
        until(lambda: "holdfast_memory_low 1" in node.get("/metrics")[2].splitlines())
        assert code_of_new_session(node, "early") == QUOTA_EXCEEDED
        node.set_limit(512 * MIB)
        until(lambda: metric(node, "holdfast_memory_low") == 0)
        assert metric(node, "holdfast_memory_limit_bytes") == 512 * MIB
        assert code_of_new_session(node, "late") == 0


def test_the_cache_of_the_log_shrinks_with_the_limit(tmp_path):
    node = Container(tmp_path, "version 2", config='storage.tail_cache_age = "1h"')
    node.set_limit(1024 * MIB)
    cached = 'holdfast_memory_bytes{part="tail_cache"}'
    with started(node), contextlib.closing(enter(node, "camera")) as camera:
        for _ in range(32):
            camera.publish("image", bytes(MIB))
        until(lambda: metric(node, cached) >= 32 * MIB)
        node.set_limit(384 * MIB)
        until(lambda: camera.publish("state") and metric(node, cached) <= 24 * MIB)
