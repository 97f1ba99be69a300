"""An import takes a directive as mosquitto means it, or asks for consent."""

import json
import socket
import ssl
import tomllib

import pytest
from access_api import attempt, enter, store
from broker import holdfast
from import_configuration import TLS, over_tls
from import_site import Site, rights, run, succeeds
from raw import Will

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
BRIDGE = "connection b; address 127.0.0.1:1; topic a/# out 1"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def needs_consent(site, text):
    code, output = run(*site.command("--dry-run"))
    assert code == 1 and f"not supported: {text}" in output.split("nothing was imported")[1], output
    succeeds(*site.command("--dry-run", "--allow-unsupported"))


def imported(site, name="holdfast.toml"):
    succeeds(*site.command())
    return tomllib.loads((site.folder / "node" / name).read_text())


@pytest.mark.parametrize("line", [
    "topic $SYS/# in", "topic $SYS/# out 1", "topic a/b out 0", "notification_topic $SYS/a", "start_type lazy", "start_type once",
    "bridge_insecure true", "bridge_tls_version tlsv1.1", "bridge_bind_address 127.0.0.1", "bridge_psk 00",
    "max_queued_bytes 1000", "upgrade_outgoing_qos true", "max_qos 1", "max_packet_size 100", "allow_duplicate_messages true",
    "max_queued_messages 10", "allow_zero_length_clientid false", "connection empty; address 127.0.0.1:1"])
def test_what_changes_the_messages_needs_consent(site, line):
    site.configure(f"listener <a>; {BRIDGE}; bridge_tls_use_os_certs true; {line}")
    needs_consent(site, line.split()[0])


def test_further_servers_and_the_options_of_tls_are_taken(site):
    site.configure("""listener <a>; connection b; addresses 127.0.0.1:1 127.0.0.2:2; round_robin true; topic a
        restart_timeout 2 9; bridge_capath /etc/ssl/certs; bridge_alpn kelp; bridge_tls_version tlsv1.3
        max_inflight_messages 1""")
    expected = {"fallback_servers": ["mqtts://127.0.0.2:2"], "round_robin": True, "alpn": "kelp", "tls_version_min": "1.3",
                "retry": {"delay": "2s", "delay_max": "9s"}, "inflight_max": 1}
    assert expected.items() <= imported(site, "integrations/b.toml").items()
    assert imported(site)["integrations"]["targets_allowed"] == ["127.0.0.1", "127.0.0.2"]


@pytest.mark.parametrize("text", [
    "listener <a>; plugin {passwords}; global_plugin {acl}",
    "per_listener_settings true; listener <a>; plugin {passwords}; plugin {acl}",
    "plugin_load p {passwords}; plugin_load r {acl}; listener <a>; plugin_use p; plugin_use r"])
def test_the_file_plugins_of_mosquitto_2_1_are_read_like_the_directives(site, text):
    site.users("users", "ann")
    site.write("acl", "user ann; topic a")
    site.configure(text.format(passwords="/lib/mosquitto_password_file.so; plugin_opt_password_file ~/users",
                               acl="/lib/mosquitto_acl_file.so; plugin_opt_acl_file ~/acl"))
    succeeds(*site.command())
    with site.node() as node:
        assert [rights(node, user, ["a", "b"]) for user in ("ann", "eve", None)] == [["a"], 0x87, 0x87]


def test_a_file_plugin_needs_its_file_and_a_second_file_needs_consent(site):
    site.write("acl", "topic a")
    site.configure("listener <a>; plugin mosquitto_acl_file.so")
    code, text = run(*site.command("--allow-unsupported"))
    assert code == 1 and "plugin_opt_acl_file is missing" in text
    site.configure("listener <a>; acl_file ~/acl; plugin mosquitto_acl_file.so; plugin_opt_acl_file ~/other")
    needs_consent(site, "plugin_opt_acl_file")


def test_a_repeated_rule_is_taken_and_of_two_opposite_ones_the_stricter(site):
    def configure(*rules):
        acls = [{"acltype": "publishClientSend", "topic": topic, "allow": allows} for topic, allows in rules]
        document = {"defaultACLAccess": {"unsubscribe": True}, "roles": [{"rolename": "r", "acls": acls}],
                    "groups": [{"groupname": "g", "roles": [{"rolename": "r"}]}], "anonymousGroup": "g"}
        site.write("rules.json", json.dumps(document))

    site.configure("""listener <a>; allow_anonymous true
        plugin mosquitto_dynamic_security.so; plugin_opt_config_file ~/rules.json""")
    configure(("a", True), ("a", True), ("b", False))
    succeeds(*site.command("--dry-run"))
    configure(("a", True), ("a", True), ("b", True), ("b", False))
    needs_consent(site, "the role has two different rules")
    succeeds(*site.command("--allow-unsupported"))
    with site.node() as node:
        assert rights(node, None, ["a", "b"]) == ["a"]


@pytest.mark.parametrize("text", ["listener 18883 lo; protocol websockets", "listener 18883; bind_interface lo"])
def test_the_loopback_interface_stands_for_its_address(site, text):
    site.configure(text)
    assert {one["address"] for one in imported(site)["listener"].values()} - {"[::1]:18883"} == {"127.0.0.1:18883"}


def test_links_are_followed_below_the_root(site):
    root, outside = site.folder / "root", site.write("acl", "topic outside")
    site.write(f"root{outside}", "topic inside")
    site.write("root/store/main", "include_dir /etc/conf.d")
    site.write("root/store/part", "listener <a>; acl_file /etc/acl")
    links = {"etc/mosquitto.conf": "/store/main", "etc/conf.d": "../../../parts", "parts/a.conf": "/store/part",
             "etc/acl": outside}
    for name, target in links.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).symlink_to(target)
    command = "import", "mosquitto", root / "etc/mosquitto.conf", "--root", root, "--out", site.folder / "node"
    succeeds(*command)
    assert (site.folder / "node/access/acl").read_text() == "topic inside\n"
    site.configure("listener <a>; acl_file /etc/acl")
    assert "leave every --root" in run(*site.command("--root", f"/etc={root}/etc"))[1]
    (root / "etc/acl").unlink()
    (root / "etc/acl").symlink_to("/etc/acl")
    assert "links loop" in run(*command)[1]


def test_a_listener_for_tls_1_3_refuses_1_2(site):
    holdfast("cert", "server", "--out", site.folder)
    site.configure("listener <a>; listener <tls>; certfile ~/server.pem; keyfile ~/server.key; tls_version tlsv1.3")

    def negotiated(version):
        context = ssl.create_default_context(cafile=site.folder / "ca.pem")
        context.maximum_version = version
        plain = socket.create_connection(("127.0.0.1", site.ports["tls"]))
        try:
            with context.wrap_socket(plain, server_hostname="localhost") as secured:
                return secured.version()
        except OSError:
            return None

    assert site.compare(lambda: [negotiated(ssl.TLSVersion.TLSv1_2), negotiated(ssl.TLSVersion.TLSv1_3)]) == [None, "TLSv1.3"]


@pytest.mark.parametrize("directive", ["use_identity_as_username", "use_subject_as_username"])
def test_a_name_from_a_certificate_that_is_not_required_needs_consent_only_with_tls(site, directive):
    holdfast("cert", "server", "--out", site.folder)
    holdfast("cert", "client", "--out", site.folder, "--name", "ann")
    site.configure(f"allow_anonymous true; listener <a>; {directive} true; listener <tls>; {TLS}; {directive} true")
    with site.mosquitto():
        assert [over_tls(site, "tls"), over_tls(site, "tls", certificate="ann")] == [None, None]
        assert rights(site.at("a"), None, ["a"]) == ["a"]
    needs_consent(site, f"{directive}: without `require_certificate true` mosquitto admits nobody")
    site.configure(f"allow_anonymous true; listener <a>; use_identity_as_username true; listener <tls>; {TLS}; {directive} false")
    succeeds(*site.command("--dry-run"))
    site.configure(f"allow_anonymous true; listener <a>; require_certificate true; {directive} true")
    assert "TLS needs both" in run(*site.command("--dry-run", "--allow-unsupported"))[1]


def test_the_report_says_that_a_bridge_of_5_0_does_not_fall_back(site):
    for version, is_noted in {"mqttv50": True, "mqttv311": False}.items():
        site.configure(f"listener <a>; {BRIDGE}; bridge_protocol_version {version}")
        assert ("does not fall back to MQTT 3.1.1" in succeeds(*site.command("--dry-run"))) == is_noted


def test_a_payload_above_the_limit_is_dropped_and_its_client_stays(site):
    site.configure("listener <a>; allow_anonymous true; message_size_limit 10")

    def script():
        reader, writer = enter(site.at("a"), "").subscribe("a"), enter(site.at("a"), "")
        stored = [store(writer, "a", b"x" * size) < 0x80 for size in (11, 10)]
        return stored, len(reader.message().payload), attempt(site.at("a"), "", will=Will("a", b"x" * 11))[1]

    assert site.compare(script) == ([False, True], 10, 0x95)


def test_only_the_messages_of_clients_in_the_queue_of_a_bridge_need_consent(site):
    site.configure(f"""listener <a>; allow_anonymous true; persistence true; persistence_location ~/; queue_qos0_messages true
        sys_interval 1; connection b; address 127.0.0.1:{site.ports["closed"]}; topic $SYS/#; topic a""")
    with site.mosquitto():
        client = enter(site.at("a"), "").publish("a").subscribe("$SYS/broker/uptime")
        assert client.message().payload != client.message().payload
    needs_consent(site, "1 messages that wait for this bridge")
