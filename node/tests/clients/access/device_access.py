"""WebSocket requests as devices in the field have them, and files as people save them."""

import json
import subprocess

import paho.mqtt.client as paho
import pytest
from access_api import enter, listener, put, refusal, store, subscribed
from broker import binary, call, holdfast, until
from device_defaults import mqtt_js
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
ANN, BROWSER = ("ann", "kelp"), "Mozilla/5.0 (X11; Linux x86_64)"


def write_users(path, *names):
    for name in names:
        subprocess.run([binary(), "passwd", path, name, "--password-stdin"], input=b"kelp", check=True)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("devices")
    write_users(folder / "users", "ann")
    config = f"""allow_anonymous = true
access.password_file = "{folder}/users"
listeners.ws = "127.0.0.1:0"
listener.strict = {{kind = "ws", address = "127.0.0.1:0", path = "/mqtt", origins = ["capacitor://localhost", "file://"]}}
listener.wide = {{kind = "ws", address = "127.0.0.1:0", header_bytes_max = "16KiB"}}
"""
    with running(folder, config) as broker:
        yield broker


def over_websocket(place, path="/mqtt", login=None, **headers):
    """The reason code that Paho gets; None if the upgrade is refused."""
    client, codes = paho.Client(paho.CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5, transport="websockets"), []
    client.ws_set_options(path, {name.replace("_", "-"): value for name, value in headers.items()})
    client.on_connect = lambda _client, _data, _flags, reason, _properties: codes.append(reason.value)
    if login:
        client.username_pw_set(*login)
    try:
        client.connect(place.host, place.port)
    except paho.WebsocketConnectionError:
        return None
    return until(lambda: (client.loop(0.1), codes)[1])[0]


@pytest.mark.parametrize("path", ["", "/ws", "/mqtt/?a=b"])
def test_mqtt_js_connects_at_any_path(node, path):
    mqtt_js("process.exitCode = 1; mqtt.connect(process.argv[1], {reconnectPeriod: 0}).on('connect', () => process.exit(0))",
            f"ws://127.0.0.1:{node.addresses['ws'][0]}{path}")


@pytest.mark.parametrize("origin", ["http://broker:8084", "file://", "capacitor://localhost", "null"])
def test_a_program_connects_with_any_origin_and_a_browser_only_with_a_password(node, origin):
    place, headers = listener(node, "ws"), {"Host": "broker:8084", "Origin": origin}
    assert over_websocket(place, **headers) == over_websocket(place, User_Agent="arduino-WebSocket-Client", **headers) == 0
    assert [over_websocket(place, login=login, User_Agent=BROWSER, **headers) for login in (None, ANN)] == [0x87, 0]
    refusal(node, "or an entry in listener.*.origins")


def test_a_password_that_nobody_verifies_admits_no_foreign_page(tmp_path):
    with running(tmp_path, 'listeners.ws = "127.0.0.1:0"\n') as node:
        for _ in range(2):
            assert over_websocket(listener(node, "ws"), login=ANN, User_Agent=BROWSER, Origin="https://evil.example") == 0x87
            assert over_websocket(listener(node, "ws"), User_Agent=BROWSER) == 0
            put(node, "roles/any", {})


def test_a_listener_can_allow_large_cookies_and_the_refusal_names_its_setting(node):
    def code(number, size):
        return over_websocket(listener(node, "ws", number), login=ANN, Cookie="x" * size)

    assert [code(0, 12_000), code(2, 12_000), code(2, 17_000)] == [None, 0, None]
    refusal(node, "listener.*.header_bytes_max")


def test_a_listener_with_path_and_origins_serves_only_those(node):
    place = listener(node, "ws", 1)
    origins = ["capacitor://localhost", "file://", "https://evil.example"]
    assert [over_websocket(place, login=ANN, Origin=origin) for origin in origins] == [0, 0, None]
    assert over_websocket(place, "/ws") is None
    refusal(node, "add it to listener.*.origins")
    refusal(node, "listener.*.path")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_give_what_clean_ones_give(tmp_path, encoding):
    def saved(name, text):
        (tmp_path / name).write_bytes(text.rstrip().replace("\n", "\r\n").encode(encoding))
        return tmp_path / name

    write_users(tmp_path / "users", "ann")
    entry = (tmp_path / "users").read_text()
    users, acl = saved("users", entry), saved("acl", "user ann\ntopic a")
    config = f'access.password_file = "{users}"\naccess.acl_file = "{acl}"\n'
    holdfast("check-config", "--config", saved("saved.toml", config))
    with running(tmp_path, config) as node:
        api, role = ["--http", node.http], saved("role.json", '{"rules":\n[{"allow": "both", "topic": "a"}]}')
        put(node, "roles/a", {})
        holdfast("role", "set", "a", "--file", role, *api)
        assert node.get("/api/v1/access/roles/b", "PUT", role.read_bytes(), {"Content-Type": "application/json"})[0] < 300
        line = json.dumps({"user": "bob", "password_hash": entry.strip()[4:], "roles": ["a"]})
        assert node.get("/api/v1/access/import", "POST", saved("lines", line).read_bytes())[2]["written"] == 1
        table = "Username,Password,Sub auth rule patterns,Pub auth rule patterns\ncat,kelp,a,a"
        holdfast("access", "import", "--tbmq-csv", saved("tbmq.csv", table), *api)
        for user in ("ann", "bob", "cat"):
            client = enter(node, user, (user, "kelp"))
            assert (store(client, "a"), store(client, "b")) == (0, 0x87)
        settings = {"kind": "http", "topics": ["$aws/#"], "url": "http://127.0.0.1:9/"}
        holdfast("integration", "set", "sink", saved("sink.json", json.dumps(settings, indent=1)), *api)
        assert call(node, "GET", "integrations/sink")[0] == 200
    holdfast("passwd", users, "ann", "--remove")
    assert users.read_bytes() == b""


def test_an_acl_file_in_latin_1_is_refused_with_its_line(tmp_path):
    (tmp_path / "acl").write_bytes(b"user ann\n# K\xfcche\n")
    (tmp_path / "a.toml").write_text(f'access.acl_file = "{tmp_path}/acl"')
    with pytest.raises(subprocess.CalledProcessError) as failure:
        holdfast("check-config", "--config", tmp_path / "a.toml")
    assert "acl: line 2 is not UTF-8" in failure.value.stderr


def test_patterns_of_tbmq_grant_a_shared_subscription_where_they_grant_its_topics(own):
    put(own, "roles/a", {})
    table = own.directory / "tbmq.csv"
    table.write_text("Username,Password,Sub auth rule patterns\napp,kelp,.*\nsome,kelp,x/.*;y/[^/]+;\\$aws/.*\n")
    holdfast("access", "import", "--tbmq-csv", table, "--http", own.http)
    app, some = (enter(own, user, (user, "kelp")) for user in ("app", "some"))
    assert subscribed(app, "$share/g/x/#")
    assert (subscribed(app, "$aws/#"), subscribed(some, "$aws/#")) == (False, True)
    assert [subscribed(some, f"$share/g/{topic}") for topic in ("x/#", "y/+", "y/#", "#")] == [True, True, False, False]
    # More messages that it may not read than a member has room for.
    some.subscribe("$share/g/x/#", 1)
    for topic in ["x"] * 70 + ["x/a"]:
        app.publish(topic)
    assert some.message().topic == "x/a"
