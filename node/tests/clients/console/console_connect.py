"""The page "Connect a device" of a cluster behind a load balancer."""

import socket

import pytest
from broker import holdfast
from tab import Tab, chromium, expect

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only")]


def test_the_examples_name_the_balancer_and_the_ca_of_the_certificate(tmp_path):
    certs = tmp_path / "certs"
    holdfast("cert", "server", "--out", certs, "--hosts", "mqtt.example,kelp-1,kelp-2,kelp-3")
    cluster = Cluster(tmp_path)
    with socket.create_server(("127.0.0.2", 0)) as free:
        port = free.getsockname()[1]
    for number, node in enumerate(cluster.nodes, 2):
        node.config = f'''
            [listener.devices]
            kind = "mqtts"
            address = "127.0.0.{number}:{port}"
            cert = ["{certs}/server.pem"]
            key = ["{certs}/server.key"]
            proxy_from = ["127.0.0.1"]
        '''
    try:
        cluster.start()
        with chromium() as browser:
            tab = Tab.of_operator(browser, cluster.nodes[0])
            tab.open("connect")
            expect(tab.row(f"mqtts://mqtt.example:{port}")).to_contain_text(["3 nodes"])
            example = tab.page.locator("#example")
            expect(example).to_contain_text("-h mqtt.example ")
            expect(example).to_contain_text("--cafile ca.pem")
            tab.sees("Devices need the ca.pem")
            assert not tab.faults
    finally:
        cluster.stop()
