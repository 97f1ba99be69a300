"""Backups that nobody watches: each failure is reported, and no command hangs. BACKUP_FULL_SIZE adds a test of a minute."""

import concurrent.futures
import contextlib
import http.server
import os
import pathlib
import signal
import subprocess
import threading
import time

import pytest
from access_api import enter, metric
from backup_archives import fill, keys, records, run, succeed
from broker import binary, call, until
from integration_api import running, running_cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
FAILURES, DUE = "holdfast_backup_failures", "holdfast_backup_due_timestamp_seconds"


def findings(node):
    found = call(node, "GET", "health")[1]["findings"]
    return {finding["code"]: finding["detail"] for finding in found if finding["code"].startswith("backup")}


def wait_until_attempts_count(node):
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 17 and FAILURES in call(node, "GET", "/metrics")[1])


@contextlib.contextmanager
def started(*arguments, variables=None, prefix=()):
    own = {name: value for name, value in os.environ.items() if not name.startswith("AWS_") and "proxy" not in name.lower()}
    with subprocess.Popen([*prefix, binary(), *map(str, arguments)], env=own | {"HOME": "/nonexistent"} | (variables or {}),
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as command:
        try:
            yield command
        finally:
            command.kill()


@contextlib.contextmanager
def frozen(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def expect_stop(command, how=signal.SIGTERM):
    """Nobody reads its output or closes its input, so only the signal can end it."""
    command.send_signal(how)
    assert command.wait(60) == 1
    assert b"told to stop" in command.stderr.read()


def test_each_kind_of_failure_is_a_finding_on_all_nodes_until_a_backup_is_complete(tmp_path):
    with running_cluster(tmp_path) as nodes:
        for node in nodes.values():
            wait_until_attempts_count(node)
            assert (findings(node), metric(node, FAILURES), metric(node, DUE)) == ({}, 0, 0)
        backup = ["backup", "--http", nodes[1].http, "--out"]
        with open("/dev/full", "wb") as full:
            assert subprocess.run([binary(), *backup, "-"], stdout=full, stderr=subprocess.DEVNULL, check=False).returncode == 1
        assert findings(nodes[1])["backup_failed"].startswith("The last backup failed ")
        assert "AWS_ACCESS_KEY_ID" in run(*backup, "s3://bucket/", variables={"AWS_ENDPOINT_URL": "http://127.0.0.1:1"})[2]
        assert "is not empty" in run(*backup, tmp_path)[2]
        assert run(*backup, "gs://bucket/")[0] == 2
        assert "is not an address" in run(*backup, "-", "--other-http", "80830")[2]
        nodes[2].restart()
        for node in nodes.values():
            until(lambda node=node: "5 attempts in a row" in findings(node).get("backup_failed", ""))
            until(lambda node=node: f"\n{FAILURES} 5\n" in call(node, "GET", "/metrics")[1])
        assert run("status", "--check", "--http", nodes[3].http)[0] == 1

        archive = until(lambda: run("backup", "--http", nodes[3].http, "--out", "-"), lambda result: result[0] == 0)[1]
        for node in nodes.values():
            until(lambda node=node: not findings(node) and metric(node, FAILURES) == 0)
    # The archive has the failures, and its own attempt.
    succeed("restore", "-", "--data-dir", tmp_path / "new/data", stdin=archive)
    with running(tmp_path / "new") as restored:
        wait_until_attempts_count(restored)
        assert findings(restored) == {}


def test_a_schedule_is_missed_although_no_job_has_ever_run(tmp_path):
    (tmp_path / "wrong.toml").write_text('backup.schedule = "0 24 * * *"')
    code, output, errors = run("check-config", "--config", tmp_path / "wrong.toml")
    assert code == 2 and "`24` is no hour" in output.decode() + errors
    with running(tmp_path, 'backup.schedule = "@every 3s"\n') as node:
        assert "@every 3s" in until(lambda: findings(node))["backup_missed"]
        first_due = until(lambda: metric(node, DUE))
        node.restart()
        wait_until_attempts_count(node)
        assert until(lambda: metric(node, DUE)) == first_due and list(findings(node)) == ["backup_missed"]
        succeed("backup", "--out", "-", "--http", node.http)
        assert findings(node) == {}
        until(lambda: metric(node, DUE) > first_due)
        until(lambda: findings(node))

        node.config = ""
        node.restart()
        wait_until_attempts_count(node)
        assert (findings(node), metric(node, DUE)) == ({}, 0)


@contextlib.contextmanager
def silent_store():
    """Begins an upload, and answers no part of it."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = (b'<InitiateMultipartUploadResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
                    b"<UploadId>kelp</UploadId></InitiateMultipartUploadResult>")
            self.send_response(200)
            self.send_header("content-length", len(body))
            self.end_headers()
            self.wfile.write(body)

        def do_PUT(self):
            server.has_part.set()
            ended.wait()

        def do_DELETE(self):
            server.is_cancelled.set()
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.has_part, server.is_cancelled, ended = threading.Event(), threading.Event(), threading.Event()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            ended.set()
            server.shutdown()


def test_the_first_signal_ends_a_command_that_waits_for_a_store_a_pipe_or_a_node(tmp_path):
    with running(tmp_path) as node:
        fill(node, 60, 50_000)
        archive = succeed("backup", "--out", "-", "--http", node.http)
        backup = ["backup", "--http", node.http, "--out"]
        with silent_store() as store, started(*backup, "s3://bucket/", variables=keys(store.server_port)) as command:
            assert store.has_part.wait(60)
            expect_stop(command)
            assert store.is_cancelled.is_set()
        with started(*backup, "-") as command:
            command.stdout.read(1)
            expect_stop(command, signal.SIGINT)
        assert records(node)[0] == ["backup_failed", "backup_failed", "backup"]

        with started("restore", "-", "--data-dir", tmp_path / "new") as command:
            command.stdin.write(archive[:-1])
            command.stdin.flush()
            until(lambda: list(tmp_path.glob("new/*")))
            expect_stop(command)
            assert not list(tmp_path.glob("new/*"))

        with started(*backup, "-") as command:
            command.stdout.read(1)
            with frozen(node):
                threading.Thread(target=command.stdout.read, daemon=True).start()
                expect_stop(command)


def text_of(file):
    """A process may end while its files are listed."""
    with contextlib.suppress(OSError):
        return file.read_text(errors="replace")
    return ""


def test_a_signal_ends_the_first_process_of_a_container(tmp_path):
    prefix = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]
    if subprocess.run([*prefix, "true"], check=False, capture_output=True).returncode:
        pytest.skip("this user may not create namespaces")
    with running(tmp_path) as node, started("subscribe", "#", "--http", node.http, prefix=prefix) as parent:
        assert b"subscribed" in parent.stderr.readline()
        statuses = (text_of(file) for file in pathlib.Path("/proc").glob("[0-9]*/status"))
        child, = (status for status in statuses if f"\nPPid:\t{parent.pid}\n" in status)
        os.kill(int(child.split("\nPid:")[1].split()[0]), signal.SIGTERM)
        assert parent.wait(60) == 128 + signal.SIGTERM


def test_silence_ends_each_command_and_each_attempt_but_no_quiet_stream_and_no_slow_backup(tmp_path):
    for name in ("silent", "lively"):
        (tmp_path / name).mkdir()
    with contextlib.ExitStack() as stack:
        silent, lively = (stack.enter_context(running(tmp_path / name)) for name in ("silent", "lively"))
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(16))
        for node in (silent, lively):
            fill(node, 200, 200_000)
            wait_until_attempts_count(node)

        def start(node, *arguments):
            command = stack.enter_context(started(*arguments, "--http", node.http))
            # It has reached the node.
            assert command.stderr.readline() if arguments[0] == "subscribe" else command.stdout.read(1)
            return command

        quiet, suspended = (start(lively, "subscribe", "quiet", "--count", 1) for _ in range(2))
        slow, killed = (start(lively, "backup", "--out", "-") for _ in range(2))
        waiting = [start(silent, "subscribe", "quiet"), start(silent, "backup", "--out", "-")]
        killed.kill()
        suspended.send_signal(signal.SIGSTOP)
        with frozen(silent):
            began = time.monotonic()
            lines = ["subscribe quiet", "backup --out -", "status", "ready", "export", "drain 1", "hand-over", "rebalance",
                     "request a", "client capture a", "integration pause a", "reshape --partitions 64"]
            waiting += [stack.enter_context(started(*line.split(), "--http", silent.http)) for line in lines]
            for command, (_, errors) in zip(waiting, pool.map(lambda one: one.communicate(timeout=90), waiting), strict=True):
                assert command.returncode == 1 and b"no response from" in errors, (command.args, errors)
            # The commands of the other node have to outlast every time limit.
            time.sleep(max(0, began + 50 - time.monotonic()))

        assert findings(lively)["backup_failed"].startswith("The last backup stopped reporting")
        assert metric(lively, FAILURES) == 1
        suspended.send_signal(signal.SIGCONT)
        enter(lively, "publisher").publish("quiet", b"at last")
        for follower in (quiet, suspended):
            assert follower.communicate(timeout=30)[0] == b"quiet at last\n"
        slow.stdout.read()
        assert (slow.wait(), findings(lively)) == (0, {})
        until(lambda: "backup_failed" in findings(silent))


test_silence_ends_each_command_and_each_attempt_but_no_quiet_stream_and_no_slow_backup.__test__ = "BACKUP_FULL_SIZE" in os.environ
