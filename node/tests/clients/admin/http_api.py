"""The HTTP side: health, metrics and the admin API."""

import pytest

pytestmark = pytest.mark.usefixtures("holdfast_only")


def get(broker, path):
    status, kind, body = broker.get(path)
    assert (status, kind.split(";")[0]) == (200, "application/json"), (path, status, body)
    return body


def test_health_and_readiness_answer(shared):
    assert shared.get("/healthz")[0] == 200
    assert shared.get("/readyz")[0] == 200


def test_metrics_are_prometheus_text_and_name_no_client(shared, connect, name):
    client = connect(name)
    client.subscribe(f"{name}/a", 1)
    client.publish(f"{name}/a", "x", 1)
    status, kind, body = shared.get("/metrics")
    assert (status, kind.split(";")[0]) == (200, "text/plain")
    names = {line.split("{")[0].split(" ")[0] for line in body.splitlines() if line and line[0] != "#"}
    assert names and all(metric.startswith("holdfast_") for metric in names), names
    assert name not in body


def test_the_cluster_is_described(shared):
    cluster = get(shared, "/api/v1/cluster")
    assert {"cluster_id", "node_id", "nodes", "partitions"} <= set(cluster)
    assert len(cluster["nodes"]) == 1
    assert {"id", "address", "state", "version"} <= set(cluster["nodes"][0])
    for partition in cluster["partitions"]:
        assert {"id", "leader", "term", "replicas", "first_offset", "next_offset", "committed"} <= set(partition)
        assert partition["leader"] == cluster["node_id"]


def test_the_api_describes_itself(shared):
    paths = get(shared, "/api/v1/openapi.json")["paths"]
    assert {"/healthz", "/readyz", "/metrics", "/api/v1/cluster", "/api/v1/clients/{client_id}"} <= set(paths)


def test_sigterm_stops_with_exit_code_0_and_tells_clients(own, connect):
    client = connect(broker=own)
    assert own.stop() == 0
    assert client.wait_closed().value == 0x8B
