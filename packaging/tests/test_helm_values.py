"""What helm makes of the values of the chart, without a cluster."""

import base64
import json
import re
import shutil
import subprocess
import tomllib

import pytest
import yaml
from containers import run
from control_plane import CHART

GRAFANA = CHART.parents[2] / "grafana"
INGRESS = "ingress.enabled=true,ingress.host=a.example,ingress.tlsSecret=web,ingress.controllerNamespace=proxy"
WEBSOCKET = f"{INGRESS},ingress.websocketHost=b.example,listeners.ws.enabled=true"


def template(values, *flags):
    return run("helm", "template", "kelp", CHART, "--set", "image=holdfast", "--set", values, *flags)


def render(values, *flags):
    """The objects, by their kind and the suffix of their name."""
    documents = filter(None, yaml.safe_load_all(template(values, *flags)))
    return {found["kind"] + found["metadata"]["name"].removeprefix("kelp-holdfast"): found for found in documents}


def test_helm_lint_finds_nothing():
    run("helm", "lint", "--strict", CHART, "--set", "image=holdfast")


@pytest.mark.parametrize(("values", "message"), [
    ("image=", "name the image"),
    ("replica=5", "replica"),
    ("replicas=65", "replicas"),
    ("storage.size=50", "size"),
    ("backup.enabled=true", "needs backup.url"),
    ("backup.url=s3://key:secret@bucket/", "url"),
    ("listeners.mqtts.enabled=false", "no listener is enabled"),
    ("listeners.mqtts.port=8083", "is taken"),
    ("listeners.mqtt.enabled=true,listeners.mqtt.kind=mqtts", "cannot have another kind"),
    ("listeners.devices.enabled=true,listeners.devices.port=9000", "needs a kind"),
    ("settings.cluster.tls.ca=other", "the chart decides settings.cluster.tls.ca"),
    ("settings.node_id=1", "the chart decides settings.node_id"),
    ("settings.a b=1", "which is not a key"),
    ("service.loadBalancerClass=a.example/b", "needs service.type LoadBalancer"),
    ("fullnameOverride=A.b", "fullnameOverride"),
    (r"podLabels.app\.kubernetes\.io/name=other", "leave it out of podLabels"),
    ("kafka.enabled=true,kafka.port=8883", "kafka.port is taken"),
    ("kafka.enabled=true,kafka.service.type=LoadBalancer", "need kafka.domain"),
    ("kafka.enabled=true,kafka.service.type=LoadBalancer,kafka.domain=k.example,kafka.tls=false", "kafka.tls"),
    ("tls.certManager.enabled=true", "needs tls.hosts"),
    ("tls.existingSecret=own,serviceMonitor.enabled=true", "add `tls: {hosts: [NAME]}`"),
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
    backend = objects["Ingress-websocket"]["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]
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


def test_the_pod_of_a_backup_reaches_the_nodes_and_is_none_of_them():
    assert "CronJob-backup" not in render("replicas=2")
    objects = render("replicas=2,backup.enabled=true,backup.url=s3://bucket/night/")
    pod = objects["CronJob-backup"]["spec"]["jobTemplate"]["spec"]["template"]
    nodes = ",".join(f"https://kelp-holdfast-{number}.kelp-holdfast-nodes.default.svc:8083" for number in range(2))
    assert pod["spec"]["containers"][0]["args"][:5] == ["backup", "--out", "s3://bucket/night/", "--http", nodes]
    labels = pod["metadata"]["labels"]
    assert not objects["Service-nodes"]["spec"]["selector"].items() <= labels.items()
    assert {"from": [{"podSelector": {"matchLabels": labels}}],
            "ports": [{"port": 8083}]} in objects["NetworkPolicy"]["spec"]["ingress"]


def test_the_job_of_a_backup_takes_the_files_of_the_manual_and_more_flags(tmp_path):
    manual = (CHART.parents[2] / "docs/guides/helm-operating.md").read_text()
    (tmp_path / "values").write_text(re.search(r"```yaml\n(backup:.*?)```", manual, re.S)[1])
    text = run("helm", "template", CHART, "--values", tmp_path / "values", "--show-only", "templates/backup.yaml", "--set",
               "image=holdfast,backup.enabled=true,backup.url=s3://bucket/,backup.extraArgs={--part-size,512MiB}")
    pod = yaml.safe_load(text)["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    container, = pod["containers"]
    assert container["args"][0] == "backup" and container["args"][-2:] == ["--part-size", "512MiB"]
    assert pod["volumes"][1:] == [{"name": "s3", "configMap": {"name": "holdfast-s3"}}]
    assert container["volumeMounts"][1:] == [{"name": "s3", "mountPath": "/etc/s3", "readOnly": True}]


def test_the_nodes_expect_the_backups_of_the_cron_job():
    backup = "backup.enabled=true,backup.url=s3://bucket/night/"
    assert environment_of(render(backup))["HOLDFAST_BACKUP_SCHEDULE"] == "0 3 * * *"
    assert "HOLDFAST_BACKUP_SCHEDULE" not in environment_of(render("replicas=3"))
    assert "HOLDFAST_BACKUP_SCHEDULE" not in environment_of(render(f"{backup},settings.backup.schedule=@weekly"))


@pytest.mark.parametrize(("restored", "expected"), [
    (0, [{1, 101}, {2, 102}]), (101, [{1, 101}, {2, 102}]), (2, [{1, 101, 2}, {102}]), (70, [{1, 101, 70}, {2, 102}])])
def test_only_pod_0_may_be_the_restored_node(restored, expected):
    secret = render(f"replicas=2,link.numbersPerPod=2,link.restoredNode={restored}")["Secret-link"]["data"]
    pems = (base64.b64decode(secret[f"kelp-holdfast-{ordinal}.pem"]).decode() for ordinal in range(2))
    names = (run("openssl", "x509", "-noout", "-ext", "subjectAltName", input=pem) for pem in pems)
    assert [set(map(int, re.findall(r"node-(\d+)", one))) for one in names] == expected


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


def settings_of(objects):
    return tomllib.loads(objects["ConfigMap"]["data"]["holdfast.toml"])


def environment_of(objects):
    container, = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    return {variable["name"]: variable.get("value") for variable in container["env"]}


def ask_certificate(objects, *arguments):
    pem = base64.b64decode(objects["Secret-server"]["data"]["tls.crt"]).decode()
    return subprocess.run(["openssl", "x509", "-noout", *arguments], input=pem, capture_output=True, text=True).stdout


def test_the_server_certificate_is_short_enough_for_apple():
    objects = render("replicas=1")
    assert "will expire" in ask_certificate(objects, "-checkend", str(825 * 86400))
    assert "will not expire" in ask_certificate(objects, "-checkend", str(823 * 86400))


@pytest.mark.parametrize(("values", "domain"), [
    ("replicas=3", "kelp-holdfast-nodes.default.svc.cluster.local"),
    ("kafka.domain=k.example,kafka.service.type=LoadBalancer", "k.example")])
def test_each_pod_has_an_address_for_kafka_that_its_certificate_names(values, domain):
    objects = render(f"kafka.enabled=true,service.type=LoadBalancer,{values}")
    assert settings_of(objects)["listeners"]["kafkas"] == "0.0.0.0:9093"
    assert environment_of(objects)["HOLDFAST_LISTENERS_KAFKA_ADVERTISE"] == f"$(POD_NAME).{domain}"
    for host in (f"kelp-holdfast-2.{domain}", "kelp-holdfast-kafka"):
        assert "does match" in ask_certificate(objects, "-checkhost", host)
    assert {"port": 9093} in objects["NetworkPolicy"]["spec"]["ingress"][0]["ports"]
    assert [port["name"] for port in objects["Service"]["spec"]["ports"]] == ["mqtts"]
    own = [found["spec"]["selector"]["statefulset.kubernetes.io/pod-name"] for name, found in objects.items() if "kafka-" in name]
    assert own == [f"kelp-holdfast-{ordinal}" for ordinal in range(3) if "domain" in values]


def test_the_http_port_has_tls_and_only_a_new_pod_gets_it():
    objects = render(INGRESS)
    assert environment_of(objects)["HOLDFAST_HTTP_TLS"] == "true" and list(settings_of(objects)["http"]) == ["hosts"]
    container, = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    probes = [probe["httpGet"] for name, probe in container.items() if name.endswith("Probe")]
    assert [(probe["scheme"], probe["port"]) for probe in probes] == [("HTTPS", "http-tls")] * 3
    assert {"name": "http-tls", "containerPort": 8083} in container["ports"]
    for service in ("Service-console", "Service-nodes"):
        assert objects[service]["spec"]["ports"][-1]["targetPort"] == "http-tls"
    for host in ("kelp-holdfast-console", "kelp-holdfast-7.kelp-holdfast-nodes.default.svc", "kelp-holdfast.default.svc"):
        assert "does match" in ask_certificate(objects, "-checkhost", host)


@pytest.mark.parametrize(("values", "secret", "flag", "file", "name"), [
    ("replicas=3", "kelp-holdfast-server", "--ca", "ca.crt", "kelp-holdfast.default.svc"),
    ("tls.existingSecret=own,tls.hosts={*.example}", "own", "--node-cert", "tls.crt", "holdfast.example"),
    ("tls.certManager.enabled=true,tls.certManager.issuerRef.name=acme,tls.hosts={m.example}", "kelp-holdfast-issued",
     "--node-cert", "tls.crt", "m.example")])
def test_the_clients_of_the_http_port_verify_it(values, secret, flag, file, name):
    objects = render(f"{values},{INGRESS},serviceMonitor.enabled=true,backup.enabled=true,backup.url=s3://bucket/",
                     "--api-versions", "traefik.io/v1alpha1/ServersTransport")
    job = objects["CronJob-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    assert job["containers"][0]["args"][5:] == [flag, f"/etc/holdfast/server/{file}"]
    assert [volume["secret"] for volume in job["volumes"]] == [{"secretName": secret, "items": [{"key": file, "path": file}]}]
    endpoint, = objects["ServiceMonitor"]["spec"]["endpoints"]
    assert (endpoint["port"], endpoint["scheme"]) == ("https", "https")
    assert endpoint["tlsConfig"] == {"serverName": name, "ca": {"secret": {"name": secret, "key": file}}}
    assert objects["ServersTransport-console"]["spec"] == {"serverName": name, "rootCAsSecrets": [secret]}
    assert list(objects["Service-console"]["metadata"]["annotations"].values()) == ["default-kelp-holdfast-console@kubernetescrd"]


def test_only_the_ingress_of_the_console_uses_tls_to_the_pods():
    objects = render(rf"{WEBSOCKET},ingress.annotations.team=iot,ingress.annotations.cert-manager\.io/issuer=acme")
    console = {key.rpartition("/")[2]: value for key, value in objects["Ingress"]["metadata"]["annotations"].items()}
    assert console == {"team": "iot", "issuer": "acme", "backend-protocol": "HTTPS", "proxy-ssl-verify": "on",
                       "proxy-ssl-secret": "default/kelp-holdfast-server", "proxy-ssl-name": "kelp-holdfast.default.svc"}
    assert objects["Ingress"]["spec"]["tls"][0]["hosts"] == ["a.example", "b.example"]
    assert objects["Ingress-websocket"]["metadata"]["annotations"] == {"team": "iot"}
    assert "ServersTransport-console" not in objects


def test_the_console_needs_no_ready_pod_and_knows_its_names():
    objects = render("replicas=3")
    assert objects["Service-console"]["spec"]["publishNotReadyAddresses"]
    names = {f"kelp-holdfast-{name}.default.svc.cluster.local" for name in ("console", "2.kelp-holdfast-nodes")}
    assert names <= set(settings_of(objects)["http"]["hosts"])
    assert objects["StatefulSet"]["spec"]["template"] == render("replicas=5")["StatefulSet"]["spec"]["template"]


def test_with_ipv6_no_listener_is_only_for_ipv4():
    values = "ipv6=true,kafka.enabled=true,listeners.mqtt.enabled=true"
    assert "0.0.0.0" not in template(values)
    assert environment_of(render(values))["HOLDFAST_LISTENERS_HTTP"] == "[::]:8083"


def test_labels_service_account_and_class_reach_their_objects():
    objects = render("podLabels.team=iot,serviceAccount.create=true,service.type=LoadBalancer,service.loadBalancerClass=a/b")
    spec = objects["StatefulSet"]["spec"]
    assert spec["template"]["metadata"]["labels"].items() - spec["selector"]["matchLabels"].items() == {("team", "iot")}
    assert spec["template"]["spec"]["serviceAccountName"] == objects["ServiceAccount"]["metadata"]["name"]
    assert objects["Service"]["spec"]["loadBalancerClass"] == "a/b"
    assert "ServiceAccount" not in render("serviceAccount.name=own")


def test_subcharts_have_a_condition_and_their_own_names_and_pods(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/holdfast")
    enabled = {"east": True, "west": True, "north": False}
    dependencies = [{"name": "holdfast", "version": "0.0.0", "alias": name, "condition": f"{name}.enabled"} for name in enabled]
    values = {name: {"enabled": is_on, "image": "holdfast", "fullnameOverride": name} for name, is_on in enabled.items()}
    parent = {"apiVersion": "v2", "name": "plant", "version": "1.0.0", "dependencies": dependencies}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    (tmp_path / "values.yaml").write_text(json.dumps(values | {"global": {"site": "a"}}))
    objects = list(filter(None, yaml.safe_load_all(run("helm", "template", "kelp", tmp_path))))
    assert {found["metadata"]["name"].split("-")[0] for found in objects} == {"east", "west"}
    east, west = (found["spec"]["selector"] for found in objects if found["kind"] == "StatefulSet")
    assert east != west
