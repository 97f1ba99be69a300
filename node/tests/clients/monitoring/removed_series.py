"""The metric series of an integration, a topic rule, a view or a provider end when it is removed."""

import pytest
from access_api import attempt, enter, put, store
from broker import call, until
from http_target import HttpTarget
from integration_api import Integration, running
from kafka_clients import LISTENER, by_confluent, put_view

pytestmark = pytest.mark.usefixtures("holdfast_only")
PATHS = {"integration": "integrations", "rule": "access/topic_rules", "view": "kafka/views", "provider": "access/providers"}


def labels(node, name):
    """The labels that have this value in any series."""
    text = call(node, "GET", "/metrics")[1]
    return {label for label in PATHS if f'{label}="{name}"' in text}


def test_series_end_with_what_they_are_named_after(tmp_path):
    with running(tmp_path, LISTENER) as node, HttpTarget() as target:
        pump = enter(node, "pump")
        for name in ("gone", "kept"):
            put_view(node, name, "t/#")
            put(node, f"topic_rules/{name}", {"filter": name, "require": "payload.speed < 1"})
            Integration(node, name).to_http(target)
            assert store(pump, name, b"{}") == 0x99
            store(pump, "t/1", b"1")
            assert by_confluent(node, name)
        for name in ("gone", "kept"):
            put(node, f"providers/{name}", {"scram": {}})
        attempt(node, "stranger", ("stranger", "secret"))
        assert labels(node, "gone") == set(PATHS)
        for path in PATHS.values():
            assert call(node, "DELETE", f"{path}/gone")[0] < 300
        until(lambda: labels(node, "gone"), lambda found: not found)
        assert labels(node, "kept") == set(PATHS)
