"""The $SYS topics: figures of the broker, as mosquitto_sub gets them. The testbed tests their values."""

import subprocess

import pytest

ROOT = "$SYS/broker"


@pytest.fixture
def hourly(request, monkeypatch):
    """A broker that publishes no values during a test. They could come before the retained ones."""
    monkeypatch.setenv("HOLDFAST_MQTT_SYS_INTERVAL", "1h")
    return request.getfixturevalue("own")


def mosquitto_sub(broker, *arguments):
    command = ["mosquitto_sub", "-h", broker.host, "-p", str(broker.port), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("version", ["31", "311", "5"])
def test_mosquitto_sub_gets_the_values_at_once_as_retained_messages(hourly, version):
    names = ["clients/total", "retained messages/count", "bytes/received", "load/messages/sent/5min", "version"]
    topics = [word for name in names for word in ("-t", f"{ROOT}/{name}")]
    lines = mosquitto_sub(hourly, "-V", version, *topics, "-C", len(names), "-F", "%r %q %t=%p")
    values = dict(line.removeprefix(f"1 0 {ROOT}/").split("=") for line in lines)
    assert sorted(values) == sorted(names), lines
    assert int(values["clients/total"]) >= 1
    assert int(values["retained messages/count"]) >= 0 and int(values["bytes/received"]) >= 0
    assert float(values["load/messages/sent/5min"]) >= 0
    assert values["version"].split()[-2] == "version"
