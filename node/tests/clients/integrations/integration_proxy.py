"""Integrations of each kind behind an HTTP proxy, and on a node without a directory of secrets."""

import contextlib

import pytest
from bridge_target import Mosquitto
from broker import call
from device_tokens import serving
from http_target import HttpTarget
from integration_api import running
from kafka_target import MockCluster, read_topic
from target_node import TargetNode

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(180)]


@pytest.fixture
def proxy():
    with serving(lambda _: (200, {}, None)) as server:
        yield server


@pytest.fixture
def node(proxy, tmp_path):
    with TargetNode(tmp_path, allowed=("127.0.0.1", "::1")) as one:
        yield one


def test_each_kind_reaches_its_target_through_the_proxy(node, proxy, tmp_path):
    with HttpTarget(tls=node.server_tls()) as web, contextlib.closing(MockCluster()) as kafka, Mosquitto(tmp_path / "hub") as hub:
        kafka.create("t")
        plain = f"http://127.0.0.1:{web.port}/a?b=c"
        kinds = {
            "plain": {"kind": "http", "topics": ["t"], "url": plain},
            "secure": {"kind": "http", "topics": ["t"], "url": web.url, "tls": {"ca_file": "ca.pem"}},
            "kafka": {"kind": "kafka", "topics": ["t"], "servers": kafka.servers, "topic": "t"},
            "bridge": {"kind": "mqtt", "out": [{"filter": "t"}], "server": f"mqtt://127.0.0.1:{hub.port}", "client_id": "c"},
        }
        for name, settings in kinds.items():
            assert node.api("PUT", name, {**settings, "proxy": proxy.url})[0] < 300
        node.publish_all([("t", b"x")])
        for name in kinds:
            node.wait_delivered(name, 1)
        assert len(web.accepted) == len(read_topic(kafka.servers, "t")) == 1
        assert {one.path for one in proxy.requests} >= {plain, f"localhost:{web.port}", kafka.servers[0], f"127.0.0.1:{hub.port}"}


def test_the_rules_for_addresses_hold_for_the_proxy_and_behind_it(node, proxy):
    for url, through in [(f"http://{node.http}", proxy.url), (proxy.url, f"http://{node.http}")]:
        node.save("out", kind="http", url=url, proxy=through)
        assert "it belongs to this cluster" in node.steps("out", send=True)["resolve"]
    assert proxy.requests == []
    status, problem = node.api("PUT", "out", {"kind": "http", "topics": ["t"], "url": proxy.url, "proxy": "http://ann:kelp@localhost"})
    assert status == 400 and "`proxy`" in problem["detail"] and "kelp" not in problem["detail"]


def test_a_refused_tunnel_is_named(node):
    with HttpTarget() as no_proxy:
        node.save("out", kind="http", url=f"https://localhost:{no_proxy.port}", proxy=no_proxy.url)
        assert "the proxy responded with 501" in node.steps("out")["connect"]


def test_a_file_is_refused_at_saving_without_a_directory_of_secrets(proxy, tmp_path):
    with running(tmp_path) as node:
        for field, more in [("auth.token_file", {"auth": {"kind": "bearer", "token_file": "f"}}),
                            ("headers", {"headers": {"a": "${secret:f}"}})]:
            status, problem = call(node, "PUT", "integrations/out", {"kind": "http", "topics": ["t"], "url": proxy.url, **more})
            assert status == 400 and field in problem["detail"] and "access.secrets_dir" in problem["detail"]
