"""`apply`, `apply --safe` and the single commands print the harm of a change. The testbed tests its rules."""

import http.server
import json
import threading
import types
import urllib.request

import pytest
from access_api import attempt, enter, put
from broker import call, until
from changes import ROLES, device, harm, on_a_terminal, ready, run, users
from integration_api import publish_all, running
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


@pytest.fixture
def node(tmp_path):
    with running(tmp_path, LISTENER) as node:
        yield ready(node)


def test_an_unchanged_file_names_whom_it_lets_in_again_and_only_apply_asks(node):
    file = node.directory / "fleet.json"
    file.write_text(json.dumps({"roles": ROLES, "users": users("stolen"), "blocks": {}}))
    code, shown = on_a_terminal(node, b"", "apply", file)
    assert code == 0 and "y/N" not in shown
    client = device(node, "stolen")
    code, shown = on_a_terminal(node, b"", "user", "disable", "stolen")
    assert code == 0 and "harm: disconnects 1 client" in shown and "y/N" not in shown and client.end() == 0x87
    code, shown = on_a_terminal(node, b"\n", "apply", file)
    assert code == 1 and "lets in again what was disabled: the user stolen" in shown and "Make 1 change? [y/N]" in shown
    assert run(node, "apply", "--safe", file).code == 1 and attempt(node, "stolen", ("stolen", "any"))[1] != 0
    assert on_a_terminal(node, b"y\n", "apply", file)[0] == 0
    put(node, "users/stolen", {"password": "a new one", "roles": ["all"]})
    put(node, "blocks/client_id/a%1Bb", {})
    code, shown = on_a_terminal(node, b"", "apply", file, "--prune", "--yes")
    assert code == 0 and "replaces the password of the user stolen" in shown and "y/N" not in shown
    assert r"lets the clients of the block client_id/a\u001bb in again" in shown


def test_with_many_connections_a_removal_asks_and_disabling_does_not(node):
    roles = ROLES | {"tenant": ROLES["all"] | {"mount_point": "t/"}}
    harm(node, "apply", document={"roles": roles, "users": users("fleet")})
    clients = [enter(node, f"pump-{number}", ("fleet", "any")) for number in range(10)]
    code, shown = on_a_terminal(node, b"\n", "user", "remove", "fleet")
    assert code == 1 and "harm: disconnects 10 clients" in shown and "Make this change? [y/N]" in shown
    code, shown = on_a_terminal(node, b"y\n", "user", "roles", "fleet", "tenant")
    assert code == 0 and "harm: disconnects 10 clients" in shown and "y/N" in shown
    assert {client.end() for client in clients} == {0x87}
    clients = [enter(node, f"pump-{number}", ("fleet", "any")) for number in range(10)]
    file = node.directory / "users.csv"
    file.write_text("user_id,password,is_superuser\nfleet,another,false\n")
    code, shown = on_a_terminal(node, b"\n", "import", "emqx", "--users", file)
    assert code == 1 and "harm: disconnects 10 clients" in shown and "Import all the same? [y/N]" in shown
    for command in (["block", "add", "pattern", "pump-.*"], ["user", "disable", "fleet"]):
        call(node, "DELETE", "access/blocks/pattern/pump-.*")
        clients = [enter(node, f"pump-{number}", ("fleet", "any")) for number in range(10)]
        code, shown = on_a_terminal(node, b"\n", *command)
        assert code == 0 and "harm: disconnects 10 clients" in shown and "y/N" not in shown


def test_a_view_and_a_kafka_group_state_their_backlogs(node):
    put_view(node, "plant")
    consumer = Wire(node)
    starts = dict.fromkeys(range(len(call(node, "GET", "cluster")[1]["partitions"])), 0)
    until(lambda: consumer.commit("bi", "plant", starts) == {0})
    publish_all(node, [("plant/1", b"")] * 7 + [("office/1", b"")] * 5)
    (group,) = until(lambda: call(node, "GET", "kafka/groups")[1]["items"], lambda groups: groups[0]["waiting"] == 7)
    assert not group["waiting_is_more"] and call(node, "GET", "kafka/groups/bi")[1]["waiting"] == 7
    assert run(node, "group", "list").out.split()[-1] == "7"

    lost = "gives up 7 waiting messages of the Kafka group bi"
    for flags, code in [(["--dry-run"], 3), (["--dry-run", "--safe"], 1), (["--safe", "--yes"], 1)]:
        done = run(node, "apply", "--prune", *flags, document={"views": {}, "roles": ROLES})
        assert (done.code, done.harm) == (code, ["removes the view plant, and the offsets of all groups in it", lost])
    assert not done.out and "nothing was changed" in done.errors and "--safe refuses" in done.errors
    assert harm(node, "group", "remove", "bi") == [lost]


def test_safe_refuses_a_node_that_cannot_tell_and_other_commands_go_on(node):
    class EarlierRelease(http.server.BaseHTTPRequestHandler):
        def relay(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            status, answer = 404, b"{}"
            if self.path != "/api/v1/harm":
                request = urllib.request.Request(f"http://{node.http}{self.path}", body or None,
                                                 {"content-type": "application/json"}, method=self.command)
                with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
                    status, answer = response.status, response.read()
            self.send_response(status)
            self.send_header("content-length", str(len(answer)))
            self.end_headers()
            self.wfile.write(answer)

        do_GET = do_POST = do_PUT = relay

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), EarlierRelease) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        earlier = types.SimpleNamespace(directory=node.directory, http=f"127.0.0.1:{server.server_port}")
        refused, made = (run(earlier, "apply", *flags, document={"roles": ROLES}) for flags in (["--safe"], []))
        single = run(earlier, "block", "add", "user", "eve")
        server.shutdown()
    assert refused.code == 1 and refused.harm == made.harm and "its release lacks this feature" in made.harm[0]
    assert "its harm is not known" in refused.errors
    assert (made.code, made.out) == (0, "created role all\n0 unchanged, 1 change made\n")
    assert (single.code, single.errors) == (0, "")
