"""Backups to stores that are slow, lose a response, or have rules of their own, with the settings that boto3 reads."""

import concurrent.futures
import contextlib
import http.client
import http.server
import json
import os
import random
import signal
import subprocess
import threading
import time

import pytest
from access_api import enter
from backup_archives import fill, run, succeed
from broker import binary, until, view
from integration_api import publish_all, running, sized
from object_store import ObjectStore
from outages import settled, voters

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
MIB = 1 << 20
URL, NAME = "s3://kelp/night", "kelp/night"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("node")) as node:
        fill(node)
        yield node


def through(store, **more):
    """Variables with which every request goes to this store, whatever its host."""
    return {"ALL_PROXY": store.proxy, "AWS_ACCESS_KEY_ID": "kelp", "AWS_SECRET_ACCESS_KEY": "reef"} | more


def at(store):
    return through(store, AWS_ENDPOINT_URL="http://localhost:1")


def back_up(node, variables, *arguments):
    """Exit code and standard error."""
    return run("backup", "--out", URL, "--http", node.http, *arguments, variables=variables)[::2]


def configured(store, folder, text, **more):
    (folder / "config").write_text(text)
    return through(store, AWS_CONFIG_FILE=str(folder / "config"), **more)


SERVICES = "[services own]\nsqs =\n  endpoint_url = http://localhost:9\ns3 =\n  endpoint_url = http://localhost:2\n"
PROFILE = "[default]\nendpoint_url = http://localhost:1\n"
NESTED = "s3 =\n  endpoint_url = http://localhost:3\nsqs =\n  endpoint_url = http://localhost:9\n"
ENDPOINTS = [
    (PROFILE + "services = own\n" + SERVICES, {}, "localhost:2"),
    (PROFILE + "services = own\n" + SERVICES, {"AWS_ENDPOINT_URL": "http://localhost:4"}, "localhost:4"),
    (PROFILE + SERVICES, {}, "localhost:1"),
    (PROFILE + "services = own\n[services own]\nsqs =\n  endpoint_url = http://localhost:9\n", {}, "localhost:1"),
    (PROFILE + NESTED, {}, "localhost:1"),
    (PROFILE + "s3 =\n  addressing_style = auto\n", {}, "localhost:1"),
    (PROFILE + "s3 =\n  addressing_style = path\n", {}, "localhost:1"),
    (PROFILE + '[profile "by day"]\nservices = own\ns3 =\n  addressing_style = virtual\n' + SERVICES,
     {"AWS_PROFILE": "by day"}, "kelp.localhost:2"),
]


def test_the_endpoint_is_the_one_that_boto3_takes(node, tmp_path):
    # The last one is not that of boto3, but 0.5.0 follows it.
    for text, variables, host in [*ENDPOINTS, ("[default]\n" + NESTED, {}, "localhost:3")]:
        with ObjectStore() as store:
            assert back_up(node, configured(store, tmp_path, text, **variables)) == (0, ""), text
            assert set(store.hosts) == {host} and NAME in store.objects, text


WRONG_SERVICES = [("services = onw\n" + SERVICES, "[services onw]"),
                  ("services = own\n[services own]\ns3 =\nendpoint_url = http://localhost:2\n", "must be indented")]


def test_a_mistake_in_the_services_is_named_and_sends_nothing_to_aws(node, tmp_path):
    for text, cause in WRONG_SERVICES:
        with ObjectStore() as store:
            code, errors = back_up(node, configured(store, tmp_path, "[default]\n" + text))
            assert code == 1 and cause in errors and not store.actions, errors


def test_a_mistake_in_a_profile_that_worked_in_0_5_0_is_only_a_warning(node, tmp_path):
    for text, cause in [*WRONG_SERVICES, ("s3 =\n addressing_style = path # own", "virtual, path")]:
        with ObjectStore() as store:
            code, errors = back_up(node, configured(store, tmp_path, PROFILE + text))
            assert code == 0 and errors.startswith("warning: ") and cause in errors, errors
            assert set(store.hosts) == {"localhost:1"} and NAME in store.objects


def test_a_store_that_forbids_the_path_style_works_with_virtual_addressing(node, tmp_path):
    with ObjectStore(path_style=False) as store:
        assert "403" in back_up(node, configured(store, tmp_path, PROFILE))[1]
        variables = configured(store, tmp_path, PROFILE + "s3 =\n    addressing_style = virtual\n")
        assert back_up(node, variables) == (0, "")
        succeed("backup", "verify", URL, variables=variables)


def self_signed(file, name):
    """A file with the key and the certificate that most guides make, which calls itself a CA."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", file,
                    "-out", file.with_suffix(".crt"), "-subj", "/CN=store", "-addext", f"subjectAltName=DNS:{name}"],
                   check=True, capture_output=True)
    file.write_text(file.read_text() + file.with_suffix(".crt").read_text())
    return file


def test_a_self_signed_certificate_is_trusted_if_it_is_the_named_one_and_has_the_name(node, tmp_path):
    self_signed(tmp_path / "other", "localhost")
    with ObjectStore(certificate=self_signed(tmp_path / "own", "localhost")) as store:
        def trusting(file, host="localhost"):
            return through(store, AWS_ENDPOINT_URL=f"https://{host}:1", AWS_CA_BUNDLE=file and str(tmp_path / file))

        for variables in (trusting("other.crt"), trusting("own.crt", "127.0.0.1"), trusting(""), trusting("missing")):
            code, errors = back_up(node, variables)
            assert code == 1 and "AWS_CA_BUNDLE" in errors and not store.actions, errors
        assert back_up(node, trusting("own.crt")) == (0, "")
        succeed("backup", "verify", URL, variables=trusting("own.crt"))


def test_a_lost_response_to_the_completion_is_no_failure_if_the_object_is_that_of_this_upload(node):
    with ObjectStore() as store:
        for fault in ("drop", 504):
            store.after = {"complete": fault}.get
            assert back_up(node, at(store)) == (0, "") and store.actions[-2:] == ["complete", "head"]
        # The object shows only after the repeated completion was refused.
        store.actions.clear()
        store.after = lambda action: {("complete", 1): "drop", ("head", 1): 404, ("head", 2): 404}.get(
            (action, store.actions.count(action)))
        assert back_up(node, at(store)) == (0, "") and store.actions.count("head") == 3
        # The object of the last backup proves nothing.
        store.before, store.after, last = {"complete": 404}.get, {}.get, store.objects[NAME]
        code, errors = back_up(node, at(store))
        assert code == 1 and "404" in errors and store.actions[-3:] == ["complete", "head", "abort"]
        assert store.objects[NAME] is last


@contextlib.contextmanager
def claiming(node, stored_bytes):
    """The address of a proxy by which the node seems to store so much."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            with contextlib.closing(http.client.HTTPConnection(node.http)) as connection:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                connection.request(self.command, self.path, body, {"content-type": "application/json"})
                answer = connection.getresponse()
                content = answer.read()
            if self.path == "/api/v1/cluster":
                cluster = json.loads(content)
                assert cluster["nodes"][0]["stored_bytes"] > 0
                cluster["nodes"][0]["stored_bytes"] = stored_bytes
                content = json.dumps(cluster).encode()
            self.send_response(answer.status)
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_PUT = do_POST = forward

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_the_parts_are_equal_and_their_size_follows_the_cluster_or_the_flag(tmp_path):
    with running(tmp_path) as node, ObjectStore(parts_max=3, equal_parts=True) as store:
        fill(node, 80, 200_000)
        code, errors = back_up(node, at(store))
        assert code == 1 and "HTTP 400" in errors and not store.uploads, "16 MB are four parts of 5 MiB"
        assert back_up(node, at(store), "--part-size", "6MiB") == (0, "") and store.part_sizes(NAME)[:-1] == [6 * MIB] * 2
        with claiming(node, 3 << 30) as address:
            succeed("backup", "--out", URL, "--http", address, variables=at(store))
        assert store.part_sizes(NAME)[:-1] == [7 * MIB] * 2
        succeed("backup", "verify", URL, variables=at(store))
        for size in ("5MB", "6GiB", "many"):
            code, errors = back_up(node, at(store), "--part-size", size)
            assert code == 2 and "from 5MiB to 5GiB" in errors
        assert run("backup", "--out", tmp_path / "dir", "--part-size", "6MiB", "--http", node.http)[0] == 2


def holding_the_first_part(release):
    """A store whose `reached` is set at its first part, which then waits for `release` to return."""
    def before(action):
        if action == "part" and not store.reached.is_set():
            store.reached.set()
            release()

    store = ObjectStore()
    store.before, store.reached = before, threading.Event()
    return store


def test_nodes_wait_for_a_slow_store_but_not_for_a_dead_command(tmp_path):
    """All cases share one wait, which is longer than the 20 seconds for which a node waits for a silent client."""
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(settled(tmp_path, 4))
        enter(nodes[1], "reader", durable=True).subscribe("data", 1).send(b"\xe0\0").end()
        # One partition has more than a part and all buffers on the way can take.
        publish_all(nodes[1], (("data", random.Random(number).randbytes(200_000)) for number in range(sized(120, 500))))
        holders = voters(max(view(nodes[1])["partitions"], key=lambda partition: partition["next_offset"]))
        [relay] = [node for number, node in nodes.items() if number not in holders]
        # A relay takes the lowest node.
        source, other, last = (nodes[number] for number in sorted(holders))
        ended, pool = threading.Event(), stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        slow = [stack.enter_context(holding_the_first_part(lambda: time.sleep(sized(24, 35)))) for _ in range(2)]
        backups = [pool.submit(back_up, relay, at(slow[0])), pool.submit(back_up, relay, at(slow[1]), "--other-http", other.http)]

        stuck = stack.enter_context(holding_the_first_part(ended.wait))
        stack.callback(ended.set)
        dead = stack.enter_context(subprocess.Popen([binary(), "backup", "--out", URL, "--http", last.http],
                                                    env={"PATH": os.environ["PATH"], "HOME": "/nonexistent"} | at(stuck)))
        stack.callback(dead.kill)
        assert stuck.reached.wait(60)
        dead.send_signal(signal.SIGSTOP)

        assert [backup.result() for backup in backups] == [(0, "")] * 2
        until(lambda: "a backup has ended early" in "".join(last.lines), seconds=30)
        assert not [line for node in (relay, source, other) for line in node.lines if "ended early" in line]
        for store in slow:
            succeed("backup", "verify", URL, variables=at(store))
