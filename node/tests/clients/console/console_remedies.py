"""Each refusal has a code with its subject, and its remedy lets the client in.

A case sets its fault up, and yields how its client tries, the subject, and the label of the console's link. It then does
what the remedy says, on the page that the link has opened or in the device. It may yield another way to try.
"""

import base64
import contextlib
import hashlib
import hmac
import json
import re
import socket
import ssl
import threading
import types

import pytest
import raw as mqtt
from access_api import EVERYTHING, put, store
from broker import WAIT_SECONDS, call, holdfast, until
from form_actions import submit
from http_target import Answer, HttpTarget
from integration_api import running
from kafka_clients import LISTENER, put_view
from kafka_wire import Wire, array, request, string
from tab import ROOT, Tab, chromium, expect, quoted

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
PASSWORD, KEY = "kelp and seaweed", b"0123456789abcdef0123456789abcdef"
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


class Device:
    """A client of 5.0. Each has an address of its own, so that wrong passwords of others do not hold it up."""

    def __init__(self, site, name):
        site.devices += 1
        self.node, self.address, self.port = site.node, f"127.21.0.{site.devices}", site.node.port
        self.client_id, self.login, self.options, self.tls = name, (name, PASSWORD), {}, None

    def open(self):
        client = mqtt.Raw.__new__(mqtt.Raw)
        client.socket, client.version = socket.create_connection((self.node.host, self.port), WAIT_SECONDS, (self.address, 0)), 5
        if self.tls:
            client.socket = self.tls.wrap_socket(client.socket, server_hostname="localhost")
        return client.send(mqtt.connect(self.client_id, 5, login=self.login, **self.options))

    def connect(self):
        """The client, if it gets in."""
        with contextlib.suppress(OSError):
            client = self.open()
            answer = client.receive()
            return answer and answer[0] == mqtt.CONNACK and answer[2][1] == 0 and client

    def publishes(self, topic, payload=b"x"):
        return store(self.connect(), topic, payload) == 0


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("remedies")
    holdfast("cert", "server", "--out", folder / "certs")
    holdfast("cert", "client", "--out", folder / "certs", "--name", "buoy")
    (folder / "certs/jwt").write_bytes(KEY)
    digest = base64.b64encode(hashlib.sha512(PASSWORD.encode() + b"twelve bytes").digest()).decode()
    (folder / "users").write_text(f"filed:$6${base64.b64encode(b'twelve bytes').decode()}${digest}\n")
    (folder / "acl").write_text("user filed\ntopic filed/#\n")
    config = LISTENER + f"""partitions = 1
        session_groups = 1
        access = {{password_file = "{folder}/users", acl_file = "{folder}/acl", secrets_dir = "{folder}/certs"}}
        tls = {{cert = ["{folder}/certs/server.pem"], key = ["{folder}/certs/server.key"]}}
        [listener.secure]
        kind = "mqtts"
        address = "127.0.0.1:0"
        client_certificate = "required"
        client_ca = "{folder}/certs/ca.pem"
    """
    with running(folder, config) as node, chromium() as browser:
        put(node, "roles/all", {"rules": EVERYTHING})
        put(node, "providers/passwords", {"position": 1, "basic": {}})
        put(node, "providers/certificates", {"position": 2, "certificate": {}})
        put(node, "providers/tokens", {"position": 3, "roles": ["all"], "jwt": {"secret_file": "jwt"}})
        site = types.SimpleNamespace(node=node, tab=Tab.of_operator(browser, node), certs=folder / "certs", devices=0)
        # Its remedy takes ten seconds, which pass during the other cases.
        site.guesser = lock_out(Device(site, "too_many_failures"))
        yield site


def lock_out(device):
    user(device)
    for wave in range(100):
        guessing = []
        for number in range(10):
            device.login = (device.client_id, f"guess {wave} {number}")
            guessing.append(device.open())
        [client.receive() for client in guessing]
        device.login = (device.client_id, PASSWORD)
        if not device.connect():
            return device
        # A password that was accepted is never held up.
        device.client_id += "x"
        user(device)
    raise AssertionError("the address is not held up")


def user(device, role=None, **more):
    """Stores the user of a device, with a role of the same name if one is given."""
    name = device.client_id
    if role is not None:
        put(device.node, f"roles/{name}", role)
    put(device.node, f"users/{name}", {"password": PASSWORD, "roles": ["all" if role is None else name], **more})
    return {"user": name}


def token(expires):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    parts = {"alg": "HS256", "typ": "JWT"}, {"sub": "ann", "exp": expires}
    signed = b".".join(encode(json.dumps(part).encode()) for part in parts)
    return signed + b"." + encode(hmac.digest(KEY, signed, "sha256"))


def use_tls(site, device, has_certificate=True):
    device.port, device.tls = site.node.addresses["mqtts"][0], ssl.create_default_context(cafile=site.certs / "ca.pem")
    if has_certificate:
        device.tls.load_cert_chain(site.certs / "buoy.pem", site.certs / "buoy.key")


def scram(device):
    """Whether a login by SCRAM-SHA-256 succeeds. RFC 5802, section 3."""
    def props(data):
        return b"\x15" + mqtt.string("SCRAM-SHA-256") + b"\x16" + mqtt.string(data)

    first = f"n={device.client_id},r=nonce"
    device.login, device.options = None, {"props": props(f"n,,{first}")}
    client = device.open()
    kind, _, body = client.receive()
    if kind != mqtt.AUTH:
        return False
    challenge = re.search(rb"r=nonce.*,i=\d+", body)[0].decode()
    nonce, salt, rounds = (part[2:] for part in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), base64.b64decode(salt), int(rounds))
    key = hmac.digest(salted, b"Client Key", "sha256")
    last = f"c=biws,r={nonce}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{last}".encode(), "sha256")
    proof = base64.b64encode(bytes(one ^ other for one, other in zip(key, signature, strict=True))).decode()
    return client.send(mqtt.packet(0xF0, b"\x18" + mqtt.block(5, props(f"{last},p={proof}")))).expect(mqtt.CONNACK)[1] == 0


@contextlib.contextmanager
def service(site, script):
    with HttpTarget(script) as server:
        put(site.node, "providers/service", {"position": 9, "roles": ["all"], "http": {"url": server.url}})
        try:
            yield server
        finally:
            call(site.node, "DELETE", "access/providers/service")


def admit(_):
    return Answer(200, b'{"result": "success"}', {"Content-Type": "application/json"})


@case
def blocked(site, device):
    user(device)
    put(site.node, "blocks/pattern/block.*", {})
    yield device.connect, {"block": "pattern/block.*"}, "Open block"
    site.tab.click("Remove the block")


@case
def user_disabled(site, device):
    yield device.connect, user(device, disabled=True), "Enable user"
    submit(site.tab, "Enable it")


@case
def client_id_not_allowed(site, device):
    subject = user(device, client_ids=["a"])
    working = Device(site, "a")
    working.login = device.login
    yield device.connect, subject, "Edit client ids"
    site.tab.fill({"Allowed client ids": f"a, {device.client_id}"})
    submit(site.tab)
    assert working.connect()


@case
def token_refused(site, device):
    # A stored user has its name, so a wrong password would be an answer too.
    user(device)
    device.login = (device.client_id, token(1))
    yield device.connect, {"provider": "tokens"}, "Open provider"
    site.tab.sees("JWKS URL")
    device.login = (device.client_id, token(4_000_000_000))


@case
def no_certificate_rule(site, device):
    use_tls(site, device)
    device.login = None
    yield device.connect, {"provider": "certificates"}, "Add rule"
    site.tab.fill({"Name": "buoys", "Common Name": "buoy", "Roles": "all"})
    site.tab.main.locator("[name=client_id].mono").fill(".*")
    submit(site.tab)


@case
def wrong_password(site, device):
    device.login = (device.client_id, "old")
    yield device.connect, user(device), "Open user"
    expect(site.tab.button("Set password")).to_be_visible()
    device.login = (device.client_id, PASSWORD)


@case
def wrong_file_password(site, device):
    device.login = ("filed", "old")
    yield device.connect, {"user": "filed"}, None
    device.login = ("filed", PASSWORD)


@case
def provider_missing(site, device):
    user(device, scram=True)
    try:
        yield lambda: scram(device), {}, "Add provider"
        site.tab.field("Kind").select_option("scram")
        site.tab.fill({"Name": "scram", "Position": "4"})
        submit(site.tab)
        yield lambda: scram(device)
    finally:
        call(site.node, "DELETE", "access/providers/scram")


@case
def no_secret(site, device):
    put(site.node, "providers/scram", {"position": 4, "scram": {}})
    try:
        yield lambda: scram(device), user(device), "Open user"
        site.tab.click("Set password")
        site.tab.fill({"Password": PASSWORD})
        site.tab.field("Also enable SCRAM").check()
        submit(site.tab, "Set password and disconnect clients")
        yield lambda: scram(device)
    finally:
        call(site.node, "DELETE", "access/providers/scram")


@case
def node_busy(site, device):
    asked, may_answer = threading.Event(), threading.Event()

    def give_up():
        client = device.open()
        assert asked.wait(WAIT_SECONDS)
        client.close()

    with service(site, lambda question: (asked.set(), may_answer.wait(WAIT_SECONDS), admit(question))[-1]):
        yield give_up, {}, "Open overview"
        may_answer.set()
        yield device.connect


@case
def provider_unavailable(site, device):
    with service(site, admit) as server:
        server.stop()
        yield device.connect, {"provider": "service"}, "Open provider"
        expect(site.tab.field("URL")).to_have_value(server.url)
        server.start()
        yield device.connect


@case
def provider_disabled(site, device):
    user(device)
    put(site.node, "providers/passwords", {"position": 1, "basic": {}, "enabled": False})
    yield device.connect, {"provider": "passwords"}, "Open provider"
    site.tab.field("Enabled").check()
    submit(site.tab)


@case
def provider_refused(site, device):
    with service(site, lambda _: Answer(200, b'{"result": "failure"}', {"Content-Type": "application/json"})) as server:
        yield device.connect, {"provider": "service"}, "Open provider"
        server.script = admit
        yield device.connect


@case
def unknown_user(site, device):
    yield device.connect, {"user": device.client_id}, "Create user"
    site.tab.fill({"Password": PASSWORD})
    submit(site.tab)


@case
def no_credentials(site, device):
    user(device)
    device.login = None
    yield device.connect, {}, None
    device.login = (device.client_id, PASSWORD)


@case
def no_role(site, device):
    yield lambda: device.publishes("a"), user(device, roles=[]) | {"topic": "a"}, "Change roles"
    site.tab.field("all").check()
    submit(site.tab)


@case
def topic_not_allowed(site, device):
    user(device, {})
    device.options = {"will": mqtt.Will("state/gone")}
    yield device.connect, {"role": device.client_id, "topic": "state/gone"}, "Add rule"
    submit(site.tab)


@case
def topic_denied(site, device):
    user(device, {"rules": [{"deny": "publish", "topic": "a/#"}]}, roles=["all", device.client_id])
    yield lambda: device.publishes("a/b"), {"role": device.client_id, "topic": "a/b"}, "Open role"
    site.tab.fill({"Rule 1: topic": "a/c"})
    submit(site.tab)


@case
def acl_file(site, device):
    device.login = ("filed", PASSWORD)
    yield lambda: device.publishes("other"), {"setting": "access.acl_file", "topic": "other"}, "Open settings"
    site.tab.sees(f"{site.node.directory}/acl")
    yield lambda: device.publishes("filed/other")


@case
def reserved_topic(site, device):
    user(device)
    yield lambda: device.publishes("$delayed/soon/a"), {"topic": "$delayed/soon/a"}, None
    yield lambda: device.publishes("a")


@case
def role_mismatch(site, device):
    put(site.node, "roles/west", {"mount_point": "west/"})
    user(device, {"mount_point": "east/"}, roles=[device.client_id, "west"])
    yield device.connect, {}, "Open roles"
    site.tab.row("west").click()
    site.tab.fill({"As JSON": "{}"})
    submit(site.tab)


@case
def replay_not_allowed(site, device):
    def replays():
        since = b"\x26" + mqtt.string("holdfast-from") + mqtt.string("-1h")
        return device.connect().send(mqtt.subscribe("quiet", 1, version=5, props=since)).expect(mqtt.SUBACK)[-1] == 1

    user(device, {"rules": EVERYTHING})
    yield replays, {"role": device.client_id}, "Open role"
    site.tab.field("May replay earlier messages of the topics that it may subscribe to").check()
    submit(site.tab)


@case
def quota(site, device):
    user(device, {"rules": EVERYTHING, "quotas": {"will_bytes": 4}})
    device.options = {"will": mqtt.Will("state", b"a long goodbye")}
    yield device.connect, {"role": device.client_id}, "Open role"
    site.tab.main.locator("summary").click()
    site.tab.fill({"As JSON": '{"quotas": {"will_bytes": 400}}'})
    submit(site.tab)


@case
def topic_rule(site, device):
    user(device)
    put(site.node, "topic_rules/speed", {"filter": "speed", "require": "payload.v < 10"})
    yield lambda: device.publishes("speed", b'{"v": 20}'), {"topic_rule": "speed", "topic": "speed"}, "Open rule"
    site.tab.fill({"Condition": "payload.v < 30"})
    submit(site.tab)


@case
def access_withdrawn(site, device):
    def delays():
        # The second may pass before the user is disabled.
        for _ in range(30):
            put(site.node, f"users/{device.client_id}", {"roles": ["all"]})
            assert device.publishes("$delayed/1/late")
            call(site.node, "PATCH", f"access/users/{device.client_id}", {"disabled": True})
            until(lambda: not call(site.node, "GET", "delayed")[1]["items"])
            if rows(site, device):
                return

    user(device)
    yield delays, {"topic": "late"}, None
    put(site.node, f"users/{device.client_id}", {"roles": ["all"]})
    yield lambda: device.publishes("$delayed/1/late")


@case
def foreign_session(site, device):
    user(device)
    owner = Device(site, "owner")
    user(owner)
    owner.client_id, owner.options = device.client_id, {"clean": False, "props": mqtt.HOUR}
    owner.connect().close()
    until(lambda: call(site.node, "GET", f"clients/{device.client_id}")[1]["state"] != "connected")
    yield device.connect, {"client_id": device.client_id}, "Open session"
    site.tab.click("Remove", "Remove it")


@case
def ack_timeout(site, device):
    def works(acknowledges):
        member = device.connect()
        member.subscribe("$share/slow/jobs", 1)
        assert call(site.node, "POST", "publish", {"topic": "jobs", "payload": "x"})[0] == 204
        job = member.message()
        return member.acknowledge(mqtt.PUBACK, job.packet_id).nothing() if acknowledges else member.end() != 0x97

    user(device)
    assert call(site.node, "PUT", "shared_policies/slow", {"ack_timeout": "1s"})[0] < 300
    yield lambda: works(False), {"share": "$share/slow/jobs"}, "Open share"
    assert call(site.node, "PUT", "shared_policies/slow", {"ack_timeout": "1h"})[0] < 300
    yield lambda: works(True)


def consumer(site, name):
    wire = Wire(site.node)
    assert wire.log_in(name, PASSWORD) == 0
    return wire


@case
def kafka_view(site, device):
    def reads():
        wire = consumer(site, device.client_id)
        wire.ask(request(3, 1, array(string("closed"))))
        return wire.fetch("closed", {0: 0})[0].error != 29

    user(device)
    put_view(site.node, "closed", readers=["user:other"])
    yield reads, {"view": "closed"}, "Open view"
    site.tab.fill({"Readers": f"user:{device.client_id}"})
    submit(site.tab)


@case
def kafka_group(site, device):
    user(device)
    user(Device(site, "first"))
    put_view(site.node, "open", readers=["*"])
    until(lambda: consumer(site, "first").commit("taken", "open", {0: 0}) == {0})
    yield lambda: consumer(site, device.client_id).commit("taken", "open", {0: 0}) == {0}, {"group": "taken"}, "Open groups"
    holdfast("group", "release", "taken", "--http", site.node.http)


@case
def setting(site, device):
    user(device)
    device.options = {"will": mqtt.Will("/".join("a" * 300))}
    yield device.connect, {"setting": "mqtt.topic_levels_max"}, "Open settings"
    expect(site.tab.row("mqtt.topic_levels_max")).to_be_visible()
    device.options = {"will": mqtt.Will("a")}


@case
def wrong_listener(site, device):
    user(device)
    device.port = site.node.addresses["mqtts"][0]
    yield lambda: device.open().socket.recv(1) == b"\x20", {}, "Open listeners"
    site.tab.sees(f":{site.node.port}")
    device.port = site.node.port
    yield device.connect


@case
def tls(site, device):
    user(device)
    use_tls(site, device, has_certificate=False)
    yield device.connect, {}, None
    use_tls(site, device)


@case
def protocol(site, device):
    user(device)
    device.options = {"props": b"\x21\0\0"}
    yield device.connect, {}, None
    device.options = {}


@case
def too_many_failures(site, device):
    vars(device).update(vars(site.guesser))
    yield lambda: False, {}, None
    yield device.connect


def rows(site, device):
    """The refusals of a device. Kafka clients have neither its address nor its client id."""
    found = call(site.node, "GET", "access/refusals")[1]["items"]
    return [row for row in found if row["address"] == device.address or row["user"] == device.client_id]


@pytest.mark.parametrize("code", CASES)
def test_the_remedy_of_a_refusal_lets_its_client_in(site, code):
    device = Device(site, code)
    with contextlib.closing(CASES[code](site, device)) as steps:
        tries, subject, label = next(steps)
        assert not tries()
        row = until(lambda: rows(site, device), seconds=20)[0]
        assert (row["code"], row["subject"]) == (code, subject), row
        # Only a client that has sent no name, or whose CONNECT was not read, has none.
        assert row["user"] or not row["client_id"] or not device.login or code in ("node_busy", "provider_missing"), row

        site.tab.open(f"access/refusals?contains={quoted(row['user'] or row['address'])}")
        refusal = site.tab.row(next(said["reason"] for said in row["reasons"] if said.get("decides"))).first
        refusal.locator("[data-row]").click()
        site.tab.sees(row["remedy"])
        expect(refusal.get_by_role("link")).to_have_text([label] if label else [])
        if label:
            refusal.get_by_role("link").click()
        until(next(steps, tries), seconds=30)
    assert not site.tab.faults


def test_each_code_has_a_case_and_a_place_in_the_console(site):
    codes = call(site.node, "GET", "openapi.json")[1]["components"]["schemas"]["Refusal"]["properties"]["code"]["enum"]
    places = re.findall(r"^  (\w+): ", (ROOT / "node/web/src/pages/access/remedies.js").read_text(), re.MULTILINE)
    assert sorted(filter(None, codes)) == sorted(CASES) == sorted(places)


def test_a_test_of_a_permission_and_the_command_name_what_keeps_a_client_out(site):
    device, tab = Device(site, "limited"), site.tab
    user(device, client_ids=["a"])
    device.client_id = "b"
    assert not device.connect()
    listed = holdfast("refusals", "--contains", "limited", "--http", site.node.http)
    assert "client_id_not_allowed user=limited" in listed and "\nclient_id_not_allowed: Give the device one of" in listed

    answer = tab.open("access/blocks").page.get_by_role("region", name="Test a permission").get_by_role("status")
    for client_id, text in [("", "YesA rule of role all"), ("b", "the user may not use this client id"), ("a", "Yes")]:
        tab.fill({"User": "limited", "Client id": client_id, "Topic": "a"})
        expect(answer).to_contain_text(text)
    for method, path, body, code in [("PATCH", "users/limited", {"disabled": True}, "user_disabled"),
                                     ("PUT", "blocks/user/limited", {}, "blocked")]:
        call(site.node, method, f"access/{path}", body)
        decision = call(site.node, "POST", "access/test", {"user": "limited", "action": "subscribe", "topic": "a"})[1]
        assert (decision["allowed"], decision["code"]) == (False, code)
