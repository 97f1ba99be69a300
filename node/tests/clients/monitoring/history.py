"""What was sent, who is behind and why: asked of three nodes, of which one is killed in between."""

import contextlib
import json
import pathlib
import re
import subprocess
import sys
import urllib.request

import pytest
import raw as mqtt
from broker import Broker, binary, call, holdfast, until
from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(400)]
ROOT = pathlib.Path(__file__).parents[4]
API = {}
TYPES = {"object": dict, "array": list, "string": str, "integer": int, "number": (int, float), "boolean": bool, "null": type(None)}
POSITION = b"holdfast-position"
TWO_AT_A_TIME = b"\x21\0\2"


@pytest.fixture(autouse=True)
def description(shared, holdfast_only):
    API.update(call(shared, "GET", "openapi.json")[1])


def check(schema, value, place):
    """Asserts that a value is as openapi.json describes it."""
    if "$ref" in schema:
        schema = API["components"]["schemas"][schema["$ref"].rsplit("/", 1)[1]]
    kinds = schema.get("type", list(TYPES))
    assert any(isinstance(value, TYPES[kind]) for kind in ([kinds] if isinstance(kinds, str) else kinds)), (place, value)
    assert value in schema.get("enum", [value]), place
    if isinstance(value, dict):
        assert set(schema.get("required", [])) <= set(value), place
        for field, inner in value.items():
            described = schema.get("properties", {}).get(field, schema.get("additionalProperties"))
            assert described, f"{place}: {field} is not described"
            check(described, inner, f"{place} {field}")
    elif isinstance(value, list):
        for item in value:
            check(schema["items"], item, place)


def ask(node, path, token=None):
    """The answer to a GET request, which must succeed and be described."""
    status, body = call(node, "GET", path, headers=token and {"Authorization": f"Bearer {token}"})
    assert status == 200, (path, body)
    route = next(one for one in API["paths"] if re.fullmatch(re.sub("{.*?}", "[^/]+", one), "/api/v1/" + path.split("?")[0]))
    check(API["paths"][route]["get"]["responses"]["200"]["content"]["application/json"]["schema"], body, path)
    return body


def becomes(read, expected):
    def attempt():
        try:
            return read()
        except (AssertionError, LookupError) as error:
            return error

    until(attempt, lambda found: found == expected)


def everywhere(nodes, path, pick, expected):
    for node in nodes:
        becomes(lambda: pick(ask(node, path)), expected)


def agree(nodes, path):
    becomes(lambda: len({json.dumps(ask(node, path)) for node in nodes}), 1)


def fields(*names):
    return lambda item: tuple(item[name] for name in names)


def rows(*names):
    return lambda page: [fields(*names)(item) for item in page["items"]]


def pair(name, value):
    return b"\x26" + mqtt.string(name) + mqtt.string(value)


def store(publisher, topics):
    for at in range(0, len(topics), 500):
        part = topics[at:at + 500]
        publisher.send(b"".join(mqtt.publish(topic, b"x", 1, 1 + number, version=5) for number, topic in enumerate(part)))
        for _ in part:
            publisher.expect(mqtt.PUBACK)


@pytest.fixture
def nodes(tmp_path):
    """Three nodes in the order of their numbers."""
    cluster = Cluster(tmp_path)
    (tmp_path / "acl").write_text("topic readwrite kelp/#\ntopic readwrite other\ntopic write secret\n")
    for node in cluster.nodes:
        node.config = f"""partitions = 4\nsession_groups = 2\nworkers = 2\nallow_anonymous = true
            access.acl_file = "{tmp_path}/acl"\naccess.replay_users = ["*"]\nlimits.client.subscribes = ["500/s"]\n"""
    try:
        cluster.start()
        everywhere(cluster.nodes, "health", fields("sentence"), ("All is well.",))
        yield sorted(cluster.nodes, key=lambda node: ask(node, "cluster")["node_id"])
    finally:
        cluster.stop()


@pytest.fixture
def client(speak):
    def make(node, client_id, **options):
        socket = speak(5, client_id, node, **{"keep_alive": 0, **options})
        socket.socket.settimeout(60)
        return socket
    return make


def kill_third(nodes):
    nodes[2].kill()
    everywhere(nodes[:2], "health", fields("sentence"), ("Node 3 is down. The others serve everything.",))
    return nodes[:2]


def refuse(raw, node, client_id):
    assert raw(node).send(mqtt.connect(client_id, 5, props=b"\x15" + mqtt.string("unknown"))).end() == 0x8C


def test_rates_and_events_are_the_same_on_all_nodes_and_outlive_a_node(nodes, client, raw):
    everywhere(nodes, "rates", lambda rates: rates["steps"][-1]["missing_nodes"], [])
    store(client(nodes[2], "publisher"), ["kelp/a"] * 70 + ["forbidden"] * 5)
    for _ in range(11):
        refuse(raw, nodes[2], "stranger")

    def totals(rates):
        each = [(step["published"], step["dropped_by_reason"].get("not_authorized", 0), step["refused"]) for step in rates["steps"]]
        return [round(10 * sum(column)) for column in zip(*each)], any(step["acknowledge_p99_ms"] is not None for step in rates["steps"])

    everywhere(nodes, "rates", totals, ([75, 5, 11], True))
    everywhere(nodes, "health", lambda health: (health["level"], [one["code"] for one in health["findings"]]), ("warn", ["refusals"]))
    everywhere(nodes, "cluster", lambda view: [(one["clients"], bool(one["disk_bytes"])) for one in view["nodes"]],
               [(0, True), (0, True), (1, True)])
    everywhere(nodes, "cluster", lambda view: all(one["leader"] == one["preferred_leader"] for one in view["partitions"]), True)
    view = ask(nodes[0], "cluster")
    assert (len(view["session_groups"]), len(view["meta_group"]["replicas"]), view["sessions"]["connected"]) == (2, 3, 1)
    led = {one["id"] for one in view["partitions"] if one["leader"] == 3}

    def of_third(kind):
        return lambda events: [one["to"] is None for one in events["items"] if (one["kind"], one["node"]) == (kind, 3)]

    left = kill_third(nodes)
    everywhere(left, "cluster/events", of_third("node_down"), [True])
    everywhere(left, "cluster/events", lambda events: {one["partition"] for one in events["items"] if one["previous_node"] == 3} >= led, True)
    everywhere(left, "rates", fields("missing_nodes"), ([3],))
    everywhere(left, "cluster", lambda view: [one["node"] for one in view["meta_group"]["replicas"] if one["behind"]], [3])
    everywhere(left, "cluster", lambda view: (view["nodes"][2]["clients"], bool(view["nodes"][2]["since"])), (None, True))
    assert "copies_missing" in [one["code"] for one in ask(left[0], "health")["findings"]]

    nodes[2].start()
    everywhere(nodes, "cluster/events", of_third("node_down"), [False])
    everywhere(nodes, "cluster/events", of_third("node_started"), [False, False])
    everywhere(nodes, "rates", totals, ([75, 5, 11], True))
    agree(nodes, "rates")
    agree(nodes, "cluster/events")
    assert nodes[0].get("/api/v1/cluster/nodes/3/drain", "POST")[0] == 202
    everywhere(nodes, "cluster/events", of_third("node_draining"), [True])


def test_every_node_knows_the_window_the_events_and_the_backlog_of_a_client(nodes, client, raw):
    first = client(nodes[0], "diver", clean=False).subscribe("kelp/+", 1).subscribe("kelp/a", 1)
    diver = client(nodes[1], "diver", clean=False, props=mqtt.HOUR + TWO_AT_A_TIME, will=mqtt.Will("kelp/will/x"))
    assert first.end() == 0x8E
    assert diver.send(mqtt.subscribe("secret", 1, version=5)).expect(mqtt.SUBACK)[-1] == 0x87
    refuse(raw, nodes[2], "diver")
    client(nodes[1], "clean", props=TWO_AT_A_TIME).subscribe("kelp/a", 1)
    client(nodes[0], "away", clean=False).subscribe("kelp/b", 1).send(b"\xe0\0").end()
    client(nodes[0], "silent", keep_alive=1)
    publisher = client(nodes[0], "publisher")
    store(publisher, ["kelp/a"] * 12)
    held = [diver.message(), diver.message()]
    store(publisher, ["kelp/b"] * 5 + ["other"] * 30)
    events = [("connected", 1), ("connected", 2), ("refused", 2), ("refused", 3), ("subscribed", 1), ("subscribed", 1), ("taken_over", 1)]

    def ask_all(asked, missing):
        window = fields("inflight_window", "receive_maximum", "transport", "limits")
        everywhere(asked, "clients/diver", lambda one: (one["inflight"], one["will_topic"], window(one["connection"])),
                   (2, "kelp/will/x", (2, 2, "mqtt", {"subscribes": ["500/s"]})))
        everywhere(asked, "clients/diver/events", lambda page: (sorted(rows("kind", "node")(page)), page["missing_nodes"]),
                   ([event for event in events if event[1] not in missing], missing))
        everywhere(asked, "clients/silent/events", rows("kind", "reason"), [("closed", "keep alive timeout"), ("connected", None)])
        everywhere(asked, "clients/diver/rates", lambda one: (one["waiting"], [own["waiting"] for own in one["subscriptions"]]), (15, [15, 10]))
        everywhere(asked, "clients/clean/rates", fields("waiting", "waiting_is_more"), (10, False))
        everywhere(asked, "clients/away/rates", fields("sentence"), ("It is away. 5 messages wait for it.",))
        everywhere(asked, "clients?prefix=clean", rows("subscriptions", "inflight"), [(1, 2)])
        everywhere(asked, "clients?order=backlog", lambda page: sorted(rows("client_id")(page)), [("away",), ("diver",)])
        everywhere(asked, "clients/clean/subscriptions", rows("filter"), [("kelp/a",)])
        everywhere(asked, "subscriptions?topic=kelp/a", rows("client_id"), [("clean",), ("diver",), ("diver",)])
        everywhere(asked, "topics?under=kelp&prefix=a", lambda page: (rows("name", "subscribers")(page), page["missing_nodes"]), ([("a", 2)], missing))

    ask_all(nodes, [])
    left = kill_third(nodes)
    ask_all(left, [3])
    everywhere(left, "clients/diver/rates", lambda one: fields("waiting", "delivered")(one["steps"][-1]), (15, 0))
    for message in held:
        diver.acknowledge(mqtt.PUBACK, message.packet_id)
    store(publisher, ["kelp/a"] * 10_100)
    everywhere(left, "clients/diver/rates", lambda one: round(10 * sum(step["delivered"] or 0 for step in one["steps"])), 2)
    everywhere(left, "cluster/events", lambda page: ("slow_consumer", "diver", None) in rows("kind", "client_id", "to")(page), True)

    def falls_behind(node):
        publisher.publish("kelp/a")
        found = [one["subject"] for one in ask(node, "health")["findings"] if one["code"] == "client_behind"]
        return sorted(found), ask(node, "clients/diver/rates")["sentence"].endswith("so it lags more and more.")

    for node in left:
        becomes(lambda: falls_behind(node), (["clean", "diver"], True))


def test_a_trace_knows_replays_shared_subscriptions_rights_and_clean_sessions(nodes, client):
    publisher = client(nodes[0], "publisher").subscribe("other", 1 | 4)
    client(nodes[1], "clean", props=TWO_AT_A_TIME).subscribe("kelp/a", 1)
    client(nodes[1], "small", props=b"\x27\0\0\0\x80").subscribe("kelp/large", 1)
    client(nodes[1], "member", clean=False).subscribe("$share/crew/kelp/held", 1)
    client(nodes[1], "absent", clean=False).subscribe("$share/idle/kelp/a", 1).send(b"\xe0\0").end()
    everywhere(nodes, "clients/absent", fields("state"), ("disconnected",))
    store(publisher, ["secret"])
    store(publisher, ["kelp/a"] * 6)
    store(publisher, ["other", "kelp/held"])
    publisher.publish("kelp/large", b"x" * 200)
    replayer = client(nodes[2], "replayer", clean=False, props=mqtt.HOUR + TWO_AT_A_TIME)
    replayer.subscribe("#", 1, props=pair("holdfast-from", "first"))
    sent = [replayer.message(), replayer.message()]
    assert "secret" not in [message.topic for message in sent]

    def ask_all(asked):
        for client_id, topic, step, words in [
            ("clean", "kelp/a", "delivered", "behind 3 older messages"),
            ("small", "kelp/large", "delivered", "larger than the 128 bytes"),
            ("publisher", "other", "matches", "No Local"),
            ("member", "kelp/held", "delivered", "sent, and not acknowledged"),
            ("absent", "kelp/a", "delivered", "member of $share/idle/kelp/a"),
            ("replayer", "kelp/a", "delivered", "until its replay"),
            ("replayer", "secret", "allowed", "may not read"),
        ]:
            def last(trace):
                return trace["client_id"], fields("step", "passed")(trace["steps"][-1]), words in trace["sentence"] or trace["sentence"]
            everywhere(asked, f"clients/{client_id}/trace?topic={topic}", last, ("publisher", (step, False), True))
        everywhere(asked, "shared_subscriptions", rows("share", "member_count"), [("crew", 1), ("idle", 1)])
        everywhere(asked, "messages/density?step=auto", lambda page: sum(one["messages"] for one in page["items"]), 10)
        listed = ask(asked[0], "messages")
        assert listed["retention"]["age_seconds"] == 7 * 86_400
        for at, one in enumerate(listed["items"]):
            everywhere(asked, f"messages?partition={one['partition']}&offset={one['offset']}", rows("position"), rows("position")(listed)[at:])

    ask_all(nodes)
    everywhere(nodes, "clients?prefix=replayer", rows("inflight"), [(2,)])
    url = f"http://{nodes[1].http}/api/v1/messages/live?contains=needle&client_id=publisher"
    live = urllib.request.urlopen(urllib.request.Request(url, None, nodes[1].operator()), timeout=60)
    left = kill_third(nodes)
    ask_all(left)
    again = client(left[0], "replayer", clean=False, props=mqtt.HOUR + TWO_AT_A_TIME)
    for before in sent:
        assert before.properties[0][1][0] == POSITION
        assert again.message() == before._replace(dup=True)

    assert call(left[0], "POST", "publish", {"topic": "kelp/live", "payload": "needle of the API"})[0] == 204
    publisher.publish("kelp/live", b"hay").publish("kelp/live", b"a needle")
    with live:
        assert json.loads(next(line for line in live if line.startswith(b"data: "))[6:])["payload_bytes"] == 8
    assert call(left[1], "POST", "shared_subscriptions/%24share%2Fidle%2Fkelp%2Fa/reset", {"to": "now"})[0] == 202
    everywhere(left, "clients/absent/trace?topic=kelp/a", lambda trace: trace["steps"][-1]["passed"], None)
    everywhere(left, "audit", lambda page: [fields("kind", "name")(one["changes"][0]) for one in page["items"]],
               [("reset", "$share/idle/kelp/a"), ("publish", "kelp/live")])


def test_a_topic_counts_once_on_however_many_nodes_it_is_published(nodes, client):
    for number, node in enumerate(nodes):
        few = [f"kelp/few/{at}" for at in range(5 * number, 5 * number + 10)]
        store(client(node, f"publisher {number}"), few + [f"kelp/{level}/{at}" for level in (f"own/{number}", "same") for at in range(300)])
    everywhere(nodes, "topics?under=kelp/", rows("name", "topics"), [("few", 20), ("own", 900), ("same", 300)])


def test_retention_waits_for_the_replay_of_a_lasting_session_and_ends_that_of_a_clean_one(tmp_path, client):
    node = Broker(tmp_path, config='partitions = 2\nretention.node_bytes = "1MiB"\n')
    node.start()
    try:
        publisher = client(node, "publisher")
        store(publisher, [f"t/{number}" for number in range(20)])
        topics = dict(rows("partition", "topic")(ask(node, "messages")))
        # This session holds the log until both replays have begun.
        client(node, "holder", clean=False).subscribe("#", 1).close()
        for number in range(100):
            publisher.publish(topics[number % 2], bytes(40_000))
        first = pair("holdfast-from", "first")
        lasting = client(node, "lasting", clean=False, props=mqtt.HOUR + TWO_AT_A_TIME).subscribe(topics[0], 1, props=first)
        clean = client(node, "clean", props=TWO_AT_A_TIME).subscribe(topics[1], 1, props=first)
        lasting.close()
        received = clean.receive()
        client(node, "holder")
        everywhere([node], "cluster", lambda view: [one["first_offset"] > 30 for one in view["partitions"]], [False, True])
        while received[0] == mqtt.PUBLISH:
            with contextlib.suppress(ConnectionError):
                clean.acknowledge(mqtt.PUBACK, mqtt.message(*received[1:], 5).packet_id)
            received = clean.receive()
        assert (received[0], received[2][0]) == (mqtt.DISCONNECT, 0x97)
        lasting = client(node, "lasting", clean=False)
        assert [len(lasting.message().payload) for _ in range(51)] == [1] + [40_000] * 50
    finally:
        node.stop()


def test_nobody_can_invent_a_position(own, client):
    forged = pair(POSITION, "1.2.3") + pair(POSITION + b"s", "stays")
    kept = (0x26, (POSITION + b"s", b"stays"))
    reader = client(own, "reader").subscribe("t")
    client(own, "forger", will=mqtt.Will("t", qos=1, properties=forged)).publish("t", props=forged).close()
    properties = [{"name": "holdfast-position", "value": "1.2.3"}, {"name": "holdfast-positions", "value": "stays"}]
    assert call(own, "POST", "publish", {"topic": "t", "user_properties": properties})[0] == 204
    assert [reader.message().properties for _ in range(3)] == [[kept]] * 3
    reader.subscribe("t", props=pair("holdfast-from", "first"))
    for (position,) in rows("position")(ask(own, "messages")):
        assert reader.message().properties == [kept, (0x26, (POSITION, position.encode()))]


def test_a_publish_through_the_api_has_the_limits_of_a_client(tmp_path):
    node = Broker(tmp_path, config='[mqtt]\nretained_available = false\ntopic_levels_max = 3\npacket_bytes_max = "4KiB"\nconnect_bytes_max = "4KiB"\n')
    node.start()
    try:
        for wrong in [{"retain": True}, {"topic": "a/b/c/d"}, {"payload": "x" * 5_000}, {"response_topic": "#"}]:
            assert call(node, "POST", "publish", {"topic": "t", **wrong})[0] == 400, wrong
        properties = {"is_text": True, "response_topic": "back", "correlation_data": "AAE="}
        assert call(node, "POST", "publish", {"topic": "a/b/c", **properties})[0] == 204
        (place,) = rows("partition", "offset")(ask(node, "messages"))
        assert properties.items() <= ask(node, "messages/%d/%d" % place)["properties"].items()
        density = ask(node, "messages/density?step=auto")
        assert density["step_seconds"] <= 10 and sum(step["messages"] for step in density["items"]) == 1
    finally:
        node.stop()


def test_a_replay_gets_on_although_the_first_entries_are_more_than_a_page_may_read(own, client):
    publisher = client(own, "publisher")
    for number in range(48):
        publisher.publish(f"large/{number}", bytes(900_000), retain=True)
    assert len(ask(own, "retained")["items"]) == 2
    reader = client(own, "reader").subscribe("large/+", 0x20, props=pair("holdfast-from", "first"))
    assert len({reader.message().topic for _ in range(48)}) == 48
    publisher.publish("small", b"needle")
    assert "needle" in holdfast("messages", "--contains", "needle", "--http", own.http)


def test_subscribers_are_counted_only_as_far_as_that_delays_no_delivery(tmp_path, client):
    node = Broker(tmp_path, config="workers = 1\n")
    node.start()
    try:
        assert "no topics" in holdfast("topics", "--http", node.http)
        store(client(node, "publisher"), [f"a/a/a/a/a/a/{number:02}" for number in range(100)])
        filters = ["/".join("a+"[number >> bit & 1] for bit in range(6)) + "/+" for number in range(64)]
        for number in range(50):
            body = b"\0\1\0" + b"".join(mqtt.string(one) + b"\0" for one in filters)
            client(node, f"reader {number}").send(mqtt.packet(0x82, body)).expect(mqtt.SUBACK)
        everywhere([node], "topics?under=a/a/a/a/a/a", lambda page: rows("subscribers")(page)[::99], [(50,), (None,)])
    finally:
        node.stop()


def test_a_certificate_that_ends_soon_needs_attention(tmp_path):
    cert, key = tmp_path / "short.pem", tmp_path / "short.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "6", "-subj", "/CN=x", "-addext",
                    "subjectAltName=DNS:x", "-out", cert, "-keyout", key], check=True, capture_output=True)
    node = Broker(tmp_path, config=f'listeners.mqtts = "127.0.0.1:0"\ntls.cert = ["{cert}"]\ntls.key = ["{key}"]\n')
    node.start()
    try:
        becomes(lambda: "The certificate short.pem of node 1 ends in 5 days." in holdfast("status", "--http", node.http), True)
    finally:
        node.stop()


def test_the_examples_of_the_documentation_work_as_written(own, client):
    client(own, "diver", clean=False).subscribe("kelp/#", 1).subscribe("$share/crew/kelp/#", 1).close()
    client(own, "buoy").publish("kelp/forest", b'{"depth":7}')
    pages = ["docs/guides/history.md", "docs/guides/trace.md", "docs/guides/replay.md"]
    blocks = re.findall(r"```(sh|python)\n(.*?)```", "".join((ROOT / page).read_text() for page in pages), re.DOTALL)
    assert len(blocks) > 6
    # Only the ports differ from those in the text.
    prelude = f"""holdfast() {{ {binary()} "$@" --http {own.http}; }}; curl() {{ command curl -fsS --noproxy '*' "$@"; }}
        mosquitto_sub() {{ command mosquitto_sub -p {own.port} -C 1 "$@"; }}\n"""
    for language, text in blocks:
        text = text.replace("127.0.0.1:8083", own.http).replace('connect("127.0.0.1")', f'connect("127.0.0.1", {own.port})')
        if language == "sh" and "/live" not in text:
            printed = subprocess.run(["sh", "-ec", prelude + text], check=True, capture_output=True, text=True).stdout
            assert "kelp/forest" in printed if "-1h" in text and "reset" not in text else printed, text
            continue
        command = [sys.executable, "-uc", text] if language == "python" else ["sh", "-c", "no_proxy='*' exec " + text]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                first = process.stdout.readline()
                client(own, "buoy").publish("kelp/new")
                assert "kelp/forest" in first if language == "python" else any("kelp/new" in line for line in process.stdout)
            finally:
                process.kill()


def test_a_token_with_topic_roles_reads_and_publishes_what_a_client_may(nodes, client):
    def send(node, token, method, path, body=None):
        return call(node, method, path, body, {"Authorization": f"Bearer {token}"})[0]

    def set_role(*denied):
        rules = [{"allow": "both", "topic": "${user}/#"}, *({"deny": "both", "topic": topic} for topic in denied)]
        assert send(nodes[0], admin, "PUT", "access/roles/own", {"rules": rules}) == 204

    api = "--http", nodes[0].http, "--data-dir", nodes[0].directory / "data"
    holdfast("admin", "add", "eve", *api)
    admin = holdfast("token", "new", "all", "--role", "admin", *api).strip()
    assert send(nodes[0], admin, "POST", "tokens", {"name": "kelp", "role": "viewer", "topic_roles": ["own"]}) == 400
    set_role("kelp/private")
    token = holdfast("token", "new", "kelp", "--role", "admin", "--topic-role", "own", *api).strip()
    assert "admin, topics of own" in holdfast("token", "list", *api)
    assert [send(nodes[2], token, "POST", "publish", {"topic": one}) for one in ["kelp/a", "kelp/private", "other"]] == [204, 403, 403]
    becomes(lambda: rows("name")(ask(nodes[1], "topics?under=kelp", admin)), [("a",)])
    publisher = client(nodes[1], "buoy").publish("kelp/private", b"x").publish("other", b"x")
    nodes[2].kill()
    for node in nodes[:2]:
        becomes(lambda: ask(node, "health", admin)["sentence"], "Node 3 is down. The others serve everything.")
        becomes(lambda: len(ask(node, "messages", admin)["items"]), 3)
        assert rows("topic")(ask(node, "messages?filter=kelp/%23", token)) == [("kelp/a",)]
        assert [send(node, token, "GET", path + "?filter=other") for path in ["messages", "messages/live"]] == [403, 403]
        for topic, *place in rows("topic", "partition", "offset")(ask(node, "messages", admin)):
            for path in ["messages/{}/{}", "messages/{}/{}/payload", "messages?filter=kelp/a&partition={}&offset={}"]:
                assert send(node, token, "GET", path.format(*place)) == (200 if topic == "kelp/a" else 404)
    others = [(method.upper(), re.sub("{.*?}", "1", path)) for path, methods in API["paths"].items()
              for method, operation in methods.items() if method != "parameters" and operation.get("security")
              and not re.search("/(publish|request|messages|live|{offset}|payload)$", path)]
    assert len(others) > 50 and [one for one in others if send(nodes[0], token, *one) != 403] == []

    request = urllib.request.Request(f"http://{nodes[1].http}/api/v1/messages/live?filter=kelp/%23", None, {"Authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request, timeout=60) as live:
        topics = (json.loads(line[6:])["topic"] for line in live if line.startswith(b"data: "))
        publisher.publish("kelp/private").publish("kelp/a")
        assert next(topics) == "kelp/a"
        set_role("kelp/a")
        publisher.publish("kelp/a")
        assert list(topics) == []
    assert set(rows("topic")(ask(nodes[1], "messages?filter=kelp/%23", token))) == {("kelp/private",)}
