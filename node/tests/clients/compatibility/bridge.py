"""A mosquitto that is bridged to the broker under test, with nothing set but the address and the topics."""

import contextlib
import re
import signal
import socket
import subprocess

import pytest
from broker import MOSQUITTO, Broker, call, holdfast, started, until
from client import V311

pytestmark = pytest.mark.usefixtures("holdfast_only")


class Mosquitto:
    """The other end of the bridge, where its devices are."""

    def __init__(self, directory, broker, name):
        self.host = "127.0.0.1"
        with socket.socket() as free:
            free.bind((self.host, 0))
            self.port = free.getsockname()[1]
        config = directory / "mosquitto.conf"
        config.write_text(f"listener {self.port} {self.host}\nallow_anonymous true\nuser root\nlog_dest stderr\n"
                          f"log_type all\nconnection {name}\naddress {broker.host}:{broker.port}\n"
                          f"topic {name}/# both 1\n")
        self.process = subprocess.Popen([MOSQUITTO, "-c", str(config)], stdin=subprocess.DEVNULL,
                                        stderr=subprocess.PIPE, text=True)

    def wait(self, words):
        """The line of its log that holds `words`."""
        return next(line for line in self.process.stderr if words in line)

    def close(self):
        self.process.kill()
        self.process.wait()
        self.process.stderr.close()


@pytest.fixture
def bridged(tmp_path, shared, name):
    mosquitto = Mosquitto(tmp_path, shared, name)
    yield mosquitto
    mosquitto.close()


def dropped_wills(broker):
    page = broker.get("/metrics")[2]
    found = re.search(r'^holdfast_messages_dropped_total\{reason="reserved_topic"\} (\d+)', page, re.MULTILINE)
    return int(found[1]) if found else 0


def test_a_bridge_with_default_settings_is_let_in_at_once_and_carries_both_ways(shared, connect, name, request):
    before = dropped_wills(shared)
    publisher = connect()
    publisher.publish(f"{name}/state", "kept", 1, retain=True)
    bridged = request.getfixturevalue("bridged")
    assert "Refused" not in bridged.wait("CONNACK") + next(bridged.process.stderr)
    bridged.wait("SUBACK")
    # The retained message follows SUBACK. A device that subscribes sooner gets it without the flag.
    bridged.wait(f"'{name}/state'")
    device = connect(broker=bridged, version=V311)
    device.subscribe(f"{name}/#", 1)
    state = device.message()
    assert (state.payload, state.retain) == (b"kept", True), "what is retained here is retained there"
    publisher.subscribe(f"{name}/#", 1)
    assert publisher.payload() == "kept"
    device.publish(f"{name}/up", "from the device", 1)
    assert (device.payload(), publisher.payload()) == ("from the device", "from the device")
    publisher.publish(f"{name}/down", "to the device", 1)
    assert (publisher.payload(), device.payload()) == ("to the device", "to the device"), "nothing came back"
    assert dropped_wills(shared) > before, "its will is for $SYS"


def test_a_forbidden_topic_holds_up_nothing_and_is_published_by_a_retry(tmp_path, connect, name):
    acl = tmp_path / "acl"
    acl.write_text(f"topic {name}/#\ntopic deny {name}/secret\n")
    with started(Broker(tmp_path, config=f'allow_anonymous = true\naccess.acl_file = "{acl}"')) as node:
        def command(verb):
            return holdfast("dead-letter", verb, source, "--data-dir", node.directory / node.DATA, "--http", node.http).strip()

        reader = connect(broker=node)
        reader.subscribe(f"{name}/#", 1)
        with contextlib.closing(Mosquitto(tmp_path, node, name)) as bridged:
            bridged.wait("SUBACK")
            device = connect(broker=bridged, version=V311)
            device.publish(f"{name}/secret", "kept", 1)
            for number in range(50):
                device.publish(f"{name}/open", str(number), 1)
            assert [reader.payload() for _ in range(50)] == [str(number) for number in range(50)]
        (source,) = until(lambda: [one["subject"] for one in call(node, "GET", "health")[1]["findings"]
                                   if one["code"] == "refused_dead_letters"])
        assert f"{name}/secret" in command("list")
        assert command("retry") == "0 sent again; 1 still refused"
        acl.write_text(f"topic {name}/#\n")
        node.process.send_signal(signal.SIGHUP)
        until(lambda: command("retry") == "1 sent again")
        assert reader.payload() == "kept"
