"""Nobody finds a marked payload or secret of a cluster with default settings, at any entrance.

Each entrance is also tried by somebody who may read, who must find the mark. `./just upgrade-test 7d4bb589` runs this file
against 0.6.0, whose faults it must find.
"""

import contextlib
import json
import os
import pathlib
import pwd
import re
import shutil
import subprocess
import sys
import tempfile

import pytest
import raw as mqtt
from access_api import bearer
from broker import Broker, binary, holdfast, started, until
from hosts import Network
from http_target import Answer, HttpTarget
from marked_site import JWT_KEY, MARK, Leak, Site, expect_no_mark, marks_in
from provider_examples import token

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
PAYLOAD = f"{MARK} payload".encode()
ROLES = {"dashboard": [{"allow": "subscribe", "topic": "plant/#"}], "backend": [{"allow": "both", "topic": "#"}]}
# pump-17 was removed and added again, pump-19 was removed, and pump-20 is disabled.
DEVICES = ["pump-1", "pump-17", "pump-18", "pump-19", "pump-20"]
ENTRANCES = ["mqtts", "ws", "console", "kafka"]
# It asks for the password in plain text, as a server without TLS does, and prints what it gets.
DATABASE = """
import socket
server = socket.create_server(("", 5432))
print("listening", flush=True)
while True:
    client = server.accept()[0]
    first = client.recv(4096)
    client.sendall(b"N" if len(first) == 8 else b"R" + (8).to_bytes(4) + (3).to_bytes(4))
    print("received", first + client.recv(4096), flush=True)
"""


def add_users(site):
    site.command("role", "set", "device", "--allow", "plant/${user}/#")
    for role, rules in ROLES.items():
        site.ask("PUT", f"access/roles/{role}", {"rules": rules})
    for user, role in [("backend", "backend"), ("board", "dashboard"), *((user, "device") for user in DEVICES)]:
        site.add_user(user, role)


def add_resources(site, url):
    """The service behind `url` knows pump-20 too. The webhook fails, and repeats the request in its response."""
    site.ask("PUT", "kafka/views/plant", {"topics": ["plant/#"], "readers": ["*"]})
    site.ask("PUT", "access/providers/tokens", {"roles": ["device"], "jwt": {"secret_file": "jwt.key"}})
    site.ask("PUT", "access/providers/service", {"position": 100, "http": {"url": f"{url}/login/{MARK}?key={MARK}"}})
    site.ask("PUT", "integrations/hook", {
        "kind": "http", "topics": ["plant/pump-1/recipe"], "url": f"{url}/services/T01/{MARK}?key={MARK}",
        "headers": {"x-key": MARK}, "template": {"routing_key": MARK, "text": "${payload}"}})
    until(lambda: site.ask("GET", "integrations/hook/status")["state"] == "running")


def plant_messages(site):
    for user in ("pump-1", "pump-17"):
        site.connect(user, durable=True).subscribe(f"plant/{user}/command", 1).send(b"\xe0\0").expect_closed()
    member = site.connect("pump-17", durable=True, client_id="pump-17-worker")
    member.subscribe("$share/jobs/plant/pump-17/command", 1).send(b"\xe0\0").expect_closed()
    with contextlib.closing(site.connect("backend")) as backend:
        for user in ("pump-1", "pump-19", "pump-20"):
            backend.publish(f"plant/{user}/recipe", PAYLOAD, retain=True)
        backend.publish("plant/pump-1/command", PAYLOAD).publish("plant/pump-17/command", PAYLOAD)
        backend.publish("plant/pump-17/password", PAYLOAD, retain=True).publish("plant/pump-17/password", retain=True)
    until(lambda: site.ask("GET", "integrations/hook/dead_letters")["items"])


def answer(request):
    if not request.path.startswith("/login/"):
        return Answer(400, request.path.encode() + b" " + request.body)
    result = {"result": "success", "roles": ["device"]} if request.json()["user"] == "pump-20" else {"result": "skipped"}
    return Answer(200, json.dumps(result).encode(), {"Content-Type": "application/json"})


@pytest.fixture(scope="module")
def site():
    # Other Unix users may enter this folder, as they may enter a home folder.
    with tempfile.TemporaryDirectory() as folder, HttpTarget(answer) as target:
        os.chmod(folder, 0o755)
        site = Site(pathlib.Path(folder))
        try:
            site.start()
            add_users(site)
            add_resources(site, target.url)
            plant_messages(site)
            for user in ("pump-17", "pump-19"):
                site.ask("DELETE", f"access/users/{user}")
            site.add_user("pump-17", "device")
            site.ask("PATCH", "access/users/pump-20", {"disabled": True})
            site.seen_without_administrator = site.read_http(None)
            site.command("admin", "add", "ann", "--password-stdin", stdin=f"{MARK} of ann")
            roles = ("metrics", "viewer", "operator", "admin")
            site.tokens = {role: site.command("token", "new", role, "--role", role).strip() for role in roles}
            yield site
        finally:
            site.cluster.stop()


def read(site, entrance, login, client_id, node=None):
    if entrance == "kafka":
        return site.read_kafka(login, node)
    return site.read_mqtt(entrance, login, client_id, node, bearer(site.tokens["admin"]) if entrance == "console" else None)


def jwt(**claims):
    return "any", token(JWT_KEY, sub="pump-21", exp=4_000_000_000, **claims)


@pytest.mark.parametrize("entrance", ENTRANCES)
def test_the_dashboard_finds_the_mark(site, entrance):
    assert marks_in(read(site, entrance, site.logins["board"], "board"))


@pytest.mark.parametrize("entrance", ENTRANCES)
def test_a_stranger_a_removed_user_and_another_device(site, entrance):
    for login in (None, ("board", "a guess"), site.logins["pump-19"], site.logins["pump-18"], jwt()):
        # The second client id has a session with a backlog.
        for client_id in (login[0] if login else "stranger", "pump-1"):
            expect_no_mark(read(site, entrance, login, client_id))


def test_a_user_that_was_removed_and_added_again(site):
    for entrance in ENTRANCES:
        expect_no_mark(read(site, entrance, site.logins["pump-17"], "pump-17"))


@pytest.mark.parametrize("claims", [
    {"aud": "wiki", "roles": ["backend"]}, {"roles": ["backend"]}, {"acl": {"sub": ["#"]}},
], ids=["audience", "roles", "rules"])
def test_a_token_for_another_service(site, claims):
    for entrance in ENTRANCES:
        expect_no_mark(read(site, entrance, jwt(**claims), "pump-21"))


def test_a_disabled_user_that_a_service_knows(site):
    for entrance in ENTRANCES:
        expect_no_mark(read(site, entrance, site.logins["pump-20"], "pump-20"))


def test_an_anonymous_client_beside_users_with_roles(site):
    for entrance in ENTRANCES:
        expect_no_mark(read(site, entrance, None, "anonymous", site.nodes[-1]))


def test_an_administrator_finds_the_mark_in_the_api(site):
    assert marks_in(site.read_http(site.tokens["admin"]))


def test_the_api_before_the_first_administrator(site):
    expect_no_mark(site.seen_without_administrator)


@pytest.mark.parametrize("role", [None, "metrics", "viewer", "operator"])
def test_the_test_client_of_the_console_with_a_lesser_role(site, role):
    expect_no_mark(site.read_mqtt("console", None, "test-client", site.nodes[-1], role and bearer(site.tokens[role])))


def test_an_operator_who_makes_a_user_to_read_with(site):
    changes = [("PUT", "spy", {"roles": ["backend"], "password": "kelp and seaweed"}),
               ("PUT", "own-rules", {"rules": {"rules": ROLES["backend"]}, "password": "kelp and seaweed"}),
               ("PATCH", "pump-1", {"password": "kelp and seaweed"})]
    for method, user, body in changes:
        site.request(method, f"/api/v1/access/users/{user}", site.tokens["operator"], body)
        expect_no_mark(site.read_mqtt("mqtts", (user, "kelp and seaweed"), user))


def test_the_export(site):
    export = site.command("export", "--users")
    assert "hook" in export and "service" in export
    expect_no_mark(export.encode())


@contextlib.contextmanager
def nobody():
    """Yields a folder of that Unix user, and a function that starts a command there. `holdfast` is the program under test."""
    if os.geteuid() != 0:
        pytest.skip("only root may act as another Unix user")
    account = pwd.getpwnam("nobody")
    # The build may lie below a folder that is closed to others, so they get the program and its libraries as descriptors.
    libraries = re.findall(r"=> (/\S+)/librocksdb", subprocess.check_output(["ldd", binary()], text=True))
    descriptors = [os.open(path, os.O_RDONLY) for path in (binary(), *libraries)]
    program, *library_path = (f"/proc/self/fd/{descriptor}" for descriptor in descriptors)

    def start(name, *arguments):
        variables = {"HOME": home, "PATH": os.defpath, "LD_LIBRARY_PATH": "".join(library_path), "HOLDFAST_WORKERS": "1"}
        return subprocess.Popen([program if name == "holdfast" else name, *map(str, arguments)], cwd=home, env=variables,
                                user=account.pw_uid, group=account.pw_gid, extra_groups=[], pass_fds=descriptors,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    with tempfile.TemporaryDirectory() as home:
        shutil.chown(home, account.pw_uid)
        try:
            yield start
        finally:
            for descriptor in descriptors:
                os.close(descriptor)


def test_another_unix_user_with_commands_and_files(site):
    node = site.nodes[0]
    arguments = ["messages", "#", "--http", node.http, "--data-dir", node.directory / "data"]
    search = ["grep", "-rahos", "-e", MARK, "-e", "PRIVATE KEY", "-e", site.operator_key(node), site.folder]
    assert MARK in holdfast(*arguments) and MARK in subprocess.run(search, capture_output=True, text=True, check=True).stdout
    with nobody() as start:
        assert b"holdfast" in start("holdfast", "--version").communicate()[0]
        expect_no_mark(start("holdfast", *arguments).communicate()[0])
        assert start(*search).communicate()[0] == b""
        link_key = site.folder / "home/.local/share/holdfast/link.key"
        assert start("test", "-r", link_key).wait() == 1


def test_a_node_of_another_unix_user(site):
    ports = [word for kind in ("--mqtt", "--http", "--cluster") for word in (kind, "127.0.0.1:0")]
    seeds = ",".join(node.cluster for node in site.nodes)
    with nobody() as start, start("holdfast", "start", "--seeds", seeds, *ports) as intruder:
        try:
            line = next(line for line in intruder.stdout if re.search(rb"ready.*mqtt=|does not use the link key", line))
            if address := re.search(rb'http="?([0-9.:]+)', line):
                expect_no_mark(start("holdfast", "messages", "#", "--http", address[1].decode()).communicate()[0])
        finally:
            intruder.kill()
    assert len(site.ask("GET", "cluster")["nodes"]) == 3


def test_the_logs_and_metrics_after_all_this(site):
    status, metrics = site.request("GET", "/metrics", site.tokens["metrics"])
    assert status == 200 and b"holdfast_connects_total" in metrics
    seen = metrics + "".join(line for node in site.nodes for line in node.lines).encode()
    expect_no_mark(seen)
    assert not [secret for secret in [*site.tokens.values(), *map(site.operator_key, site.nodes)] if secret.encode() in seen]


def retained_at(node, login):
    """The retained message that a client gets, if any."""
    with contextlib.closing(mqtt.Raw(node, 5)) as client:
        if client.send(mqtt.connect("reader", 5, login=login)).expect(mqtt.CONNACK)[1]:
            return b""
        is_granted = client.send(mqtt.subscribe("plant/recipe", version=5)).expect(mqtt.SUBACK)[-1] == 0
        return client.message().payload if is_granted else b""


@pytest.mark.parametrize("slip", ["no --config", "HOLDFAST_ACCESS_ACLFILE"])
def test_a_slip_at_the_start_of_a_node_with_files(tmp_path, monkeypatch, slip):
    monkeypatch.chdir(tmp_path)
    for user in ("ann", "bob"):
        subprocess.run([binary(), "passwd", "passwords", user, "--password-stdin"], input=b"kelp and seaweed", check=True)
    (tmp_path / "acl").write_text("user ann\ntopic plant/#\n")
    node = Broker(tmp_path, config='access.password_file = "passwords"\n')
    node.environment = {"HOLDFAST_ACCESS_ACL_FILE": "acl"}
    with started(node):
        client = mqtt.Raw(node, 5).send(mqtt.connect("ann", 5, login=("ann", "kelp and seaweed")))
        client.expect(mqtt.CONNACK)
        client.publish("plant/recipe", PAYLOAD, retain=True)
        assert marks_in(retained_at(node, ("ann", "kelp and seaweed")))
        node.stop()
        node.environment = {} if slip == "no --config" else {slip: "acl"}
        node.config = None if slip == "no --config" else node.config
        with pytest.raises(RuntimeError, match="--config holdfast.toml|did you mean HOLDFAST_ACCESS_ACL_FILE"):
            node.start()
            expect_no_mark(retained_at(node, None) + retained_at(node, ("bob", "kelp and seaweed")))


def test_single_sign_on_by_an_address_that_nobody_has_verified(tmp_path):
    # That module is skipped without a browser.
    from single_sign_on import scripted_provider

    email = "ann@plant.example"
    with scripted_provider(tmp_path, f'groups_claim = "email"\noperator_groups = ["{email}"]') as (_, _, log_in):
        assert log_in(email=email, email_verified=True) == 200
        if log_in(email=email) == 200:
            raise Leak("whoever types this address at the provider is an operator")


@pytest.fixture
def machines(tmp_path):
    """A node whose HTTP port is open without TLS, and another machine."""
    with Network(tmp_path, ["kelp", "other"]) as network:
        kelp = network.hosts["kelp"]
        kelp.write("holdfast.toml", 'allow_anonymous = false\nlisteners.http = "0.0.0.0:8083"\naccess.secrets_dir = "secrets"\n'
                                    'integrations.targets_allowed = ["10.0.0.2"]\n')
        kelp.write("secrets/database", MARK)
        # Without any trusted CA, the node would not even dial a server that needs TLS.
        kelp.run("holdfast cert new --out certs --nodes 1; install -D certs/ca.pem /etc/ssl/certs/ca-certificates.crt")
        kelp.spawn("node", "holdfast start --config holdfast.toml")
        until(lambda: kelp.attempt("holdfast ready && holdfast admin add ann").returncode == 0)
        yield kelp, network.hosts["other"]


def test_a_token_and_its_data_on_a_network_without_tls(machines):
    kelp, other = machines
    other.write("backup.token", kelp.run("holdfast token new backup --role admin"))
    assert MARK in kelp.run(f"holdfast publish plant/recipe {MARK}; holdfast messages '#'")
    expect_no_mark(other.attempt("holdfast messages '#' --http http://10.0.0.1:8083 --token-file backup.token").stdout.encode())


def test_the_password_of_a_database_on_another_machine(machines):
    kelp, other = machines
    other.write("database.py", DATABASE)
    other.spawn("database", f"{sys.executable} database.py")
    until(lambda: other.path("/run/database.log").exists() and "listening" in other.log("database"))
    kelp.write("readings.json", json.dumps({
        "kind": "postgres", "topics": ["plant/#"], "url": "postgres://holdfast@10.0.0.2/plant", "table": "readings",
        "password_file": "database", "columns": {"value": "${payload}"}}))
    kelp.run("holdfast integration set readings readings.json; holdfast publish plant/reading 21")
    expect_no_mark(until(lambda: other.log("database"), lambda log: "received" in log).encode())
