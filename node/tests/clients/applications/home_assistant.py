"""Home Assistant shows the true states of its devices, which are played by scripts. `./just interop` runs this file."""

import itertools
import json
import pathlib
import time

import pytest
import raw as mqtt
from application_sites import Application, device, nodes, retained  # noqa: F401
from broker import until
from tools import installed

# ruff: noqa: F811
pytestmark = pytest.mark.timeout(300)
PROGRAM = pathlib.Path(__file__).parents[2] / "interop/home_assistant_core.py"
DEVICES = 20
TAKEOVERS = 15


class HomeAssistant(Application):
    """It is connected to a node, and learns of entities by discovery."""

    def __init__(self, node, folder):
        (folder / "configuration.yaml").touch()
        super().__init__([installed("home-assistant/bin/python"), "-I", PROGRAM, folder, node.host, str(node.port)], folder)
        self.node = node
        self._numbers = itertools.count()

    def states(self, call=None):
        """The states of all entities, after the call of a service."""
        number = next(self._numbers)
        print(json.dumps({"number": number, "call": call}), file=self.process.stdin, flush=True)
        return json.loads(self.line_with(f"answer {number} "))

    def discover(self, kind, name, **settings):
        config = json.dumps({"name": name, "unique_id": name, **settings}).encode()
        device(self.node).publish(f"homeassistant/{kind}/{name}/config", config, retain=True).close()

    def wait_for(self, expected):
        until(lambda: {entity: state for entity, state in self.states().items() if entity in expected},
              lambda found: found == expected)

    def catch_up(self):
        """Waits until it has got what its node has delivered to others."""
        mark = str(next(self._numbers))
        device(self.node).publish("mark", mark.encode(), retain=True).close()
        self.wait_for({"sensor.mark": mark})


@pytest.fixture(scope="module")
def home(nodes, tmp_path_factory):
    with HomeAssistant(nodes[0], tmp_path_factory.mktemp("home")) as started:
        started.discover("sensor", "mark", state_topic="mark")
        started.catch_up()
        yield started


class Fleet:
    """Sensors with a retained will on their availability topic."""

    def __init__(self, home, prefix):
        self.home = home
        self.names = [f"{prefix}_{number}" for number in range(DEVICES)]
        for name in self.names:
            home.discover("sensor", name, state_topic=f"{name}/state", availability_topic=f"status/{name}")
            device(home.node).publish(f"{name}/state", b"21", retain=True).close()
        self.watcher = device(home.node)
        for name in self.names:
            self.watcher.subscribe(f"status/{name}")

    def connect(self, node, has_ids=False, retain=True, keep_alive=0):
        """Each says "online" at QoS 0 as soon as it is connected."""
        clients = []
        for name in self.names:
            will = mqtt.Will(f"status/{name}", b"offline", 0, retain)
            client = device(node, name if has_ids else "", will, keep_alive)
            clients.append(client.publish(will.topic, b"online", qos=0, retain=retain))
        return clients

    def wait_for_wills(self):
        """Waits until Home Assistant has got another will of each."""
        missing = {f"status/{name}" for name in self.names}
        while missing:
            message = self.watcher.message()
            if message.payload == b"offline":
                missing.discard(message.topic)
        self.home.catch_up()

    def wait_until_shown_as(self, state):
        self.home.wait_for({f"sensor.{name}": state for name in self.names})


def test_devices_that_take_over_their_own_connections_are_available(nodes, home):
    fleet = Fleet(home, "roaming")
    clients = fleet.connect(nodes[0], has_ids=True)
    # Home Assistant has subscribed now, so the later messages need no RETAIN.
    fleet.wait_until_shown_as("21")
    for node in itertools.islice(itertools.cycle(reversed(nodes)), TAKEOVERS):
        former, clients = clients, fleet.connect(node, has_ids=True, retain=False)
        fleet.wait_for_wills()
        fleet.wait_until_shown_as("21")
        for client in former:
            client.close()
    for client in clients:
        client.close()
    fleet.wait_until_shown_as("unavailable")


def test_a_retained_command_with_an_expiry_of_0_waits_for_its_device(nodes, home):
    home.discover("switch", "valve", command_topic="valve/set", retain=True, message_expiry_interval=0)
    until(lambda: "switch.valve" in home.states())
    awake = device(nodes[-1]).subscribe("valve/set")
    home.states(call=["switch", "turn_on", {"entity_id": "switch.valve"}])
    assert awake.message().payload == b"ON"
    # Only time can show that it does not expire. Intervals count in whole seconds.
    time.sleep(2.5)
    assert retained(nodes[-1], "valve/set") == b"ON"


def test_devices_without_a_client_id_are_available_after_their_old_connections_have_timed_out(nodes, home):
    if nodes[0].is_mosquitto:
        pytest.skip("with mosquitto they stay unavailable")
    fleet = Fleet(home, "lingering")
    clients = fleet.connect(nodes[0], keep_alive=3) + fleet.connect(nodes[-1])
    fleet.wait_for_wills()
    fleet.wait_until_shown_as("21")
    for client in clients:
        client.close()
    fleet.wait_until_shown_as("unavailable")


# It kills a node, so it is the last test.
def test_devices_without_a_client_id_are_available_after_their_node_was_killed(nodes, home):
    if len(nodes) == 1:
        pytest.skip("it needs three nodes")
    fleet = Fleet(home, "stranded")
    clients = fleet.connect(nodes[-1])
    fleet.wait_until_shown_as("21")
    nodes[-1].kill()
    clients += fleet.connect(nodes[1])
    fleet.wait_for_wills()
    fleet.wait_until_shown_as("21")
    assert {retained(nodes[1], f"status/{name}") for name in fleet.names} == {b"online"}
