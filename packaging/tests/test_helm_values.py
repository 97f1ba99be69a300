"""What helm makes of the values of the chart, without a cluster."""

import json
import re
import subprocess
import tomllib

import pytest
import yaml
from containers import run
from control_plane import CHART

GRAFANA = CHART.parents[2] / "grafana"
INGRESS = "ingress.enabled=true,ingress.host=a.example,ingress.tlsSecret=web,ingress.controllerNamespace=proxy"
WEBSOCKET = f"{INGRESS},ingress.websocketHost=b.example,listeners.ws.enabled=true"


def template(values):
    return run("helm", "template", "kelp", CHART, "--set", "image=holdfast", "--set", values)


def render(values):
    """The objects, by their kind and the suffix of their name."""
    documents = filter(None, yaml.safe_load_all(template(values)))
    return {found["kind"] + found["metadata"]["name"].removeprefix("kelp-holdfast"): found for found in documents}


def test_helm_lint_finds_nothing():
    run("helm", "lint", "--strict", CHART, "--set", "image=holdfast")


@pytest.mark.parametrize(("values", "message"), [
    ("image=", "name the image"),
    ("replica=5", "replica"),
    ("replicas=65", "replicas"),
    ("storage.size=50", "size"),
    ("listeners.mqtts.enabled=false", "no listener is enabled"),
    ("listeners.mqtts.port=8083", "is taken"),
    ("listeners.mqtt.enabled=true,listeners.mqtt.kind=mqtts", "cannot have another kind"),
    ("listeners.devices.enabled=true,listeners.devices.port=9000", "needs a kind"),
    ("settings.cluster.tls.ca=other", "the chart decides settings.cluster.tls.ca"),
    ("settings.node_id=1", "the chart decides settings.node_id"),
    ("settings.a b=1", "which is not a key"),
    ("tls.certManager.enabled=true", "needs tls.hosts"),
    (f"{INGRESS},ingress.tlsSecret=", "needs ingress.tlsSecret"),
    (f"{INGRESS},ingress.controllerNamespace=", "needs ingress.controllerNamespace"),
    (f"{INGRESS},ingress.websocketHost=b.example", "needs listeners.ws.enabled"),
    ("service.loadBalancerSourceRanges={192.0.2.0/24}", "needs service.type LoadBalancer"),
    ("service.type=LoadBalancer,service.loadBalancerSourceRanges={office}", "loadBalancerSourceRanges"),
])
def test_a_wrong_value_is_refused_by_name(values, message):
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        template(values)
    assert message in refusal.value.stderr


def test_by_default_only_tls_is_offered_and_no_password_is_taken_in_plain():
    objects = render("service.type=LoadBalancer")
    assert [port["name"] for port in objects["Service"]["spec"]["ports"]] == ["mqtts"]
    assert "plain_login" not in tomllib.loads(objects["ConfigMap"]["data"]["holdfast.toml"])["http"]
    rules = objects["NetworkPolicy"]["spec"]["ingress"]
    assert [rule["ports"] for rule in rules if not rule.get("from")] == [[{"port": "mqtts"}]]


@pytest.mark.parametrize(("kind", "ports"), [
    ("LoadBalancer", ["mqtts"]), ("NodePort", ["mqtts"]), ("ClusterIP", ["mqtts", "ws"])])
def test_the_listener_of_the_ingress_stays_inside_the_cluster(kind, ports):
    objects = render(f"{WEBSOCKET},service.type={kind}")
    assert [port["name"] for port in objects["Service"]["spec"]["ports"]] == ports
    inside = objects["Service-websocket"]
    assert inside["spec"]["type"] == "ClusterIP" and inside["spec"]["ports"] == [{"name": "ws", "port": 8084, "targetPort": "ws"}]
    backend = objects["Ingress"]["spec"]["rules"][1]["http"]["paths"][0]["backend"]["service"]
    assert backend == {"name": inside["metadata"]["name"], "port": {"name": "ws"}}


def test_a_node_port_of_that_listener_is_left_out():
    assert "30084" not in template(f"{WEBSOCKET},service.type=NodePort,listeners.ws.nodePort=30084")


def test_no_load_balancer_is_made_without_a_listener_for_it():
    assert "Service" not in render(f"{WEBSOCKET},service.type=LoadBalancer,listeners.mqtts.enabled=false")


def test_the_load_balancer_gets_its_source_ranges():
    objects = render("service.type=LoadBalancer,service.loadBalancerSourceRanges={192.0.2.0/24,2001:db8::/32}")
    assert objects["Service"]["spec"]["loadBalancerSourceRanges"] == ["192.0.2.0/24", "2001:db8::/32"]


def test_the_notes_name_each_listener_that_is_exposed_without_tls():
    values = f"{WEBSOCKET},image=holdfast,service.type=LoadBalancer,listeners.mqtt.enabled=true"
    notes = run("helm", "install", "kelp", CHART, "--dry-run=client", "--set", values)
    assert re.findall(r"exposes the listener (\w+)", notes) == ["mqtt"]


def test_with_existing_secrets_each_rendering_is_the_same():
    values = "link.existingSecret=a,tls.existingSecret=b,admin.existingSecret=c"
    assert template(values) == template(values)
    assert sorted(re.findall(r'secretName: "(\w+)"', template(values))) == ["a", "b", "c"]


def test_pods_mount_the_certificate_of_cert_manager():
    objects = render("tls.certManager.enabled=true,tls.certManager.issuerRef.name=acme,tls.hosts={a.example,192.0.2.1}")
    volumes = {volume["name"]: volume for volume in objects["StatefulSet"]["spec"]["template"]["spec"]["volumes"]}
    assert objects["Certificate"]["spec"] == {"secretName": volumes["server"]["secret"]["secretName"], "dnsNames": ["a.example"],
                                              "ipAddresses": ["192.0.2.1"], "issuerRef": {"name": "acme"}}
    assert "Secret-server" not in objects


def test_each_node_is_scraped_once_under_the_job_that_the_alerts_expect():
    objects = render("serviceMonitor.enabled=true,alerts.enabled=true,dashboard.enabled=true")
    alerts = (GRAFANA / "alerts.yml").read_text()
    assert objects["PrometheusRule"]["spec"] == yaml.safe_load(alerts)
    dashboard, = objects["ConfigMap-dashboard"]["data"].values()
    assert json.loads(dashboard) == json.loads((GRAFANA / "overview.json").read_text())
    monitor = objects["ServiceMonitor"]["spec"]
    selector = monitor["selector"]["matchLabels"].items()
    service, = (found for found in objects.values() if selector <= found["metadata"]["labels"].items())
    assert service["spec"]["publishNotReadyAddresses"]
    assert re.fullmatch(re.search(r'up\{job=~"(.*?)"', alerts)[1], service["metadata"]["labels"][monitor["jobLabel"]])
