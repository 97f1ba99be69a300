"""Third-party clients, with a small test for each. `./just interop` tests all their features."""

import pytest
from broker import Broker
from matrix import CLIENTS, attempt, open_listeners, place
from tools import installed, program

# The folders of .tools in which the processes of these clients find their libraries.
FOLDERS = dict.fromkeys(["paho-mqtt", "aiomqtt", "gmqtt", "Adafruit MiniMQTT"], "interop") | {"MQTT.js": "js"}
# Other tests of `./just test-rest` need these too, so it installs them.
USUAL_CLIENTS = {"mosquitto_sub, mosquitto_pub", "paho-mqtt", "MQTT.js"}


def cases():
    """Each client in each version, and over each transport, but not each version over each transport."""
    for client in CLIENTS:
        marks = [] if client.name in USUAL_CLIENTS else [pytest.mark.long]
        for number in range(max(len(client.versions), len(client.transports))):
            version = client.versions[number % len(client.versions)]
            transport = client.transports[number % len(client.transports)]
            yield pytest.param(client, version, transport, id=f"{client.name} {version} {transport.name}", marks=marks)


@pytest.fixture(scope="module")
def listening(tmp_path_factory):
    """A broker with a listener for each transport, and the certificate of its authority."""
    folder = tmp_path_factory.mktemp("others")
    broker = Broker(folder)
    if broker.is_mosquitto:
        pytest.skip("the settings are holdfast's")
    ca = open_listeners([broker], folder)
    broker.start()
    yield broker, ca
    broker.stop()


@pytest.mark.parametrize("client, version, transport", list(cases()))
def test_clients_of_others_exchange_messages(listening, client, version, transport):
    if client.name in FOLDERS:
        installed(FOLDERS[client.name])
    elif "mosquitto" in client.name:
        program("mosquitto_sub")
    broker, ca = listening
    assert attempt(client, version, [place(broker, transport, ca)], "QoS 1") == "yes"
