"""A backup goes where boto3 would send it, with the keys that boto3 would take, or is refused.

The mock store is also the proxy of the command, so no request leaves the machine, whatever its host.
"""

import json
import shlex
import sys
import urllib.parse

import pytest
from backup_archives import fill, run, succeed
from backup_stores import NAME, URL, back_up, self_signed
from http_target import Answer, HttpTarget
from integration_api import running
from object_store import ObjectStore

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(300)]
ARN = "arn:aws:iam::123456789012:role/backup"
LATER, PAST = "2099-01-01T00:00:00Z", "2001-01-01T00:00:00Z"
ENDPOINT = "endpoint_url = http://localhost:1\n"
OF_VARIABLES = {"AWS_ACCESS_KEY_ID": "variables", "AWS_SECRET_ACCESS_KEY": "reef"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("node")) as node:
        fill(node)
        yield node


@pytest.fixture
def store():
    with ObjectStore() as store:
        yield store


@pytest.fixture
def sts():
    """Gives the keys `sts-1`, `sts-2` and so on, which end at its `expiration`."""
    def answer(request):
        action, number = form(request)["Action"], len(server.requests)
        fields = {"AccessKeyId": f"sts-{number}", "SecretAccessKey": "reef", "SessionToken": f"token-{number}",
                  "Expiration": server.expiration}
        text = "".join(f"<{name}>{value}</{name}>" for name, value in fields.items())
        result = f"<{action}Result><Credentials>{text}</Credentials></{action}Result>"
        return Answer(body=f"<{action}Response>{result}</{action}Response>".encode())

    with HttpTarget(answer) as server:
        server.expiration = LATER
        server.variables = {"AWS_ENDPOINT_URL_STS": server.url, "NO_PROXY": "127.0.0.1"}
        yield server


def form(request):
    return dict(urllib.parse.parse_qsl(request.body.decode()))


def signer(request):
    return request.headers["authorization"].split("Credential=")[1].split("/")[0]


def keys(name):
    return f"aws_access_key_id = {name}\naws_secret_access_key = reef\n"


def home(folder, store, config="", credentials=""):
    """The variables of a user with these two files."""
    (folder / ".aws").mkdir(exist_ok=True)
    (folder / ".aws/config").write_text(config)
    (folder / ".aws/credentials").write_text(credentials)
    return {"HOME": str(folder), "ALL_PROXY": store.proxy}


def process(folder, expiration=LATER):
    """The setting for a program that prints the keys `process-1`, `process-2` and so on."""
    output = json.dumps({"Version": 1, "AccessKeyId": "process-N", "SecretAccessKey": "reef", "SessionToken": "t",
                         "Expiration": expiration})
    program = "import sys; runs = open(sys.argv[1], 'a'); runs.write('x'); print(sys.argv[2].replace('-N', f'-{runs.tell()}'))"
    return f"credential_process = {shlex.join([sys.executable, '-Sc', program, str(folder / 'the runs'), output])}\n"


def web_identity(folder):
    """The variables of a pod on EKS."""
    (folder / "token").write_text("first-jwt\n")
    return {"AWS_WEB_IDENTITY_TOKEN_FILE": str(folder / "token"), "AWS_ROLE_ARN": ARN}


def key_ids(store):
    return [key for key, _ in store.keys]


@pytest.mark.parametrize("variable", ["AWS_PROFILE", "AWS_DEFAULT_PROFILE"])
def test_both_variables_select_a_profile(node, store, tmp_path, variable):
    config = f"[default]\n{ENDPOINT}[profile night]\nendpoint_url = http://localhost:2\n"
    variables = home(tmp_path, store, config, f"[default]\n{keys('day')}[night]\n{keys('night')}")
    assert back_up(node, variables | {variable: "night"}) == (0, "")
    assert (set(store.hosts), set(key_ids(store))) == ({"localhost:2"}, {"night"})


ROLE = f"role_arn = {ARN}\n"
MISTAKES = [
    ("", OF_VARIABLES | {"AWS_PROFILE": "nihgt"}, "no profile nihgt"),
    ("", OF_VARIABLES | {"AWS_DEFAULT_PROFILE": "nihgt"}, "no profile nihgt"),
    ("[profile night]\n", {"AWS_PROFILE": "night", "AWS_DEFAULT_PROFILE": "default"}, "unset one"),
    (ROLE, {}, "needs either `source_profile`"),
    (ROLE + "source_profile = nihgt\n", {}, "nihgt, which does not exist"),
    (ROLE + f"source_profile = a\n[profile a]\n{ROLE}source_profile = a\n", {}, "leads back to itself"),
    (ROLE + "source_profile = default\nmfa_serial = 1\n", {}, "`mfa_serial`"),
    (ROLE + "credential_source = Ec2InstanceMetadata\n", {}, "no metadata service"),
    (ROLE + "credential_source = EcsContainer\n", {}, "no metadata service"),
    ("sso_account_id = 1\nsso_role_name = r\n", {}, "`sso_account_id`"),
    ("", {"AWS_WEB_IDENTITY_TOKEN_FILE": "token"}, "AWS_ROLE_ARN"),
    ("", {"AWS_ACCESS_KEY_ID": "half"}, "AWS_SECRET_ACCESS_KEY"),
    ("", {"AWS_REGION": "localhost/"}, "no region"),
]


def test_a_mistake_is_refused_although_other_keys_are_at_hand(node, store, tmp_path):
    for config, more, cause in MISTAKES:
        code, errors = back_up(node, home(tmp_path, store, "[default]\n" + config, f"[default]\n{keys('other')}") | more)
        assert code == 1 and cause in errors and not store.actions, errors
    (tmp_path / ".aws/config").write_bytes(b"# K\xfcche\n[default]\n" + ENDPOINT.encode())
    code, errors = back_up(node, {"HOME": str(tmp_path), "ALL_PROXY": store.proxy})
    assert code == 1 and "line 1 is not UTF-8" in errors and not store.actions, errors


def test_without_keys_no_metadata_service_is_asked(node, store, tmp_path):
    with HttpTarget() as metadata:
        variables = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url, "AWS_CONTAINER_CREDENTIALS_FULL_URI": metadata.url}
        code, errors = back_up(node, home(tmp_path, store) | variables | {"NO_PROXY": "127.0.0.1"})
        assert code == 1 and "there are no keys" in errors and metadata.connections == 0, errors


HOSTS = [
    ({}, "kelp.s3.us-east-1.amazonaws.com"),
    ({"AWS_REGION": "cn-north-1"}, "kelp.s3.cn-north-1.amazonaws.com.cn"),
    ({"AWS_DEFAULT_REGION": "eusc-de-east-1"}, "kelp.s3.eusc-de-east-1.amazonaws.eu"),
    ({"AWS_USE_FIPS_ENDPOINT": "true", "AWS_USE_DUALSTACK_ENDPOINT": "True"}, "kelp.s3-fips.dualstack.us-east-1.amazonaws.com"),
    ({"AWS_ENDPOINT_URL": "https://localhost:1", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"},
     "kelp.s3.us-east-1.amazonaws.com"),
]


def test_the_host_follows_the_region_for_the_store_and_for_sts(node, tmp_path):
    sts_host = "sts.cn-north-1.amazonaws.com.cn"
    certificate = self_signed(tmp_path / "aws", ",DNS:".join([sts_host, *(host for _, host in HOSTS)]))
    with ObjectStore(certificate=certificate) as store:
        variables = home(tmp_path, store) | {"AWS_CA_BUNDLE": str(tmp_path / "aws.crt")}
        for more, host in HOSTS:
            assert back_up(node, variables | OF_VARIABLES | more) == (0, "")
            assert store.hosts[-1] == host
        store.before = lambda _: 403
        code, errors = back_up(node, variables | web_identity(tmp_path) | {"AWS_REGION": "cn-north-1"})
        assert code == 1 and f"STS gives no keys for {ARN}: HTTP 403" in errors and store.hosts[-1] == sts_host, errors


def test_a_role_is_assumed_with_the_keys_of_its_source(node, store, sts, tmp_path):
    config = (f"[default]\n{ENDPOINT}{ROLE}source_profile = middle\nexternal_id = plant\n"
              "role_session_name = night\nduration_seconds = 7200\n"
              f"[profile middle]\nrole_arn = {ARN}-middle\nsource_profile = base\n")
    variables = home(tmp_path, store, config, f"[default]\n{keys('unused')}[base]\n{keys('base')}") | sts.variables
    assert back_up(node, variables) == (0, "")
    steps = [(form(request)["RoleArn"], signer(request)) for request in sts.requests]
    assert steps == [(f"{ARN}-middle", "base"), (ARN, "sts-1")]
    assert form(sts.requests[1]).items() >= {"ExternalId": "plant", "RoleSessionName": "night", "DurationSeconds": "7200"}.items()
    assert set(store.keys) == {("sts-2", "token-2")}
    succeed("backup", "verify", URL, variables=variables)


def test_sts_is_asked_again_after_an_outage_and_its_refusal_shows_no_token(node, store, sts, tmp_path):
    refusal = b"<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>first-jwt</Message></Error></ErrorResponse>"
    sts.script = lambda _: 503 if len(sts.requests) == 1 else Answer(400, refusal)
    code, errors = back_up(node, home(tmp_path, store, "[default]\n" + ENDPOINT) | sts.variables | web_identity(tmp_path))
    assert code == 1 and "HTTP 400 InvalidIdentityToken" in errors and "first-jwt" not in errors, errors
    assert len(sts.requests) == 2 and not store.actions


def test_the_sources_of_keys_have_the_order_of_boto3(node, store, sts, tmp_path):
    config, in_file = f"[default]\n{ENDPOINT}{keys('config')}", f"[default]\n{keys('file')}"
    with_process = config + process(tmp_path)
    for files, more, key in [((config,), {}, "config"), ((with_process,), {}, "process-1"), ((with_process, in_file), {}, "file"),
                             ((with_process, in_file), web_identity(tmp_path), "sts-1"),
                             ((with_process, in_file), web_identity(tmp_path) | OF_VARIABLES, "variables")]:
        store.keys.clear()
        assert back_up(node, home(tmp_path, store, *files) | sts.variables | more) == (0, "")
        assert set(key_ids(store)) == {key}


def test_a_failed_credential_process_is_named_without_its_output(node, store, tmp_path):
    for command, cause in [("false", "exit status: 1"), ("echo s3cr3t", "must print JSON"),
                           ("/nonexistent s3cr3t", "cannot be started")]:
        config = f"[default]\n{ENDPOINT}{keys('unused')}credential_process = {command}\n"
        code, errors = back_up(node, home(tmp_path, store, config))
        assert code == 1 and cause in errors and "s3cr3t" not in errors and not store.actions, errors


def test_keys_at_their_end_are_renewed_before_each_request(node, store, sts, tmp_path):
    assert back_up(node, home(tmp_path, store, f"[default]\n{ENDPOINT}{process(tmp_path, PAST)}")) == (0, "")
    assert key_ids(store) == ["process-2", "process-3", "process-4"]

    def replace_token(_):
        (tmp_path / "token").write_text("second-jwt")

    store.before, sts.expiration = replace_token, PAST
    assert back_up(node, home(tmp_path, store, "[default]\n" + ENDPOINT) | sts.variables | web_identity(tmp_path)) == (0, "")
    assert key_ids(store)[3:] == ["sts-2", "sts-3", "sts-4"]
    assert [form(request)["WebIdentityToken"] for request in sts.requests] == ["first-jwt"] * 2 + ["second-jwt"] * 2


def test_keys_that_another_program_renews_in_the_file_are_read_when_the_store_refuses_the_old_ones(node, store, tmp_path):
    def renew(action):
        if action == "create":
            store.expired.add("old")
            (tmp_path / ".aws/credentials").write_text(f"[default]\n{keys('new')}aws_session_token = b\n")

    store.after = renew
    variables = home(tmp_path, store, "[default]\n" + ENDPOINT, f"[default]\n{keys('old')}aws_session_token = a\n")
    assert back_up(node, variables) == (0, "") and NAME in store.objects
    assert store.keys == [("old", "a")] * 2 + [("new", "b")] * 2


def test_a_refusal_of_fresh_keys_is_final(store, tmp_path):
    store.before = lambda _: 403
    code, _, errors = run("backup", "verify", URL, variables=home(tmp_path, store, f"[default]\n{ENDPOINT}{process(tmp_path)}"))
    assert code == 1 and "HTTP 403" in errors and key_ids(store) == ["process-1", "process-2"], errors


def test_an_answer_without_the_namespace_of_s3_is_taken(node, tmp_path):
    with ObjectStore(namespace=False) as store:
        assert back_up(node, home(tmp_path, store, "[default]\n" + ENDPOINT) | OF_VARIABLES) == (0, "") and NAME in store.objects
