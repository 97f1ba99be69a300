"""The guards against abuse let gateways and sites behind one address pass."""

import pytest
import raw as mqtt
from access_api import add_user

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]


def test_a_site_behind_one_address_returns_at_once_beside_a_device_with_an_old_password(own, raw):
    login = add_user(own, "site")
    stale = [raw(own).send(mqtt.connect("stale", login=("site", "old"))) for _ in range(30)]
    assert all(client.expect(mqtt.CONNACK)[1] for client in stale)
    devices = [raw(own) for _ in range(200)]
    for number, device in enumerate(devices):
        device.send(mqtt.connect(f"device-{number}", login=login))
    assert {device.expect(mqtt.CONNACK)[1] for device in devices} == {0}


def test_a_gateway_sends_its_subscriptions_and_its_buffer_without_waiting_for_the_connack(raw, name):
    subscriptions = [mqtt.subscribe(f"{name}/{number}", 1, number) for number in range(1, 201)]
    buffered = [mqtt.publish(name, b"x", 1, number) for number in range(201, 3201)]
    gateway = raw().send(b"".join([mqtt.connect(name), *subscriptions, *buffered]))
    gateway.expect(mqtt.CONNACK)
    assert sorted(gateway.receive()[0] for _ in range(3200)) == [mqtt.PUBACK] * 3000 + [mqtt.SUBACK] * 200
