"""The health check warns early of a long-lived certificate, such as that of the Helm chart."""

import pytest
from broker import call, until
from integration_api import TIME_LIMIT
from target_node import TargetNode

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def test_only_a_long_lived_certificate_is_reported_90_days_ahead(tmp_path):
    node = TargetNode(tmp_path)
    for name, days, age in [("long", 89, 735), ("short", 30, 60)]:
        (tmp_path / name).mkdir()
        node.signed_tls(tmp_path / name, name, days, age)
        (tmp_path / name / "server.pem").rename(tmp_path / f"{name}.pem")
    node.config += (f'listeners.mqtts = "127.0.0.1:0"\ntls.cert = ["{tmp_path}/long.pem", "{tmp_path}/short.pem"]\n'
                    f'tls.key = ["{tmp_path}/long/server.key", "{tmp_path}/short/server.key"]\n')
    with node:
        assert "long.pem" in until(lambda: str(call(node, "GET", "health")[1]), lambda health: "certificate_ends" in health)
