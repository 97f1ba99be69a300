"""A fleet downloads large messages, while its sockets take little at a time."""

import concurrent.futures
import random
import socket
import ssl

import pytest
import raw as mqtt
from access_api import enter
from broker import holdfast
from integration_api import running

pytestmark = [pytest.mark.timeout(180), pytest.mark.usefixtures("holdfast_only")]
MIB = 1 << 20


def image(number, size):
    return random.Random(number).randbytes(size)


def device(node, client_id, context=None, version=4):
    """A client for which the kernel buffers little."""
    client = mqtt.Raw.__new__(mqtt.Raw)
    client.version = version
    client.socket = socket.socket()
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32_768)
    client.socket.settimeout(60)
    client.socket.connect((node.host, node.addresses["mqtts"][0] if context else node.port))
    if context:
        client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
    client.send(mqtt.connect(client_id, version=version)).expect(mqtt.CONNACK)
    return client


def download(client):
    message = client.message()
    if message.qos == 1:
        client.acknowledge(mqtt.PUBACK, message.packet_id)
    return message.payload


@pytest.mark.parametrize("is_secure", [False, True])
def test_all_devices_begin_one_image_that_exceeds_the_budget_for_copies(tmp_path, is_secure):
    holdfast("cert", "server", "--out", tmp_path / "tls")
    config = f"""
mqtt.outgoing_node_bytes = "16MiB"
listeners.mqtts = "127.0.0.1:0"
tls.cert = "{tmp_path}/tls/server.pem"
tls.key = "{tmp_path}/tls/server.key"
"""
    context = ssl.create_default_context(cafile=tmp_path / "tls/ca.pem") if is_secure else None
    firmware = image(0, 7 * MIB)
    with running(tmp_path, config) as node:
        publisher = enter(node, "").publish("firmware", firmware, retain=True)
        devices = [device(node, f"d{number}", context, 4 + number % 2) for number in range(6)]
        for number, client in enumerate(devices):
            client.subscribe("firmware", number // 3)
        viewer = enter(node, "").subscribe("camera", 1)
        publisher.publish("camera", image(1, 3 * MIB // 2))
        assert download(viewer) == image(1, 3 * MIB // 2)
        # The last one reads first, so none may wait for an earlier one.
        for client in reversed(devices):
            assert download(client) == firmware
            client.nothing()


@pytest.mark.parametrize("is_retained", [False, True])
def test_different_images_take_turns_and_all_arrive(tmp_path, is_retained):
    with running(tmp_path, 'mqtt.outgoing_node_bytes = "1MiB"\n') as node:
        publisher = enter(node, "")
        devices = [device(node, f"d{number}") for number in range(6)]
        for number, client in enumerate(devices):
            if not is_retained:
                client.subscribe(f"firmware/{number}", 1)
            publisher.publish(f"firmware/{number}", image(number, 5 * MIB), retain=is_retained)
            if is_retained:
                client.subscribe(f"firmware/{number}", 1)
        with concurrent.futures.ThreadPoolExecutor(len(devices)) as pool:
            assert all(payload == image(number, 5 * MIB) for number, payload in enumerate(pool.map(download, devices)))
