"""The Common Name in a PROXY header is the user, if the listener asks for it and a trusted proxy has verified it."""

import contextlib
import socket
import ssl
import subprocess
import types

import pytest
import raw as mqtt
from access_api import listener, refusal, store
from broker import call, holdfast
from integration_api import running
from provider_examples import shell
from tools import program

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
TRUSTING = 'proxy_from = "127.0.0.1"\nuser_from_certificate = true\n'
MAKE = """
make() {
    name=$1; shift
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.crt "$@"
    cat $name.crt $name.key > $name.pem
}
make ca -subj /CN=ca; make forged -subj /CN=pump
make server -subj /CN=localhost -CA ca.crt -CAkey ca.key; make pump -subj /CN=pump -CA ca.crt -CAkey ca.key
"""


def section(name, more):
    return f'[listener.{name}]\nkind = "mqtt"\naddress = "127.0.0.1:0"\n{more}\n'


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Listener 1 takes the name, 2 does not ask for it, and 3 trusts another proxy."""
    folder = tmp_path_factory.mktemp("proxy")
    (folder / "acl").write_text("pattern readwrite plant/%u\n")
    config = (f'allow_anonymous = true\naccess.acl_file = "{folder}/acl"\n' + section("a", TRUSTING)
              + section("b", 'proxy_from = "127.0.0.1"') + section("c", TRUSTING.replace("0.1", "0.2")))
    with running(folder, config) as started:
        yield started


def field(kind, value):
    return bytes([kind]) + mqtt.string(value)


def tls(*names, flags=7, error=0):
    inner = field(0x21, "TLSv1.3") + b"".join(field(0x22, name) for name in names)
    return field(0x20, bytes([flags, 0, 0, 0, error]) + inner)


def header(fields, command=0x21, ipv6=False):
    address = bytes(15) + b"\1" if ipv6 else b"\x7f\0\0\1"
    start = b"\r\n\r\n\0\r\nQUIT\n" + bytes([command, 0x21 if ipv6 else 0x11])
    return start + mqtt.string(address * 2 + b"\1\1\1\1" + fields)


def send_connect(node, number, first, login=None):
    return mqtt.Raw(listener(node, "mqtt", number), 5).send(first + mqtt.connect("", 5, login=login))


def test_a_verified_name_is_the_user_whatever_the_connect_claims(node):
    for first in [header(tls("pump")), header(field(4, "pad") + tls("pump", flags=5), ipv6=True)]:
        client = send_connect(node, 1, first, ("valve", "x"))
        assert client.expect(mqtt.CONNACK)[1] == 0
        assert [store(client, "plant/pump"), store(client, "plant/valve")] == [0, 0x87]


def test_any_doubt_refuses_the_client(node):
    doubtful = [b"", tls(), tls(""), tls("pump", error=1), tls("pump", flags=1), tls("pump", flags=6), tls("pump\0a"),
                tls(b"\xff"), tls("pump", "valve"), tls("pump") * 2, tls("pump")[:-1], tls("pump") + b"\4",
                field(0x22, "pump"), field(0x20, b"\7")]
    headers = [*map(header, doubtful), header(tls("pump"), 0x20), b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n"]
    clients = [send_connect(node, 1, first, login) for first in headers for login in (None, ("pump", "x"))]
    assert [client.end() for client in clients] == [0x87] * len(clients)
    refusal(node, "PROXY v2")


def test_other_listeners_and_other_senders_give_no_user(node):
    client = send_connect(node, 2, header(tls("pump")))
    assert client.expect(mqtt.CONNACK)[1] == 0 and store(client, "plant/pump") == 0x87
    assert send_connect(node, 3, header(tls("pump"))).receive() is None


@pytest.mark.parametrize("proxies", ["[]", '"0.0.0.0/0"', '["127.0.0.1", "::/0"]'])
def test_a_listener_must_name_the_proxies_that_it_trusts(tmp_path, proxies):
    (tmp_path / "bad.toml").write_text(section("a", f"user_from_certificate = true\nproxy_from = {proxies}"))
    with pytest.raises(subprocess.CalledProcessError) as failed:
        holdfast("check-config", "--config", tmp_path / "bad.toml")
    assert "proxy_from" in failed.value.stderr


@contextlib.contextmanager
def haproxy(folder, backend):
    """A load balancer that also passes on the clients whose certificate is missing or wrong."""
    with socket.create_server(("127.0.0.1", 0)) as front:
        (folder / "haproxy.cfg").write_text(f"""global
            maxconn 20
        listen mqtt
            mode tcp
            bind fd@0 ssl crt server.pem ca-file ca.crt verify optional crt-ignore-err all ca-ignore-err all
            server holdfast 127.0.0.1:{backend.port} send-proxy-v2-ssl-cn\n""")
        command = [program("haproxy"), "-db", "-f", "haproxy.cfg"]
        # HAProxy refuses a descriptor whose number is above its limit of sockets, and earlier tests may have left many open.
        with subprocess.Popen(command, cwd=folder, stdin=front) as process:
            try:
                yield types.SimpleNamespace(host="127.0.0.1", port=front.getsockname()[1])
            finally:
                process.kill()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_haproxy_names_the_user_also_in_a_resumed_tls_session(node, tmp_path, name, version):
    shell(MAKE, tmp_path)
    with haproxy(tmp_path, listener(node, "mqtt", 1)) as front:
        for certificate, reason in [(None, 0x87), ("forged", 0x87), ("pump", 0)]:
            context, session = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), None
            context.load_verify_locations(tmp_path / "ca.crt")
            context.maximum_version = version
            if certificate:
                context.load_cert_chain(tmp_path / f"{certificate}.pem")
            for _ in range(2):
                client = mqtt.Raw(front, 5)
                client.socket = context.wrap_socket(client.socket, server_hostname="localhost", session=session)
                assert client.send(mqtt.connect(name, 5)).expect(mqtt.CONNACK)[1] == reason, (certificate, session)
                session = client.socket.session
        assert client.socket.session_reused
        assert [store(client, "plant/pump"), store(client, "plant/valve")] == [0, 0x87]
        assert "pump" in str(call(node, "GET", f"clients/{name}")[1])
