"""Configurations of mosquitto of the kinds that well-known projects describe: the imported node answers as mosquitto does."""

import base64
import hashlib
import re
import ssl

import paho.mqtt.publish
import pytest
import raw as mqtt
from access_api import enter, store
from broker import holdfast
from documented_commands import ROOT
from import_site import Site, login, retained, rights, run, succeeds
from integration_api import running

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
TLS = "cafile ~/ca.pem; certfile ~/server.pem; keyfile ~/server.key"


@pytest.fixture
def site(tmp_path):
    holdfast("cert", "server", "--out", tmp_path)
    return Site(tmp_path)


def over_tls(site, name, user=None, certificate=None, **options):
    """A connected client; None if it is refused."""
    context, client = ssl.create_default_context(cafile=site.folder / "ca.pem"), mqtt.Raw(site.at(name), 5)
    if certificate:
        context.load_cert_chain(site.folder / f"{certificate}.pem", site.folder / f"{certificate}.key")
    try:
        client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
        answer = client.send(mqtt.connect("tls", 5, login=login(user), **options)).receive()
    except OSError:
        return None
    return client if answer and answer[2][1] == 0 else None


def over_websocket(site, name, topic, **options):
    paho.mqtt.publish.single(topic, b"web", 1, hostname="127.0.0.1", port=site.ports[name], transport="websockets", **options)


def test_chirpstack_names_gateways_by_their_certificates(site):
    holdfast("cert", "client", "--out", site.folder, "--name", "0016c001")
    site.write("acl", "pattern readwrite +/gateway/%u/#; pattern readwrite application/%u/#")
    site.configure("include_dir ~/conf.d")
    site.write("conf.d/README", "no configuration")
    site.write("conf.d/listeners.conf", f"""per_listener_settings true; listener <local>; allow_anonymous true
        listener <tls>; {TLS}; allow_anonymous false; require_certificate true; use_identity_as_username true; acl_file ~/acl""")

    def script():
        server = enter(site.at("local"), "server", login("any")).subscribe("+/gateway/+/state", 1)
        gateway = over_tls(site, "tls", "other", "0016c001", will=mqtt.Will("eu868/gateway/0016c001/state", b"off", 1))
        allowed = [store(gateway, f"eu868/gateway/{name}/up") < 0x80 for name in ("0016c001", "other")]
        gateway.close()
        return allowed, server.message().payload, over_tls(site, "tls", "0016c001")

    assert site.compare(script) == ([True, False], b"off", None)


def test_owntracks_has_one_set_of_users_for_all_listeners(site):
    site.users("users", "ann", "recorder")
    site.write("acl", "user recorder; topic readwrite owntracks/#; pattern readwrite owntracks/%u/#; pattern read owntracks/+/+")
    site.configure(f"""max_inflight_messages 20; max_queued_messages 9000; connection_messages true; acl_file ~/acl
        password_file ~/users; listener <local>; listener <tls>; {TLS}""")

    def script():
        topics = ["owntracks/ann/phone", "owntracks/bob/phone"]
        return [rights(site.at("local"), user, topics) for user in ("ann", "eve", None)], bool(over_tls(site, "tls", "recorder"))

    assert site.compare(script) == ([["owntracks/ann/phone"], 0x87, 0x87], True)


def test_iotstack_has_its_files_in_the_volumes_of_a_container(site):
    site.users("pwfile/pwfile", "ann")
    site.write("data/.keep", "")
    text = """listener <a>; persistence true; persistence_location ~/data; log_timestamp_format %Y-%m-%dT%H:%M:%S
        password_file ~/pwfile/pwfile; allow_anonymous true"""
    site.configure(text)
    with site.mosquitto():
        enter(site.at("a"), "").publish("end", b"x", retain=True).publish("home/lamp", b"on", retain=True)
        expected = [rights(site.at("a"), user, ["a"]) for user in ("ann", "eve", None)]
    site.configure(text.replace("~", "/mosquitto"))
    code, output = run(*site.command())
    assert code == 1 and "line 7: error: password_file" in output and "--root" in output, output
    succeeds(*site.command("--root", f"/mosquitto={site.folder}", "--dry-run"))
    assert not (site.folder / "node").exists()
    succeeds(*site.command("--root", f"/mosquitto={site.folder}"))
    with site.node() as node:
        assert [rights(node, user, ["a"]) for user in ("ann", "eve", None)] == expected == [["a"], 0x87, ["a"]]
        assert retained(enter(node, ""), "home/#") == {"home/lamp": (b"on", [])}


def test_openwb_bridges_an_inner_broker_to_a_public_one(site):
    site.write("acl", "topic write openWB/set/#; topic read openWB/#")
    site.users("users", "bridge")
    site.configure(f"""per_listener_settings true; persistent_client_expiration 4h
        listener <web>; protocol websockets; socket_domain ipv4; allow_anonymous true; acl_file ~/acl
        listener <public>; allow_anonymous true; acl_file ~/acl; listener <bridge>; {TLS}; password_file ~/users""")
    inner = Site(site.folder / "inner")
    inner.configure(f"""listener <a>; allow_anonymous true; connection bridge-01; address 127.0.0.1:{site.ports["bridge"]}
        bridge_cafile ~/../ca.pem; remote_username bridge; remote_password kelp
        topic openWB/set/# both 2; topic + out 1 meter/ openWB/counter/""")

    def script():
        page, core = enter(site.at("public"), "").subscribe("openWB/counter/#", 1), enter(inner.at("a"), "")
        core.publish("meter/power", b"7", retain=True).subscribe("openWB/set/#", 1)
        shown = page.message().topic
        over_websocket(site, "web", "openWB/set/mode", retain=True)
        return shown, core.message().payload, rights(site.at("public"), None, ["openWB/counter/power"])

    for one in (site, inner):
        succeeds(*one.command())
    for brokers in [(site.mosquitto, inner.mosquitto), (site.node, inner.node), (site.mosquitto, inner.node)]:
        with brokers[0](), brokers[1]():
            assert script() == ("openWB/counter/power", b"web", [])


def test_home_assistant_needs_consent_for_its_plugin_and_keeps_the_users_of_its_files(site):
    digest = base64.b64encode(hashlib.pbkdf2_hmac("sha512", b"kelp", b"salt", 100_000)).decode()
    site.write("pw", f"homeassistant:PBKDF2$sha512$100000$c2FsdA==${digest}; addons:PBKDF2$sha512$100000$salt${digest}")
    site.write("acl", "user homeassistant; topic readwrite #; user addons")
    site.configure(f"""protocol mqtt; auth_plugin /usr/share/mosquitto/go-auth.so; auth_opt_backends files,http
        auth_opt_files_password_path ~/pw; auth_opt_files_acl_path ~/acl; auth_opt_http_host 127.0.0.1
        listener <a>; protocol mqtt; listener <web>; protocol websockets; {TLS}; require_certificate false""")
    code, text = run(*site.command())
    assert code == 1 and "line 4: not supported: auth_plugin" in text and not (site.folder / "node").exists()
    succeeds(*site.command("--allow-unsupported"))
    with site.node() as node:
        assert [rights(node, user, ["a"]) for user in ("homeassistant", "addons", None)] == [["a"], [], 0x87]
        witness, auth = enter(node, "", login("homeassistant")).subscribe("a"), {"username": "homeassistant", "password": "kelp"}
        over_websocket(site, "web", "a", auth=auth, tls={"ca_certs": site.folder / "ca.pem"})
        assert witness.message().payload == b"web"


def test_a_session_below_a_mount_point_resumes_there(site):
    site.users("users", "ann")
    site.configure("""password_file ~/users; persistence true; persistence_location ~/; max_packet_size 2000
        listener <all>; listener <part>; mount_point site/""")
    with site.mosquitto():
        enter(site.at("part"), "pump", login("ann"), True).subscribe("#", 1).send(b"\xe0\0").end()
        enter(site.at("all"), "", login("ann")).publish("other").publish("site/a", b"below")

    def script():
        pump = mqtt.Raw(site.at("part"), 5).send(mqtt.connect("pump", 5, False, props=mqtt.HOUR, login=login("ann")))
        return dict(mqtt.take_properties(pump.expect(mqtt.CONNACK)[2:])[0])[0x27], pump.message().payload

    assert site.compare(script) == (2000, b"below")


@pytest.mark.parametrize("line", ["psk_hint h", "clientid_prefixes a", "bind_interface lo", "use_username_as_clientid true",
                                  "pasword_file users", "mount_point site-", "plugin other.so"])
def test_a_restriction_that_cannot_be_taken_needs_consent(site, line):
    site.configure(f"listener <a>; listener <b>; {line}")
    code, text = run(*site.command())
    assert code == 1 and f"line 5: not supported: {line.split()[0]}" in text and not (site.folder / "node").exists()
    text = succeeds(*site.command("--allow-unsupported"))
    assert all(f"mosquitto.conf, line {number}: " in text for number in range(1, 6))


def test_check_config_names_the_import(site):
    code, text = run("check-config", "--config", site.configure("listener <a>"))
    assert code == 2 and "holdfast import mosquitto" in text


def test_the_bridge_of_the_manual_moves_retained_messages_and_traffic(site):
    bridge = re.search(r"```toml\n(.*?)```", (ROOT / "docs/guides/migration.md").read_text(), re.DOTALL)[1]
    site.users("users", "holdfast")
    site.configure("listener <old>; password_file ~/users; allow_anonymous true")
    files = site.write("integrations/old.toml", bridge.replace("1884", str(site.ports["old"]))).parent
    secrets = site.write("secrets/old", "kelp").parent
    with site.mosquitto():
        old = enter(site.at("old"), "").publish("lamp", b"on", retain=True).subscribe("to/old", 1)
        with running(site.folder, f'integrations.dir = "{files}"\naccess.secrets_dir = "{secrets}"') as node:
            assert enter(node, "").subscribe("lamp").message().payload == b"on"
            assert enter(node, "").subscribe("lamp").message().retain
            new = enter(node, "").subscribe("to/new", 1)
            for payload in (b"1", b"2"):
                old.publish("to/new", payload)
                assert new.message().payload == payload
                new.publish("to/old", payload)
                assert old.message().payload == payload


@pytest.mark.parametrize(("directive", "first"), [("", b"order"), ("queue_qos0_messages true", b"command")])
def test_a_subscription_at_qos_0_misses_what_it_misses_in_mosquitto(site, directive, first):
    site.configure(f"listener <a>; allow_anonymous true; {directive}")

    def script():
        enter(site.at("a"), "device", durable=True).subscribe("commands", 0).subscribe("orders", 1).send(b"\xe0\0").end()
        enter(site.at("a"), "").publish("commands", b"command").publish("orders", b"order")
        return enter(site.at("a"), "device", durable=True).message().payload

    assert site.compare(script) == first
