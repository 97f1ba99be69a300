"""Signals, ports, zones and certificates, as a service manager and a monitor meet them."""

import concurrent.futures
import pathlib
import signal
import socket
import subprocess

import pytest
from access_api import enter, findings
from broker import Broker, binary, until
from integration_api import running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


def test_sighup_with_default_settings_ends_nothing(own):
    client = enter(own, "client")
    own.process.send_signal(signal.SIGHUP)
    until(lambda: "SIGHUP: reloading" in "".join(own.lines))
    client.publish("t")
    assert own.stop() == 0


def test_the_line_that_scripts_wait_for_names_the_program(own):
    assert " holdfast: ready " in "".join(own.lines)


def test_a_node_starts_when_its_port_becomes_free(tmp_path):
    node = Broker(tmp_path)
    with concurrent.futures.ThreadPoolExecutor() as pool, socket.create_server((node.host, 0)) as taken:
        node.port = taken.getsockname()[1]
        started = pool.submit(node.start)
        until(lambda: "trying again for up to 30 s" in "".join(node.lines))
    started.result()
    assert node.stop() == 0


def test_too_few_zones_are_named(tmp_path):
    with running_cluster(tmp_path, lambda node: f'cluster.zone = "{min(node.directory.name, "node-1")}"') as nodes:
        assert "2 zones for 3 replicas" in until(lambda: findings(nodes[1]).get("few_zones"))["detail"]


def test_the_nodes_of_a_storm_end_with_it(tmp_path, monkeypatch):
    def nodes():
        search = "grep -lsFf - /proc/[0-9]*/cmdline"
        return subprocess.run(search, shell=True, input=bytes(tmp_path), capture_output=True).stdout.split()

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    program = pathlib.Path(binary()).with_name("holdfast-chaos")
    with subprocess.Popen([program, "storm", "--nodes", "3", "--seed", "1", "--duration", "1m"], cwd=tmp_path) as storm:
        until(lambda: len(nodes()) >= 3)
        storm.terminate()
    assert storm.returncode == -signal.SIGTERM
    until(lambda: not nodes())


def test_the_unit_tells_wrong_settings_from_a_failure_that_is_worth_a_restart(tmp_path):
    unit = (pathlib.Path(__file__).parents[4] / "packaging/holdfast.service").read_text().replace("\\\n", " ")
    values = dict(line.split("=", 1) for line in unit.splitlines() if "=" in line and not line.startswith("#"))
    command = values["ExecStart"].replace("/usr/bin/holdfast", binary()).replace("/etc/holdfast", str(tmp_path))

    def exit_code(settings):
        listeners = "".join(f'listeners.{name} = "127.0.0.1:0"\n' for name in ("mqtt", "http", "cluster"))
        (tmp_path / "holdfast.toml").write_text(listeners + settings)
        return subprocess.run(command, shell=True, capture_output=True, check=False).returncode

    (tmp_path / "data").mkdir()
    (tmp_path / "data/IDENTITY").write_text("only the start reads this")
    assert exit_code("wrkers = 1\n") == int(values["RestartPreventExitStatus"])
    assert exit_code(f'data_dir = "{tmp_path}/data"\n') == 2
