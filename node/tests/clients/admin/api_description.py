"""Schemathesis makes requests from /api/v1/openapi.json, and finds no answer that it does not describe.

API_SEED and API_EXAMPLES set the seed and the requests to each operation.
"""

import json
import os
import pathlib
import subprocess
import sys
import urllib.request

import pytest
import raw as mqtt
from broker import call
from http_target import HttpTarget
from integration_api import Integration, running
from tools import installed

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(1800)]
ROOT = pathlib.Path(__file__).parents[4]
CHECKS = "status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance"
# Streams do not end, and a node that has handed over is never ready again.
EXCLUDED = ["stream", "liveMessages", "handOver"]
EXISTING = """[parameters]
"path.name" = "kelp"
"path.user" = "kelp"
"path.client_id" = "kelp"
"path.kind" = "user"
"path.value" = "weed"
"path.partition" = 0
"path.offset" = 0
"query.topic" = "t/kelp"
"""
ROWS = {
    "access/roles/kelp": {"rules": [{"allow": "both", "topic": "#"}], "limits": {"messages_in": ["9/s"]}},
    "access/users/kelp": {"roles": ["kelp"]},
    "access/client_ids/kelp": {},
    "access/users/kelp/client_ids/kelp": {},
    "access/blocks/user/weed": {"until": "2999-01-01T00:00:00Z", "reason": "grows"},
    "kafka/views/kelp": {"topics": ["kelp/#"], "readers": ["*"]},
    "shared_policies/kelp": {"ack_timeout": "5m", "attempts_max": 5},
    "access/topic_rules/kelp": {"filter": "kelp/#", "expiry": "1h", "add": ["time"], "require": "qos > 0"},
    "access/providers/kelp": {"basic": {}},
    "access/certificates/kelp": {"common_name": "kelp"},
    "admins/kelp": {"role": "admin", "password": "kelp and seaweed"},
}


def fill(node, target):
    """Stores one thing of each kind, so that no answer is an empty list."""
    Integration(node, "kelp").to_http(target)
    client = mqtt.Raw(node).send(mqtt.connect("kelp", clean=False))
    client.expect(mqtt.CONNACK)
    client.subscribe("t/#", 1).subscribe("$share/all/t/#", 1).close()
    assert call(node, "POST", "publish", {"topic": "t/kelp", "payload": "x", "retain": True})[0] == 204
    for path, body in ROWS.items():
        assert call(node, "PUT", path, body)[0] in (200, 204), path
    refused = mqtt.Raw(node).send(mqtt.connect("kelp"))
    assert refused.expect(mqtt.CONNACK)[1] != 0
    refused.close()


@pytest.mark.parametrize("config, methods", [(EXISTING, "GET|POST"), ("", ".")], ids=["existing names", "any names"])
def test_every_answer_is_described(tmp_path, config, methods):
    (tmp_path / "schemathesis.toml").write_text(config)
    with HttpTarget() as target, running(tmp_path, "partitions = 1\n") as node:
        fill(node, target)
        key = (tmp_path / "data/operator.key").read_text().strip()
        # Schemathesis itself would wait only ten seconds for it.
        (tmp_path / "openapi.json").write_text(json.dumps(call(node, "GET", "openapi.json", headers=node.operator())[1]))
        result = subprocess.run(
            [sys.executable, "-m", "schemathesis.cli", "run", "openapi.json", "--url", f"http://{node.http}",
             "--header", f"Authorization: Bearer {key}", "--checks", CHECKS, "--phases", "fuzzing", "--no-shrink",
             "--seed", os.environ.get("API_SEED", "1"), "--max-examples", os.environ.get("API_EXAMPLES", "3"),
             "--generation-database", "none", "--suppress-health-check", "all", "--request-timeout", "120",
             "--include-method-regex", methods, *(f"--exclude-operation-id={name}" for name in EXCLUDED)],
            cwd=tmp_path, capture_output=True, text=True,
            env=os.environ | {"PYTHONPATH": f"{installed('schemathesis')}:{ROOT}/node/tests/api", "SCHEMATHESIS_HOOKS": "hooks",
                              "API_TARGET": target.url.split("/")[2]})
        print(result.stdout, result.stderr)
        assert result.returncode == 0 and " passed" in result.stdout
        assert node.process.poll() is None


@pytest.mark.parametrize("method, route, path, body, status", [
    ("PUT", "access/users/{user}", "access/users/ann", {"password": "kelp and seaweed"}, 204),
    ("PATCH", "access/users/{user}", "access/users/ann", {"note": "dives"}, 204),
    ("GET", "cluster", "cluster?partitions=7", None, 400),
    ("GET", "messages/density", "messages/density?step=7", None, 400),
    ("PUT", "access/blocks/{kind}/{value}", "access/blocks/colour/red", {}, 404),
    ("GET", "backup/{part}", "backup/meta?ids=6", None, 400),
    ("GET", "backup/{part}", "backup/sessions?ids=0,8", None, 400),
    ("GET", "backup/{part}", "backup/partitions?ids=16", None, 400),
])
def test_a_rare_status_is_described(own, method, route, path, body, status):
    assert call(own, "PUT", "access/users/ann", {})[0] == 200
    assert call(own, method, path, body)[0] == status
    assert str(status) in call(own, "GET", "openapi.json")[1]["paths"][f"/api/v1/{route}"][method.lower()]["responses"]


@pytest.mark.parametrize("part", ["meta?ids=0", "sessions?ids=7", "partitions?ids=15"])
def test_the_backup_of_the_last_group_has_a_content_type(shared, part):
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(f"http://{shared.http}/api/v1/backup/{part}") as answer:
        assert answer.headers["Content-Type"] == "application/octet-stream" and answer.read()
