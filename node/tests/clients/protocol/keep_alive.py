"""Keep alive: silence of one and a half times the interval closes, pings keep open."""

import pathlib
import time

import pytest
import raw as mqtt
from broker import until


@pytest.mark.parametrize("version", [3, 4, 5])
def test_mqtt_3_1_2_22_silence_of_one_and_a_half_keep_alives_closes(raw, name, version):
    socket = raw()
    socket.send(mqtt.connect(name, version=version, keep_alive=1)).expect(mqtt.CONNACK)
    begin = time.monotonic()
    socket.expect_closed({0x8D})
    assert 1.3 < time.monotonic() - begin < 8


def test_mqtt_3_12_4_1_pings_are_answered_and_keep_the_connection(raw, name):
    socket = raw()
    socket.send(mqtt.connect(name, keep_alive=1)).expect(mqtt.CONNACK)
    for _ in range(5):
        time.sleep(0.7)  # the pace of a client: half of what the broker allows
        socket.send(mqtt.PING).expect(mqtt.PINGRESP)


def test_a_packet_may_take_longer_to_arrive_than_the_keep_alive(raw, name):
    socket = raw()
    socket.send(mqtt.connect(name, keep_alive=1)).expect(mqtt.CONNACK)
    packet = mqtt.publish(f"{name}/a", b"x" * 60_000, 1, 1)
    for at in range(0, len(packet), 6_000):
        socket.send(packet[at:at + 6_000])
        time.sleep(0.5)  # a slow uplink: five seconds for all of it
    socket.expect(mqtt.PUBACK, 1)


def test_keep_alive_zero_never_closes(raw, name):
    socket = raw()
    socket.send(mqtt.connect(name, keep_alive=0)).expect(mqtt.CONNACK)
    time.sleep(3)  # twice what an interval of one second would allow
    socket.send(mqtt.PING).expect(mqtt.PINGRESP)


def seconds_to_probe(client):
    """The keep-alive timer of the broker's socket: 0 without a timer, None while another timer runs."""
    ports = [f"{address[1]:04X}" for address in (client.socket.getpeername(), client.socket.getsockname())]
    for row in map(str.split, pathlib.Path("/proc/net/tcp").read_text().splitlines()):
        if [row[1][-4:], row[2][-4:]] == ports:
            kind, left = row[5].split(":")
            return {"00": 0, "02": int(left, 16) / 100}.get(kind)
    return None


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize(("keep_alive", "expected"), [(0, 300), (60, 300), (300, 450), (7200, 10_800), (65_535, 0)])
def test_no_tcp_probe_is_sent_within_the_keep_alive(speak, version, keep_alive, expected, holdfast_only):
    client = speak(version, keep_alive=keep_alive)
    assert expected - 30 < until(lambda: seconds_to_probe(client), lambda left: left is not None) <= expected
