"""Certificates, keys and revocation lists as OpenSSL makes them, and clients that need small TLS records."""

import contextlib
import re
import signal
import ssl
import subprocess

import pytest
import raw as mqtt
from access_api import enter, listener, put, refusal, store
from broker import holdfast, until
from device_defaults import mqtt_js
from integration_api import running
from provider_examples import shell

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]
MAKE = r"""
ec="-newkey ec -pkeyopt ec_paramgen_curve:P-256"
v3() { name=$1; shift; openssl req -x509 $ec -nodes -keyout $name.key -out $name.crt -subj /CN=$name "$@"; }
# From OpenSSL 3.2 on version 1 needs a flag.
flag=$(openssl req -help 2>&1 | grep -o -m1 -- -x509v1 || true)
v1() {
    openssl req -config /dev/null -x509 $flag $3 -nodes -keyout $1.key -out $1.crt -subj /CN=$1 -CA $2.crt -CAkey $2.key
    openssl x509 -in $1.crt -text | grep -q 'Version: 1 '
}
leaf="-addext basicConstraints=CA:FALSE"
v3 ca; v3 impostor -subj /CN=ca; v3 narrow -addext 'nameConstraints=permitted;DNS:kelp.example'
v3 middle -CA ca.crt -CAkey ca.key; v3 modern -CA ca.crt -CAkey ca.key $leaf
v1 localhost ca "-newkey rsa:2048"; v1 weak ca "-newkey rsa:1024"; v1 sha1 ca "$ec -sha1"; v1 pump ca "$ec"
v1 forged impostor "$ec"; v1 constrained narrow "$ec"; v1 deep middle "$ec"; v1 child pump "$ec"
v3 heir -config /dev/null -CA pump.crt -CAkey pump.key $leaf
policy="-addext certificatePolicies=critical,2.23.140.1.2.1"
v3 bound -CA ca.crt -CAkey ca.key $leaf $policy; v3 strict -CA ca.crt -CAkey ca.key $policy
v3 below -CA strict.crt -CAkey strict.key $leaf; cat strict.crt >> below.crt
cat middle.crt >> deep.crt; cat pump.crt >> child.crt; cat pump.crt >> heir.crt
: > index; printf '[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=30\n' > ca.cnf
as() { issuer=$1; shift; openssl ca -config ca.cnf -cert $issuer.crt -keyfile $issuer.key "$@"; }
as ca -gencrl -out empty.crl; as impostor -gencrl -out forged.crl
as ca -revoke pump.crt; as ca -revoke modern.crt; as ca -gencrl -out full.crl
openssl req -new $ec -nodes -keyout expired.key -subj /CN=expired |
    openssl x509 -req -CA ca.crt -CAkey ca.key -days 0 -out expired.crt
openssl pkey -in localhost.key -outform DER -out der.key; openssl x509 -in localhost.crt -outform DER -out der.crt
openssl rsa -in localhost.key -aes256 -passout pass:kelp -out pkcs8.key
openssl rsa -in localhost.key -traditional -des3 -passout pass:kelp -out pkcs1.key
openssl ec -in pump.key -outform DER -out pump.der
cat ca.crt localhost.crt > reversed.crt
chmod 600 *.key
"""


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certs")
    shell(MAKE, folder)
    parts = [(folder / f"{name}.crt").read_text().strip().replace("\n", "\r\n") for name in ("ca", "narrow", "pump")]
    parts[1] = parts[1].replace(" CERTIFICATE", " TRUSTED CERTIFICATE")
    (folder / "both.crt").write_bytes(b"".join(part.encode("utf-8-sig") for part in parts))
    # OpenSSL compares only the public part of a key with its certificate. Byte 20 is in the private part.
    key = bytearray((folder / "pump.der").read_bytes())
    key[20] ^= 1
    (folder / "thief.key").write_text(ssl.DER_cert_to_PEM_cert(key).replace("CERTIFICATE", "EC PRIVATE KEY"))
    (folder / "thief.crt").write_text((folder / "pump.crt").read_text())
    return folder


def settings(certs, more="", cert="localhost", key="localhost"):
    return (f'tls = {{cert = ["{certs}/{cert}.crt"], key = ["{certs}/{key}.key"]}}\n'
            f'[listener.devices]\nkind = "mqtts"\naddress = "127.0.0.1:0"\n{more}\n')


def mutual(certs, more=""):
    return settings(certs, f'client_certificate = "required"\nclient_ca = "{certs}/both.crt"\n{more}')


def handshake(node, certs, name, version=VERSIONS[1]):
    """A connected client with this certificate; None if it is refused."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(certs / "ca.crt")
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.maximum_version = version
    if name:
        context.load_cert_chain(certs / f"{name}.crt", certs / f"{name}.key")
    client = mqtt.Raw(listener(node, "mqtts"), 5)
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
        if answer := client.send(mqtt.connect("", 5)).receive():
            assert answer[2][1] == 0
            return client
    return None


@pytest.mark.parametrize("name", ["bound", "below"])
def test_a_critical_policy_is_refused_in_plain_words(tmp_path, certs, name):
    with running(tmp_path, mutual(certs)) as node:
        assert not handshake(node, certs, name)
        refusal(node, "has a critical certificate policy")


def test_an_intermediate_ca_with_a_critical_policy_can_be_trusted_directly(tmp_path, certs):
    with running(tmp_path, settings(certs, f'client_certificate = "required"\nclient_ca = "{certs}/strict.crt"')) as node:
        assert handshake(node, certs, "below")


@pytest.mark.parametrize("version", VERSIONS)
def test_version_1_counts_only_as_a_valid_leaf_of_a_configured_authority(tmp_path, certs, version):
    with running(tmp_path, mutual(certs)) as node:
        shell(f"mosquitto_pub -h localhost -p {node.addresses['mqtts'][0]} --cafile ca.crt --cert localhost.crt "
              "--key localhost.key -t a -m b -q 1", certs)
        for name in ["localhost", "pump", "modern", "ca", "middle"]:
            assert handshake(node, certs, name, version), name
        for name, reason in [("thief", "its key does not match"), ("forged", "no CA in listener.*.client_ca"),
                             ("deep", ""), ("child", ""), ("heir", ""), ("sha1", ""), ("weak", "RSA below 2048"),
                             ("constrained", "name constraints"), (None, "listener.*.client_certificate")]:
            assert not handshake(node, certs, name, version), name
            refusal(node, reason)
        # It ends within the second in which it was made.
        until(lambda: not handshake(node, certs, "expired", version), seconds=10)
        refusal(node, "has expired")
        put(node, "roles/pump", {"rules": [{"allow": "both", "topic": "${cn}"}]})
        put(node, "certificates/all", {"common_name": "ca", "roles": ["pump"]})
        put(node, "providers/certificates", {"certificate": {}})
        assert [store(handshake(node, certs, "pump", version), topic) for topic in ("pump", "ca")] == [0, 0x87]


def test_a_revocation_list_of_version_1_counts_if_its_authority_has_signed_it(tmp_path, certs):
    def use(name):
        (tmp_path / "new.crl").write_bytes((certs / f"{name}.crl").read_bytes())
        (tmp_path / "new.crl").replace(tmp_path / "clients.crl")

    assert "Version 1 " in shell("openssl crl -in full.crl -text", certs)
    use("empty")
    with running(tmp_path, mutual(certs, f'client_crl = "{tmp_path}/clients.crl"')) as node:
        clients = {name: handshake(node, certs, name) for name in ("pump", "modern")}
        use("full")
        node.process.send_signal(signal.SIGHUP)
        for name, client in clients.items():
            assert client.end() == 0x87
            assert not handshake(node, certs, name)
        refusal(node, "is revoked (listener.*.client_crl)")
        assert handshake(node, certs, "localhost")
        use("forged")
        node.restart()
        assert not any(handshake(node, certs, name) for name in clients)
        refusal(node, "client_crl has no revocation list")


def test_the_certificate_of_a_browser_admits_no_foreign_page(tmp_path, certs):
    script = """const [url, folder, agent, code] = process.argv.slice(1);
      const [ca, cert, key] = ['ca.crt', 'pump.crt', 'pump.key'].map((name) => require('fs').readFileSync(`${folder}/${name}`));
      const headers = {Origin: 'https://evil.example', 'User-Agent': agent};
      process.exitCode = 1;
      mqtt.connect(url, {reconnectPeriod: 0, wsOptions: {ca, cert, key, headers, family: 4}})
        .on('packetreceive', (packet) => process.exit(packet.returnCode == code ? 0 : 1));"""
    with running(tmp_path, mutual(certs).replace("mqtts", "wss")) as node:
        put(node, "certificates/all", {"common_name": "ca"})
        put(node, "providers/certificates", {"certificate": {}})
        for agent, code in [("pump/1.0", "0"), ("Mozilla/5.0", "5")]:
            mqtt_js(script, f"wss://localhost:{node.addresses['wss'][0]}", certs, agent, code)
        refusal(node, "listener.*.origins")


@pytest.mark.parametrize(("cert", "key"), [("der", "der"), ("reversed", "localhost")])
def test_der_and_a_reversed_chain_serve(tmp_path, certs, cert, key):
    with running(tmp_path, settings(certs, cert=cert, key=key)) as node:
        assert handshake(node, certs, None)
        with contextlib.closing(mqtt.Raw(listener(node, "mqtts")).send(mqtt.connect("plain"))):
            refusal(node, "the client does not speak TLS")


@pytest.mark.parametrize(("key", "cause"), [("pkcs8", "is encrypted; decrypt"), ("pkcs1", "is encrypted; decrypt"),
                                            ("weak", "RSA with 2048"), ("pump", "matches the private key")])
def test_an_unusable_key_is_named_once_with_the_way_out(tmp_path, certs, key, cause):
    (tmp_path / "a.toml").write_text(settings(certs, key=key))
    with pytest.raises(subprocess.CalledProcessError) as failure:
        holdfast("check-config", "--config", tmp_path / "a.toml")
    assert failure.value.stderr.count(cause) == 1


@pytest.mark.parametrize("version", ["-tls1_2", "-tls1_3"])
@pytest.mark.parametrize(("asked", "setting", "limit"),
                         [(["-maxfraglen", "1024"], "", 1024), ([], "tls_record_bytes_max = 512", 512)])
def test_no_record_is_longer_than_client_or_listener_say(tmp_path, certs, version, asked, setting, limit):
    with running(tmp_path, settings(certs, setting, "reversed")) as node:
        enter(node, "").publish("a", b"x" * 6000, retain=True)
        command = ["openssl", "s_client", "-connect", f"127.0.0.1:{node.addresses['mqtts'][0]}", version, "-quiet", "-msg",
                   "-msgfile", tmp_path / "records", *asked]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            client.stdin.write(mqtt.connect("esp") + mqtt.subscribe("a"))
            client.stdin.flush()
            assert client.stdout.read(4 + 5 + 6 + 6000).endswith(b"x" * 6000)
            client.communicate(b"\xe0\0")
    heads = re.findall(r"<<< .*RecordHeader.*\n +.. .. .. (.. ..)", (tmp_path / "records").read_text())
    assert limit - 64 < max(int(length.replace(" ", ""), 16) for length in heads) <= limit
