"""A new user's mistakes get help, and the commands say which build runs."""

import contextlib
import datetime
import json
import os
import pty
import subprocess

import pytest
from broker import Broker, binary, call, holdfast, started, until

from cluster import Cluster

pytestmark = [pytest.mark.timeout(180), pytest.mark.usefixtures("holdfast_only")]


def run(*arguments, **options):
    return subprocess.run([binary(), *map(str, arguments)], capture_output=True, text=True, check=False, **options)


def on_a_terminal(*arguments):
    reader, writer = pty.openpty()
    process = subprocess.Popen([binary(), *arguments], stdout=writer)
    os.close(writer)
    text = b""
    # Linux ends the output of a terminal with an error.
    with contextlib.suppress(OSError):
        while part := os.read(reader, 4096):
            text += part
    os.close(reader)
    assert process.wait() == 0
    return text.decode()


def test_check_config_and_start_report_mistakes_of_every_kind_at_once(tmp_path):
    (tmp_path / "acl").write_text("nonsense\n")
    (tmp_path / "a.toml").write_text("""
        replicas = 9
        workers = = 2
        tls = { cert = "no-cert.pem", key = "no-key.pem" }
        listeners = { mqtts = 0, ws = "nowhere" }
        access = { acl_file = "acl", key_file = "no-key", secrets_dir = "no-dir", admin_password_file = "no-password" }
        cluster.tls = { ca = "no-ca.pem", cert = "acl", key = "no-node.key" }
        [mqtt]
        recieve_maximum = 5
        [storrage]
        bytes_max = "10GB"
        [retention]
        bytes = "1.5GB"
    """)
    expected = [
        "a.toml:2: replicas", "a.toml:3: ", "no-cert.pem", "no-key.pem", "listeners.ws", "acl:1: ", "access.key_file",
        "access.secrets_dir", "access.admin_password_file", "no-ca.pem", "cannot use acl", "no-node.key",
        "did you mean mqtt.receive_maximum?", "did you mean storage.bytes_max?", "such as 10GB",
    ]
    for command in ("check-config", "start"):
        done = run(command, "--config", "a.toml", cwd=tmp_path)
        assert done.returncode == 2
        assert [text for text in expected if text not in done.stderr] == [], done.stderr
    assert not (tmp_path / "holdfast-data").exists()


def test_start_refuses_to_ignore_the_file_of_its_directory(tmp_path):
    (tmp_path / "holdfast.toml").write_text('data_dir = "data"\nallow_anonymous = false\n')
    (tmp_path / "data").mkdir()
    ports = ("--mqtt", "0", "--http", "0", "--cluster", "0")
    for cwd, flags, file in [(tmp_path, (), "holdfast.toml"),
                             ("/", ("--data-dir", tmp_path / "data"), tmp_path / "holdfast.toml")]:
        done = run("start", *ports, *flags, cwd=cwd)
        assert done.returncode == 2 and f"start with --config {file}," in done.stderr, done.stderr
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["data", "holdfast.toml"]
    node = Broker(tmp_path, "--config", "/dev/null")
    node.start()
    assert node.stop() == 0


@pytest.mark.parametrize("variable", ["HOLDFAST_ACCESS_ACLFILE", "holdfast_access_acl_file"])
def test_start_refuses_a_near_miss_of_a_setting(tmp_path, monkeypatch, variable):
    monkeypatch.setenv(variable, "rules")
    done = run("start", "--mqtt", "0", "--http", "0", "--cluster", "0", cwd=tmp_path)
    assert done.returncode == 2 and f"{variable}: no such setting; did you mean HOLDFAST_ACCESS_ACL_FILE?" in done.stderr


def test_start_takes_ports_alone_and_names_the_variable_that_it_ignores(tmp_path):
    node = Broker(tmp_path, "--ws", "0")
    node.http = node.cluster = "0"
    node.environment = {"HOLDFAST_IMAGE": "kelp", "HOLDFAST_MQTT_PORT": "tcp://127.0.0.1:1883",
                        "HOLDFAST_STORAGE_BYTES_MAX": "10GB"}
    with started(node):
        assert all(address.startswith("127.0.0.1:") for address in node.listeners.values())
        assert "HOLDFAST_IMAGE is not a setting" in "".join(node.lines)
        assert holdfast("ready", "--http", node.http.partition(":")[2]) == "ready\n"
        [size] = [item for item in call(node, "GET", "settings")[1]["items"] if item["key"] == "storage.bytes_max"]
        assert size["values"][0]["value"] == "10GB"


def test_only_a_node_without_users_warns_that_no_client_can_connect(tmp_path):
    (tmp_path / "restored").mkdir()
    first, restored = (Broker(path, config="allow_anonymous = false\n") for path in (tmp_path, tmp_path / "restored"))
    with started(first):
        assert "no client can connect" in "".join(first.lines)
        holdfast("user", "add", "ann", "--http", first.http)
        holdfast("backup", "--out", restored.directory / "data", "--http", first.http)
    for node in (first, restored):
        node.lines.clear()
        node.start()
        node.stop()
        assert "no client can connect" not in "".join(node.lines)


def test_status_shows_usage_and_on_a_terminal_the_partitions_only_on_request(own, connect):
    connect("pump", own)
    arguments = ("status", "--http", own.http)
    piped = until(lambda: holdfast(*arguments), lambda text: "1 connected" in text and "/s out" in text)
    short, long = on_a_terminal(*arguments), on_a_terminal(*arguments, "--partitions")
    assert all("disk      node 1: " in text and " free of " in text for text in (piped, short, long))
    assert piped.index("knows level") < piped.index("committed") < piped.index("\nclients")
    assert "committed" in long and "committed" not in short
    assert json.loads(holdfast(*arguments, "--json")).keys() == {"health", "cluster", "rates", "retention"}


def test_an_error_begins_with_its_cause(own):
    arguments = ("client", "show", "nobody", "--http", own.http)
    assert run(*arguments).stderr.startswith('holdfast: there is no session of the client id "nobody" (HTTP 404')
    own.stop()
    assert run(*arguments).stderr.startswith("holdfast: connection refused")


def test_a_time_of_day_is_local(own):
    holdfast("publish", "kelp", "hello", "--http", own.http)
    # A zone in which it is between noon and one o'clock, so that the day does not end during the test.
    zone = os.environ | {"TZ": f"ABC{datetime.datetime.now(datetime.UTC).hour - 12:+}"}

    def found(*times):
        done = run("messages", "kelp", *times, "--json", "--http", own.http, env=zone)
        assert done.returncode == 0, done.stderr
        return len(json.loads(done.stdout)["items"])

    assert found("--from", "11:58", "--to", "13:02") == 1
    assert found("--from", "yesterday 13:02") == 1
    assert found("--from", "08:00", "--until", "11:58") == 0
    assert found("--from", "13:02") == 0
    assert run("messages", "--from", "25:00").returncode == 2


def test_every_node_shows_the_version_and_commit_of_all(tmp_path):
    build = json.loads(holdfast("version", "--json"))
    name = f"holdfast {build['version']}" + (f" ({build['commit']})" if build["commit"] else "")
    assert holdfast("--version").strip() == holdfast("version").splitlines()[0] == name
    commits = dict.fromkeys("123", build["commit"]) if build["commit"] else {}
    cluster = Cluster(tmp_path)
    try:
        cluster.start()
        for node in cluster.nodes:
            view = until(lambda node=node: call(node, "GET", "cluster")[1], lambda view: view["commits"] == commits)
            assert [row["version"] for row in view["nodes"]] == [build["version"]] * 3
        if commits:
            assert holdfast("status", "--http", cluster.nodes[0].http).count(build["commit"]) == 3
    finally:
        cluster.stop()
