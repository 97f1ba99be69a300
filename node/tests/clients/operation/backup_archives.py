"""Backups as a nightly job makes them: to a pipe or to S3, through one address, and with a record of how they ended."""

import contextlib
import http.client
import http.server
import json
import os
import random
import shutil
import socket
import subprocess
import threading

import pytest
from access_api import enter, findings, metric
from broker import Broker, binary, call, reserve_port, started, until
from http_target import HttpTarget
from integration_api import Integration, numbers, publish, publish_all, running
from outages import settled
from tools import installed

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
KEY_ID, SECRET = "AKIAKELP", "seaweed-s3cr3t"
LAST_BACKUP = "holdfast_last_backup_timestamp_seconds"


def run(*arguments, stdin=b"", variables=None, cwd=None):
    """Exit code, standard output, and standard error as text. The keys and proxies of the machine do not count."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("AWS_") and "proxy" not in name.lower()}
    done = subprocess.run([binary(), *map(str, arguments)], input=stdin, capture_output=True, check=False, cwd=cwd,
                          env=own | {"HOME": "/nonexistent"} | (variables or {}))
    return done.returncode, done.stdout, done.stderr.decode()


def succeed(*arguments, **options):
    code, output, errors = run(*arguments, **options)
    assert code == 0, errors
    return output


def fill(node, count=20, size=100):
    """Stores a backlog that cannot be compressed, and returns its payloads."""
    until(lambda: call(node, "POST", "apply", {"resources": []})[0] == 200)
    enter(node, "reader", durable=True).subscribe("data/#", 1).send(b"\xe0\0").end()
    payloads = [random.Random(number).randbytes(size) for number in range(count)]
    publish_all(node, ((f"data/{number}", payload) for number, payload in enumerate(payloads)))
    return payloads


def expect_restored(directory, payloads):
    """Starts a node on `directory`/data, and returns its cluster id."""
    node = Broker(directory)
    with started(node):
        client, found = enter(node, "reader", durable=True), []
        for _ in payloads:
            message = client.message()
            client.send(b"\x40\2" + message.packet_id.to_bytes(2, "big"))
            found.append(message.payload)
        assert sorted(found) == sorted(payloads)
        return call(node, "GET", "cluster")[1]["cluster_id"]


def contents(directory):
    return {file: file.read_bytes() for file in directory.rglob("*") if file.is_file()}


def records(node):
    audit = [change for record in call(node, "GET", "audit")[1]["items"] for change in record["changes"]]
    events = [event["kind"] for event in call(node, "GET", "cluster/events")[1]["items"]]
    return [one["kind"] for one in audit if one["kind"].startswith("backup")], [kind
                                                                                for kind in events if kind.startswith("backup")]


@pytest.fixture
def node(tmp_path):
    with running(tmp_path) as node:
        yield node


def test_an_archive_and_a_directory_are_restored_as_clusters_of_their_own(node, tmp_path):
    payloads = fill(node)
    assert LAST_BACKUP not in call(node, "GET", "/metrics")[1]
    (tmp_path / "cwd").mkdir()
    code, archive, report = run("backup", "--out", "-", "--json", "--http", node.http, cwd=tmp_path / "cwd")
    assert (code, json.loads(report)["recorded"], list((tmp_path / "cwd").iterdir())) == (0, True, [])
    (tmp_path / "night").write_bytes(archive)
    succeed("backup", "--out", tmp_path / "dir", "--http", node.http)
    assert records(node) == (["backup"] * 2, ["backup"] * 2) and metric(node, LAST_BACKUP) > 1e9
    first = call(node, "GET", "cluster")[1]["cluster_id"]
    ids, files = {first}, contents(tmp_path / "dir")
    for number, source in enumerate(["-", tmp_path / "night", tmp_path / "dir", tmp_path / "dir"]):
        (tmp_path / f"{number}/data/lost+found").mkdir(parents=True)
        assert f"of cluster {first}." in succeed("backup", "verify", source, stdin=archive).decode()
        succeed("restore", source, "--data-dir", tmp_path / f"{number}/data", stdin=archive)
        ids.add(expect_restored(tmp_path / str(number), payloads))
    assert len(ids) == 5 and contents(tmp_path / "dir") == files
    node.restart()
    until(lambda: LAST_BACKUP in call(node, "GET", "/metrics")[1])


def test_what_is_no_whole_backup_is_refused_and_leaves_nothing(node, tmp_path):
    fill(node, size=50_000)
    archive = succeed("backup", "--out", "-", "--http", node.http)
    middle = len(archive) // 2
    damaged = archive[:middle] + bytes([archive[middle] ^ 1]) + archive[middle + 1:]
    for name in ("linked", "flipped"):
        succeed("backup", "--out", tmp_path / name, "--http", node.http)
    (tmp_path / "linked/log/way-out").symlink_to(tmp_path / "holdfast.toml")
    largest = max((tmp_path / "flipped").rglob("*.*"), key=lambda file: file.stat().st_size)
    with largest.open("r+b") as file:
        file.seek(largest.stat().st_size // 2)
        file.write(b"damaged")
    for source, stdin, cause in [("-", archive[:-1], "cut short"), ("-", b"", "cut short"), ("-", damaged, "damaged"),
                                 ("-", b"x" * 600, "no archive"),
                                 (tmp_path / "linked", b"", "is a link"), (tmp_path / "data", b"", "no complete backup"),
                                 (tmp_path / "flipped", b"", "damaged")]:
        for command in (["backup", "verify", source], ["restore", source, "--data-dir", tmp_path / "new"]):
            code, _, errors = run(*command, stdin=stdin)
            assert code == 1 and cause in errors, (command, errors)
            assert not list(tmp_path.glob("new/*"))
    assert "is not empty" in run("restore", "-", "--data-dir", tmp_path / "data", stdin=archive)[2]
    for url in ("https://ann:s3cr3t@127.0.0.1/b", "s3://key:s3cr3t@bucket/a", "s3:/bucket"):
        code, _, errors = run("backup", "--out", url, "--http", node.http, cwd=tmp_path / "new")
        assert code == 2 and "s3cr3t" not in errors and not list(tmp_path.glob("new/*"))
    assert run("backup")[0] == 2
    enter(node, "").publish("still/there")


def test_a_backup_that_is_told_to_stop_is_recorded_as_failed(node):
    fill(node, 60, 50_000)
    with subprocess.Popen([binary(), "backup", "--out", "-", "--http", node.http], stdout=subprocess.PIPE) as backup:
        start = backup.stdout.read(1)
        backup.terminate()
        archive = start + backup.stdout.read()
    assert (backup.returncode, records(node)) == (1, (["backup_failed"], ["backup_failed"]))
    assert "cut short" in run("backup", "verify", "-", stdin=archive)[2]


@pytest.mark.parametrize("is_plain_copy", [False, True])
def test_a_restored_backup_writes_to_no_target_until_its_integrations_are_resumed(node, tmp_path, is_plain_copy):
    with HttpTarget(lambda _: 503) as target:
        Integration(node).to_http(target)
        Integration(node, "idle").to_http(target, topics=["idle"]).post("pause")
        publish(node, range(10))
        succeed("backup", "--out", tmp_path / "backup", "--http", node.http)
        node.stop()
        target.script, before = lambda _: 200, len(target.requests)
        if is_plain_copy:
            shutil.copytree(tmp_path / "backup", tmp_path / "trial/data")
        else:
            assert b"resume --all" in succeed("restore", tmp_path / "backup", "--data-dir", tmp_path / "trial/data")
        with running(tmp_path / "trial") as trial:
            Integration(trial).wait_state("paused")
            trial.restart()
            status = Integration(trial).wait(lambda status: status["state"] == "paused" and status["lag"]["messages"])
            assert "restored" in status["reason"] and len(target.requests) == before
            finding = findings(trial)["integration_paused"]
            assert finding["detail"].startswith("Integration out is paused") and "resume --all" in finding["advice"]
            assert b"idle was not paused by the restore" in succeed("integration", "resume", "--all", "--http", trial.http)
            until(lambda: sorted(set(numbers(target))) == list(range(10)))
            trial.restart()
            Integration(trial).wait_state("running")
            assert Integration(trial, "idle").status()["state"] == "paused" and "integration_paused" not in findings(trial)


def test_one_address_is_enough_with_more_nodes_than_replicas_also_if_one_is_down(tmp_path):
    with settled(tmp_path, 5) as nodes:
        payloads = fill(nodes[2], 60, 50_000)
        nodes[5].kill()
        archive = until(lambda: run("backup", "--out", "-", "--http", nodes[1].http), lambda result: result[0] == 0)[1]
        until(lambda: LAST_BACKUP in call(nodes[3], "GET", "/metrics")[1])
        assert "backup" in records(nodes[3])[1]
        status, problem = call(nodes[1], "GET", "backup/meta?node=5")
        assert status == 503 and "node 5" in problem["detail"]
    succeed("restore", "-", "--data-dir", tmp_path / "new/data", stdin=archive)
    expect_restored(tmp_path / "new", payloads)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """The S3 port of a SeaweedFS, which makes a bucket at its first upload."""
    weed = shutil.which("weed") or installed("seaweedfs/bin/weed")
    folder = tmp_path_factory.mktemp("seaweedfs")
    identity = {"name": "night", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
                "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    with contextlib.ExitStack() as stack:
        names = [f"{part}.port{grpc}" for part in ("master", "volume", "filer", "s3") for grpc in ("", ".grpc")]
        ports = {name: stack.enter_context(reserve_port()).getsockname()[1] for name in names}
        server = subprocess.Popen(
            [weed, "server", "-s3", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", f"-s3.config={folder}/s3.json",
             "-s3.port.iceberg=0",
             "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=100",
             *(f"-{name}={port}" for name, port in ports.items())],
            cwd=folder, stdout=subprocess.DEVNULL, stderr=stack.enter_context((folder / "log").open("w")))
        stack.callback(server.wait)
        stack.callback(server.kill)

        def listens():
            assert server.poll() is None, (folder / "log").read_text()[-2_000:]
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", ports["s3.port"])) == 0

        until(listens, seconds=120)
        yield ports["s3.port"]


@contextlib.contextmanager
def proxy(port, fault):
    """Passes requests on to the store. `fault` may return a status to answer with, or "cut" to break off the response."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            body, wanted = self.rfile.read(int(self.headers.get("content-length", 0))), fault(self)
            if isinstance(wanted, int):
                return self.send_error(wanted)
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as upstream:
                upstream.request(self.command, self.path, body, dict(self.headers))
                answer = upstream.getresponse()
                content = answer.read()
            self.send_response(answer.status)
            self.send_header("etag", answer.headers.get("etag", ""))
            self.send_header("content-length", len(content))
            self.end_headers()
            return self.wfile.write(content[:len(content) // 2] if wanted == "cut" else content)

        do_GET = do_PUT = do_POST = do_DELETE = forward

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def keys(port, secret=SECRET):
    return {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}", "AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": secret}


def test_a_backup_reaches_the_bucket_in_parts_and_comes_back_over_a_bad_network(node, store, tmp_path):
    payloads, requests = fill(node, 60, 200_000), []

    def every_other(request):
        requests.append(request.command)
        return len(requests) % 2 and ("cut" if request.command == "GET" else 503) or None

    (tmp_path / "credentials").write_text(
        f"\ufeff[night]\r\naws_access_key_id = {KEY_ID}\r\naws_secret_access_key = {SECRET}\r\n")
    with proxy(store, every_other) as port:
        of_file = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}", "AWS_PROFILE": "night",
                   "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "credentials")}
        url = json.loads(succeed("backup", "--out", "s3://bucket/\u00e4 b+/", "--json", "--http", node.http, variables=of_file,
                                 cwd=tmp_path))["destination"]
        assert url.startswith("s3://bucket/\u00e4 b+/holdfast-2")
        assert requests.count("PUT") >= 6 and not list(tmp_path.glob("s3*"))
        requests.clear()
        succeed("restore", url, "--data-dir", tmp_path / "new/data", variables=keys(port))
        assert requests == ["GET", "GET"]
    expect_restored(tmp_path / "new", payloads)


def test_a_failed_upload_replaces_nothing_counts_as_no_backup_and_shows_no_key(node, store):
    fill(node, 60, 200_000)
    backup, requests = ["backup", "--out", "s3://bucket/night", "--http", node.http], []
    with proxy(store, lambda request: requests.append(request.command)
               or (403 if "partNumber=2" in request.path else None)) as port:
        assert run(*backup, variables=keys(port))[0] == 1 and requests[-1] == "DELETE"
        assert "404" in run("backup", "verify", "s3://bucket/night", variables=keys(store))[2]
        assert LAST_BACKUP not in call(node, "GET", "/metrics")[1]
        succeed(*backup, variables=keys(store))
        assert run(*backup, variables=keys(port))[0] == 1
    succeed("backup", "verify", "s3://bucket/night", variables=keys(store))
    wrong, missing = run(*backup, variables=keys(store, "wrong-s3cr3t"))[2], run(*backup,
        variables={"AWS_ENDPOINT_URL": f"http://127.0.0.1:{store}"})[2]
    assert "SignatureDoesNotMatch" in wrong and "AWS_ACCESS_KEY_ID" in missing
    assert records(node)[0] == ["backup_failed"] * 3 + ["backup", "backup_failed"]
    written = wrong + json.dumps(call(node, "GET", "audit")[1]) + "".join(node.lines)
    assert not [word for word in (KEY_ID, "s3cr3t", "X-Amz") if word in written]
