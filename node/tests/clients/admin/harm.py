"""Every change states its harm: `apply`, `apply --safe`, the single commands and `reshape`."""

import http.server
import json
import os
import pty
import signal
import subprocess
import threading
import types
import urllib.request

import pytest
import raw as mqtt
from access_api import EVERYTHING, administer, attempt, bearer, enter, put, store
from broker import binary, call, reserve_port, until
from changes import ROLES, device, harm, planned, ready, run, sleep_with, users
from integration_api import Integration, publish_all, running, running_cluster, sized
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire
from slow_disk import Disk

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]


@pytest.fixture
def node(tmp_path):
    with running(tmp_path, LISTENER) as node:
        yield ready(node)


@pytest.fixture
def closed_port():
    with reserve_port() as holder:
        yield holder.getsockname()[1]


def test_a_plan_counts_over_all_nodes_and_safe_refuses_it_also_while_a_node_is_silent(tmp_path):
    with running_cluster(tmp_path) as nodes:
        first = ready(nodes[1])
        pumps = [f"pump-{number}" for number in range(6)]
        fleet = users("erp", "new-1", "new-2", *pumps, *(f"spare-{number}" for number in range(sized(1_200, 30_000))))
        assert harm(first, "apply", "--safe", document={"roles": ROLES, "users": fleet}) == []
        clients = [device(nodes[1 + at % 3], name) for at, name in enumerate(pumps)]
        sleep_with(nodes[2], "new-1", "to/new-1")
        sleep_with(nodes[3], "new-2", "to/+")
        erp = device(first, "erp")
        assert {store(erp, topic) for topic in ["to/new-1"] * 3 + ["to/other"] * 2 + ["elsewhere"] * 4} == {0}

        older = {"users": users("erp", "pump-0", "pump-1"), "blocks": {"pattern/pump-[1-3]": {}}}
        expected = ["disconnects 5 clients", f"removes {len(fleet) - 3:,} users", "gives up 2 sessions",
                    "gives up 8 waiting messages of those sessions"]
        for flags, code in [(["--dry-run"], 3), (["--dry-run", "--safe"], 1), (["--safe", "--yes"], 1)]:
            done = run(nodes[2], "apply", "--prune", *flags, document=older)
            assert (done.code, [line.split(" (")[0] for line in done.harm]) == (code, expected), done.errors
        assert not done.out and "nothing was changed" in done.errors
        assert {store(client, "t") for client in clients} == {0}
        done = run(first, "apply", "--prune", "--yes", document=older)
        assert done.code == 0 and len(done.harm) == 4 and done.out.endswith("changes made\n")
        assert [client.end() for client in clients[1:]] == [0x98] * 3 + [0x87] * 2 and store(clients[0], "t") == 0

        # The meta group keeps its leader, so only the count fails.
        leader = call(first, "GET", "cluster")[1]["meta_group"]["leader"]
        silent = next(number for number in nodes if number != leader)
        nodes[silent].process.send_signal(signal.SIGSTOP)
        try:
            done = run(nodes[leader], "apply", "--safe", document={"blocks": {"user/nobody": {}}})
        finally:
            nodes[silent].process.send_signal(signal.SIGCONT)
        assert done.code == 1 and "its harm is not known" in done.errors and f"node {silent} are not counted" in done.harm[0]
        assert call(nodes[leader], "GET", "access/blocks/user/nobody")[0] == 404


def on_a_terminal(node, typed, *arguments):
    outer, inner = pty.openpty()
    os.write(outer, typed)
    code = subprocess.run([binary(), *arguments, "--http", node.http], stdin=inner, stdout=inner, stderr=inner).returncode
    shown = os.read(outer, 10_000).decode()
    os.close(outer)
    os.close(inner)
    return code, shown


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
    for command in (["block", "add", "pattern", "pump-.*"], ["user", "disable", "fleet"]):
        call(node, "DELETE", "access/blocks/pattern/pump-.*")
        clients = [enter(node, f"pump-{number}", ("fleet", "any")) for number in range(10)]
        code, shown = on_a_terminal(node, b"\n", *command)
        assert code == 0 and "harm: disconnects 10 clients" in shown and "y/N" not in shown


def test_an_integration_counts_the_backlog_that_its_new_filters_leave_behind(node, closed_port):
    saved = {"kind": "http", "url": f"http://127.0.0.1:{closed_port}/", "topics": ["erp/+/order"]}
    orders = Integration(node, "orders").put(**saved)
    orders.post("pause")
    orders.wait_state("paused")
    # More than one count of the reader takes.
    publish_all(node, ((f"erp/{number % 3}/order", bytes(4_000)) for number in range(3_000)))
    publish_all(node, [("erp/0/other", b"")] * 50)

    def changed(**settings):
        return planned(node, {"integrations": {"orders": saved | settings}})

    ended = "ends for the integration orders the delivery of erp/+/order"
    lost = "gives up {} waiting messages of the integration orders".format
    assert changed(topics=["erp/+/orders"]) == [ended, lost("3,000")]
    assert changed(topics=["erp/0/#"]) == [ended, lost("2,000")]
    assert changed(topics=["erp/#"], url=saved["url"] + "other") == []
    assert changed(when="topic == 'erp/0/order'") == [lost("2,000")]
    assert changed(dead_letter="drop", backlog_age="1h") == [
        "ends for the integration orders the dead letters and the protection of a part of its backlog"]
    assert planned(node, {"integrations": {}, "roles": ROLES}, "--prune")[1:] == [lost("3,000")]
    assert harm(node, "integration", "seek", "orders", "earliest") == []
    narrow = saved | {"topics": ["erp/1/order", "erp/2/order"]}
    assert harm(node, "integration", "set", "orders", "--yes", document=narrow)[1:] == [lost("1,000")]
    assert harm(node, "integration", "seek", "orders", "now")[0].startswith("gives up")
    bridge = {"kind": "mqtt", "server": f"mqtt://127.0.0.1:{closed_port}", "client_id": "edge",
              "in": [{"filter": "a/#"}, {"filter": "b"}]}
    Integration(node, "edge").put(**bridge)
    assert harm(node, "integration", "set", "edge", document=bridge | {"in": [{"filter": "b"}]}) == [
        "ends for the integration edge the delivery of a/# from its target"]


def test_whatever_leaves_the_event_of_a_backlog_is_harm(node, closed_port):
    bridge = {"kind": "mqtt", "server": f"mqtt://127.0.0.1:{closed_port}", "client_id": "edge", "out": [{"filter": "a/#"}]}
    put(node, "roles/part", {"rules": EVERYTHING + [{"deny": "subscribe", "topic": "a/1"}], "kafka_groups": "read"})
    edge = Integration(node, "edge").put(**bridge)
    edge.post("pause")
    edge.wait_state("paused")
    publish_all(node, [("a/1", b"")] * 3)
    enter(node, "sensor").send(mqtt.publish("a/2", b"", version=5))
    edge.wait(lambda status: status["lag"]["messages"] == 4)
    for change, lost in [({"drop_backlog": True}, "4 waiting messages"), ({"qos0": "connected"}, "1 waiting message"),
                         ({"role": "part"}, "at least 3 waiting messages")]:
        done = run(node, "apply", "--safe", document={"integrations": {"edge": bridge | change}})
        assert (done.code, done.harm[-1]) == (1, f"gives up {lost} of the integration edge")
    assert planned(node, {"roles": {"part": {"rules": EVERYTHING}}}) == [
        "gives those with the role part the permission to receive a/1",
        "takes from the role part the permission to describe all Kafka groups"]


def test_roles_state_the_permissions_and_sessions_that_they_take(node):
    harm(node, "apply", document={"roles": ROLES, "users": users("ann", "bob")})
    sleep_with(node, "bob", "plant/#")
    ann = device(node, "ann")
    ann.subscribe("plant/main", 0)
    assert store(ann, "plant/1") == 0
    # A role may get another name.
    assert planned(node, {"roles": {"every": ROLES["all"]}, "users": users("ann", "bob", roles=["every"])}, "--prune") == []
    assert planned(node, {"roles": {"all": {"rules": [{"allow": "publish", "topic": "#"}]}}}) == [
        "takes a permission in use from 1 connected client", "takes from the role all the permission to receive #",
        "restricts the subscriptions of 1 offline session", "may drop 1 waiting message of the restricted subscriptions"]
    assert planned(node, {"roles": {"all": ROLES["all"] | {"mount_point": "t/"}}}) == [
        "disconnects 1 client", "takes from the role all the sessions under the present mount point",
        "leaves 1 session under the former mount point, where messages collect unread"]
    assert "takes from the user bob the permission to publish to #" in planned(node, {"users": users("bob", roles=[])})[0]
    assert harm(node, "client", "unsubscribe", "ann", "plant/main") == []
    assert harm(node, "client", "disconnect", "bob", "--forget") == [
        "gives up 1 session", "gives up 1 waiting message of that session"]
    line = json.dumps({"user": "ann", "no_password": True, "roles": ["all"], "client_ids": ["other"]})
    found = call(node, "POST", "harm", {"request": {"method": "POST", "path": "access/import", "body": line}})[1]
    assert (found["effects"], found["connections"]) == (["disconnects 1 client"], 1)
    put(node, "providers/passwords", {"basic": {}})
    put(node, "providers/scram", {"scram": {}})
    assert harm(node, "provider", "remove", "passwords") == [
        "disconnects 1 client", "removes the provider passwords, so it admits no client any more"]


def test_views_shares_and_topic_rules_state_their_backlogs_and_promises(node):
    put_view(node, "plant")
    rule = {"filter": "plant/#", "require": "true", "add": ["user"]}
    policies = {"crew": {"strategy": "hash_topic"}, "idle": {}}
    harm(node, "apply", document={"topic_rules": {"checked": rule}, "shared_policies": policies})
    consumer = Wire(node)
    starts = dict.fromkeys(range(len(call(node, "GET", "cluster")[1]["partitions"])), 0)
    until(lambda: consumer.commit("bi", "plant", starts) == {0})
    member = enter(node, "member", durable=True)
    member.subscribe("$share/crew/plant/#", 1)
    member.close()
    until(lambda: call(node, "GET", "clients/member")[1]["state"] == "disconnected")
    publish_all(node, [("plant/1", b"")] * 7 + [("office/1", b"")] * 5)
    (group,) = until(lambda: call(node, "GET", "kafka/groups")[1]["items"], lambda groups: groups[0]["waiting"] == 7)
    assert not group["waiting_is_more"] and call(node, "GET", "kafka/groups/bi")[1]["waiting"] == 7
    assert run(node, "group", "list").out.split()[-1] == "7"

    assert planned(node, {"views": {}, "topic_rules": {}, "shared_policies": {}, "roles": ROLES}, "--prune") == [
        "ends the dead letters and the order by key of the shared policy crew",
        "ends `require` and `add` of the topic rule checked on plant/#",
        "removes the view plant, and the offsets of all groups in it",
        "gives up 7 waiting messages of the Kafka group bi"]
    assert planned(node, {"topic_rules": {"checked": rule | {"filter": "#", "expiry": "1m"}}}) == [
        "lets messages on # expire after 1m, also for these views: plant"]
    assert planned(node, {"blocks": {"address/127.0.0.1": {}}, "limits": {"sessions_max": 5}}) == ["disconnects 1 client"]
    assert harm(node, "shared", "reset", "$share/crew/plant/#", "now") == ["gives up 7 waiting messages of $share/crew/plant/#"]
    assert harm(node, "group", "remove", "bi") == ["gives up 7 waiting messages of the Kafka group bi"]

    operator = bearer(call(node, "POST", "tokens", {"name": "shift", "role": "operator"}, administer(node))[1]["token"])
    for body, status in [({"request": {"method": "DELETE", "path": "access/users/ann"}}, 200), ({"resources": []}, 403),
                         ({"request": {"method": "DELETE", "path": "kafka/views/plant"}}, 403)]:
        assert call(node, "POST", "harm", body, operator)[0] == status
    # No route takes this spelling, so the answer says nothing about the view.
    answer = call(node, "POST", "harm", {"request": {"method": "DELETE", "path": "kafka/%76iews/plant"}}, operator)[1]
    assert answer["unknown"] and not answer["effects"]


def test_the_last_member_of_a_share_takes_its_backlog_with_it(node):
    for name in ("first", "second"):
        member = enter(node, name, durable=True)
        member.subscribe("$share/crew/plant/#", 1)
        member.subscribe("$share/clerks/office/#", 1)
        member.close()
        until(lambda name=name: call(node, "GET", f"clients/{name}")[1]["state"] == "disconnected")
    publish_all(node, [("plant/1", b"")] * 7 + [("office/1", b"")] * 5)

    assert harm(node, "client", "disconnect", "--forget", "first") == ["gives up 1 session"]
    until(lambda: {share["member_count"] for share in call(node, "GET", "shared_subscriptions")[1]["items"]} == {1})
    assert harm(node, "client", "disconnect", "second") == []
    assert harm(node, "client", "unsubscribe", "second", "$share/clerks/office/#") == [
        "gives up 5 waiting messages of $share/clerks/office/#"]
    until(lambda: len(call(node, "GET", "shared_subscriptions")[1]["items"]) == 1)
    assert harm(node, "client", "disconnect", "--forget", "second") == [
        "gives up 1 session", "gives up 7 waiting messages of $share/crew/plant/#"]


def test_a_node_that_lags_states_no_count_that_is_too_low_as_complete(tmp_path, closed_port):
    disk = Disk(tmp_path)
    with running_cluster(tmp_path, disk.of("node-2")) as nodes:
        healthy, _, lagging = sorted(nodes.values(), key=lambda node: node.directory.name)
        enter(ready(healthy), "sleeper", durable=True).subscribe("to/#", 1).send(b"\xe0\0").expect_closed()
        question = {"request": {"method": "DELETE", "path": "clients/sleeper?forget=true"}}
        disk.delay(3600)
        try:
            publisher = enter(healthy, "publisher")
            publisher.socket.settimeout(60)
            assert {store(publisher, f"to/{number}") for number in range(20)} == {0}
            status, found = call(lagging, "POST", "harm", question)
            assert status == 503 or found["messages"] == 20 or found["messages_are_more"] or found["unknown"], found
            # Nor does it call the removal of an integration harmless because it has not heard of it.
            hook = {"kind": "http", "topics": ["to/#"], "url": f"http://127.0.0.1:{closed_port}"}
            until(lambda: call(healthy, "PUT", "integrations/hook", hook), lambda found: found[0] == 204, 30)
            status, found = call(lagging, "POST", "harm", {"request": {"method": "DELETE", "path": "integrations/hook"}})
            assert status == 503 or found["effects"] or found["unknown"], found
        finally:
            disk.delay(0)
        found = until(lambda: call(lagging, "POST", "harm", question)[1], lambda found: (
            found.get("unknown") == [] and not found["messages_are_more"]))
        assert found["messages"] == 20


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
    assert (made.code, made.out) == (0, "created role all\n0 unchanged, 1 change made\n")
    assert (single.code, single.errors) == (0, "")


def test_reshape_warns_about_rules_that_do_not_fit_the_topics(node):
    publish_all(node, ((f"plant/north/pump-{number}/state", b"") for number in range(12)))
    live = enter(node, "live")
    for number in range(2):
        live.send(mqtt.publish(f"live/{number}", b"", version=5))

    def warnings(*arguments):
        done = run(node, "reshape", "--dry-run", *arguments)
        assert done.code == 0 and "warning" not in done.out, done
        return done.errors.splitlines()

    for rule, words in [("plant/*", "matches no topic that was found. It takes `*` as text"), ("plnat/+", "matches no topic"),
                        ("plant", "puts all topics below it into one partition"), ("plant/+", "their key is `plant/north`")]:
        first, last = warnings("--routing-rules", rule)
        assert words in first and "partitions never falls again" in last
    until(lambda: len(warnings("--routing-rules", "plant/+/+,live/+")) == 1)
    assert warnings("--session-groups", "16") == ["warning: The number of session groups never falls again."]
