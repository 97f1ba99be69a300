"""The guards against abuse let slow devices, scripts and sites behind one address pass."""

import select
import subprocess
import time

import pytest
import raw as mqtt
from access_api import add_user, attempt, enter, metric
from broker import call, until
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
LIMITED = 'holdfast_limited_total{limit="connects_client_id"}'


def leave(client):
    client.send(b"\xe0\0").expect_closed()
    client.close()


def test_a_connect_may_come_14_seconds_after_the_socket(raw, name):
    silent, halting, packet = raw(), raw(), mqtt.connect(name)
    halting.send(packet[:5])
    assert not select.select([silent.socket, halting.socket], [], [], 14)[0]
    assert halting.send(packet[5:]).expect(mqtt.CONNACK) == silent.send(packet).expect(mqtt.CONNACK) == b"\0\0"


@pytest.mark.parametrize("has_user", [False, True])
def test_a_script_above_the_limit_is_slowed_and_loses_nothing(tmp_path, has_user):
    with running(tmp_path, 'limits.connects.client_id = "10/s"\n') as node:
        login = add_user(node, "ann") if has_user else ("unverified", "x")
        reader, began = enter(node, "reader", login).subscribe("t"), time.monotonic()
        for number in range(30):
            command = f"mosquitto_pub -h {node.host} -p {node.port} -i script -t t -m {number} -q {number % 2}"
            subprocess.run([*command.split(), "-u", login[0], "-P", login[1]], check=True)
        assert time.monotonic() - began > 1.9
        assert [int(reader.message().payload) for _ in range(30)] == list(range(30))


def test_clients_that_share_an_id_are_refused_even_after_one_disconnect(tmp_path):
    with running(tmp_path, 'limits.connects.client_id = "4/s"\n') as node:
        leave(enter(node, "twin"))
        assert any(attempt(node, "twin")[1] == 0x9F for _ in range(100))


def test_a_client_is_refused_if_its_wait_would_outlast_the_connect_timeout(tmp_path):
    with running(tmp_path, 'limits.connects.client_id = "1/h"\n') as node:
        leave(enter(node, "script"))
        assert attempt(node, "script")[1] == 0x9F


def test_a_user_that_is_removed_while_its_connect_waits_does_not_stay(tmp_path):
    with running(tmp_path, 'limits.connects.client_id = "1/4s"\n') as node:
        login = add_user(node, "ann")
        leave(enter(node, "script", login))
        client = mqtt.Raw(node, 5).send(mqtt.connect("script", 5, login=login))
        until(lambda: metric(node, LIMITED))
        assert call(node, "DELETE", "access/users/ann")[0] < 300
        client.expect_closed({0x87})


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
