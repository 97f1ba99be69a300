"""The brokers on which real applications are tried, and the processes of these applications."""

import contextlib
import os
import subprocess
import threading

import pytest
import raw as mqtt
from broker import WAIT_SECONDS, Broker, until

from cluster import Cluster


@pytest.fixture(scope="module", params=["mosquitto", "one-node", "three-nodes"])
def nodes(request, tmp_path_factory):
    """Brokers with default settings. Applications connect to the first node. mosquitto is the control."""
    folder = tmp_path_factory.mktemp(request.param)
    is_cluster = request.param == "three-nodes"
    whole = Cluster(folder) if is_cluster else Broker(folder)
    started = whole.nodes if is_cluster else [whole]
    for node in started:
        node.is_mosquitto = request.param == "mosquitto"
    try:
        whole.start()
        if is_cluster:
            whole.wait_for_preferred_leaders()
        yield started
    finally:
        for node in started:
            if node.process:
                node.kill()


def device(node, client_id="", will=None, keep_alive=0):
    """A connected client of MQTT 3.1.1, which waits as long as an application may need to start."""
    client = mqtt.Raw(node, 4).send(mqtt.connect(client_id, 4, keep_alive=keep_alive, will=will))
    client.socket.settimeout(WAIT_SECONDS)
    assert client.expect(mqtt.CONNACK)[1] == 0
    return client


def retained(node, topic):
    """The payload that a new subscriber gets. It waits in vain if the topic has none."""
    with contextlib.closing(device(node)) as client:
        return client.subscribe(topic).message().payload


class Application:
    """A process whose output is collected in `lines`. A failed test prints them."""

    def __init__(self, command, folder, **variables):
        # The Python packages of the tests are for another version of Python.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        self.process = subprocess.Popen(command, cwd=folder, env=inherited | {"HOME": str(folder)} | variables, text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.lines = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def _read(self):
        for line in self.process.stdout:
            print(line, end="")
            self.lines.append(line)

    def line_with(self, text):
        """Waits for a line with this text, and returns what follows the text."""
        def find():
            has_ended = not self._reader.is_alive()
            line = next((line for line in self.lines if text in line), None)
            assert line or not has_ended, "".join(self.lines)
            return line

        return until(find).partition(text)[2]

    def stop(self):
        self.process.terminate()
        self.process.wait(WAIT_SECONDS)

    def kill(self):
        self.process.kill()
        self.process.wait()
        self._reader.join()
