"""The Helm chart, installed by helm into a real control plane. Its pods are a cluster."""

import itertools
import json
import pathlib
import re
import shutil
import subprocess
import urllib.request

import pytest
import yaml
from containers import run
from control_plane import CHART, UNVERIFIED, ControlPlane, Kubelet, Release, answers, wait_for

NAMESPACES = (f"test-{number}" for number in itertools.count())
BACKUP = {"enabled": True, "url": "s3://bucket/", "schedule": "@daily"}


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory):
    plane = ControlPlane(tmp_path_factory.mktemp("control-plane"))
    try:
        plane.start()
        yield plane
    finally:
        plane.close()


@pytest.fixture
def release(control_plane):
    return Release(control_plane, next(NAMESPACES))


@pytest.fixture
def pods(release, make, tmp_path):
    return Kubelet(release, make, tmp_path)


def identity(pod):
    """Cluster and node number of a pod, or None if it belongs to no cluster."""
    file = pod.volumes["/var/lib/holdfast"] / "IDENTITY"
    return json.loads(file.read_text()) if file.exists() else None


def numbers(pods):
    return [identity(pods[ordinal])["node_id"] for ordinal in range(len(pods.containers))]


def mosquitto(program, pod, *arguments):
    """Runs a client over TLS, as through `kubectl port-forward`."""
    return run("nsenter", "--target", pod.process.pid, "--net", program, "-h", "localhost", "-p", 8883, "-q", 1, "-t", "kelp",
               "--cafile", pod.volumes["/etc/holdfast/server"] / "ca.crt", *arguments, timeout=60)


def store_message(pod):
    """Stores a user and a retained message. Returns a function that says whether a pod serves both."""
    pod.run("role", "set", "app", "--allow", "#")
    password = re.search(r"password, shown only now: (\S+)", pod.run("user", "add", "ann", "--role", "app"))[1]
    mosquitto("mosquitto_pub", pod, "-u", "ann", "-P", password, "-r", "-m", "deep")
    return lambda other: mosquitto("mosquitto_sub", other, "-u", "ann", "-P", password, "-C", 1) == "deep\n"


def lose_volumes(release, pods, *ordinals):
    for ordinal in ordinals:
        pods[ordinal].close()
        # The controller creates both again, and kubectl may wait for the new ones.
        release.run("kubectl", "delete", "--wait=false", f"pvc/data-holdfast-{ordinal}", f"pod/holdfast-{ordinal}")


def lose_cluster(release, pods, kinds):
    """Deletes the release and these kinds of objects. Returns the folder of the claim of restore.yaml, and its pod."""
    release.run("helm", "uninstall", "holdfast")
    for container in pods.containers.values():
        container.close()
    pods.wait_for("the pods are gone", lambda: not pods.containers)
    release.run("kubectl", "delete", kinds, "--all")
    claim, pod = yaml.safe_load_all((CHART.parents[1] / "kubernetes/restore.yaml").read_text())
    del claim["metadata"]["namespace"]
    return release.run("kubectl", "apply", "-f-", "-ojsonpath={.metadata.uid}", stdin=json.dumps(claim)), pod


def run_backup_job(release, pod, make, folder):
    """Runs the container of the CronJob with a token from `pod`. The bucket is a volume here."""
    job = release.call("cronjobs/holdfast-backup", group="apis/batch/v1")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    token = json.loads(pod.run("token", "new", "night", "--role", "admin", "--json"))["token"]
    (container,), (volume,) = job["containers"], job["volumes"]
    (folder / "trusted").mkdir()
    for item in volume["secret"]["items"]:
        (folder / "trusted" / item["path"]).write_text(release.secrets()[volume["secret"]["secretName"]][item["key"]])
    command = [word.replace("s3://bucket/", "/bucket/night") for word in container["args"]]
    mounts = {"/bucket": "bucket", container["volumeMounts"][0]["mountPath"]: "trusted"}
    backup = make({"HOLDFAST_TOKEN": token}, mounts, command).start()
    assert backup.wait_end() == 0, backup.log()


def test_an_upgrade_from_the_chart_without_tls_keeps_each_pod_ready_in_its_turn(release, pods, make, tmp_path):
    run("git", "archive", "--output", tmp_path / "old.tar", "7d4bb589", "packaging/helm", "grafana", cwd=CHART.parents[2])
    shutil.unpack_archive(tmp_path / "old.tar", tmp_path / "old")
    release.install(tmp_path / "old/packaging/helm/holdfast", backup=BACKUP)
    pods.roll_out()
    serves_message, old = store_message(pods[0]), pods.pods["holdfast-0"]
    assert answers(f"http://{pods[0].host}:8083/readyz")
    release.upgrade("replicas=3")
    # Pod 0 restarts before its turn: with the new ConfigMap, and its old probes.
    pods.restart("holdfast-0")
    wait_for("pod 0 is ready again", lambda: pods.is_ready("holdfast-0"))
    assert pods.pods["holdfast-0"] is old
    pods.roll_out()
    assert not any(answers(f"http://{pod.host}:8083/readyz") for pod in pods.containers.values())
    assert serves_message(pods[2])
    run_backup_job(release, pods[0], make, tmp_path)


def test_the_backup_job_verifies_a_certificate_without_the_names_of_the_pods(release, pods, make, tmp_path):
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key", "-out", "cert", "-subj", "/CN=mqtt.example",
        "-addext", "subjectAltName=DNS:mqtt.example", "-addext", "basicConstraints=CA:FALSE", cwd=tmp_path)
    release.run("kubectl", "create", "secret", "tls", "holdfast-bought", "--cert", tmp_path / "cert", "--key", tmp_path / "key")
    release.install(replicas=1, tls={"existingSecret": "holdfast-bought"}, backup=BACKUP)
    pods.roll_out()
    run_backup_job(release, pods[0], make, tmp_path)


def test_three_secured_nodes_keep_secrets_and_data_over_an_upgrade_and_a_new_install(release, pods):
    release.install()
    pods.roll_out()
    assert numbers(pods) == [1, 2, 3]
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        mosquitto("mosquitto_pub", pods[0], "-m", "anonymous")
    assert "not authorised" in refusal.value.stderr
    with pytest.raises(urllib.error.HTTPError, match="401|403"):
        urllib.request.urlopen(f"https://{pods[0].host}:8083/metrics", context=UNVERIFIED)
    serves_message = store_message(pods[0])

    secrets = release.secrets()
    for name, pod in pods.containers.items():
        files = pathlib.Path(f"/proc/{pod.process.pid}/root/etc/holdfast").rglob("*")
        keys = {text for file in files if file.is_file() and "PRIVATE KEY" in (text := file.read_text())}
        assert keys == {secrets["holdfast-link"][f"{name}.key"], secrets["holdfast-server"]["tls.key"]}
        assert "authority" not in json.dumps(pods.pods[name])

    before = set(pods.containers.values())
    release.upgrade("settings.mqtt.receive_maximum=500")
    pods.roll_out()
    assert not before & set(pods.containers.values()), "new settings restart each pod"
    assert release.secrets() == secrets and serves_message(pods[1])

    release.run("helm", "uninstall", "holdfast")
    pods.wait_for("the pods are gone", lambda: not pods.containers)
    release.install()
    pods.roll_out()
    assert release.secrets() == secrets and numbers(pods) == [1, 2, 3] and serves_message(pods[2])


def test_replicas_rise_at_once_and_fall_only_after_the_removal(release, pods):
    release.install()
    pods.roll_out()
    serves_message, founders = store_message(pods[0]), set(pods.containers.values())
    release.upgrade("replicas=5")
    pods.roll_out()
    grown = numbers(pods)
    assert [number % 100 for number in grown] == [1, 2, 3, 4, 5] and serves_message(pods[3])
    assert "holdfast-3 still serves" in release.upgrade("replicas=3", succeeds=False)
    for ordinal in (4, 3):
        pods[0].run("drain", str(grown[ordinal]))
        pods[0].run("remove", str(grown[ordinal]))
    pods.sync()
    release.upgrade("replicas=3")
    pods.roll_out()
    release.run("kubectl", "delete", "pvc", "data-holdfast-3", "data-holdfast-4")
    release.upgrade("replicas=4")
    pods.roll_out()
    assert numbers(pods)[3] > max(grown) and serves_message(pods[3])
    assert founders < set(pods.containers.values()), "scaling restarts no pod"


def test_a_pod_without_its_volume_returns_with_a_spare_number(release, pods):
    release.install(link={"numbersPerPod": 2})
    pods.roll_out()
    serves_message = store_message(pods[0])
    lose_volumes(release, pods, 1)
    pods.roll_out()
    assert numbers(pods) == [1, 102, 3] and serves_message(pods[1])
    pods.wait_for("node 2 is removed", lambda: "is removed" in pods[0].run("remove", "2", check=False))
    pods.wait_for("node 102 has all votes", lambda: re.search(r"^ *102 +\S+ +alive +\d+ +25 ", pods[0].run("status"), re.M))
    assert '"cluster link: connection ended","node":"n102"' not in pods[0].log(), "dialing node 2 has cut the link to node 102"

    # A number below that of another node serves too, and it is the last one of pod 0.
    lose_volumes(release, pods, 0)
    pods.roll_out()
    assert numbers(pods) == [101, 102, 3] and serves_message(pods[0])
    pods.wait_for("node 1 is removed", lambda: "is removed" in pods[1].run("remove", "1", check=False))
    pods.wait_for("node 101 has all votes", lambda: re.search(r"^ *101 +\S+ +alive +\d+ +25 ", pods[1].run("status"), re.M))
    lose_volumes(release, pods, 0)
    pods.wait_for("pod 0 is refused", lambda: len(pods.containers) == 3 and "refused this node" in pods[0].log())
    release.upgrade("link.numbersPerPod=3")
    release.run("kubectl", "delete", "--wait=false", "pod", "holdfast-0")
    pods.roll_out()
    assert numbers(pods) == [201, 102, 3] and serves_message(pods[0])


@pytest.mark.parametrize(("replicas", "lost"), [(3, (0, 1)), (4, (0, 1, 2))])
def test_without_a_majority_nothing_is_founded_or_removed(release, pods, replicas, lost):
    release.install(replicas=replicas)
    pods.roll_out()
    survivor = pods[replicas - 1]
    lose_volumes(release, pods, *lost)
    waits = f"joining cluster {identity(survivor)['cluster_id']}"
    pods.wait_for("the empty pods keep waiting",
                  lambda: len(pods.containers) == replicas and all(pods[ordinal].log().count(waits) > 2 for ordinal in lost))
    assert not any(identity(pods[ordinal]) for ordinal in lost) and not any(map(pods.is_ready, pods.containers))
    with pytest.raises(AssertionError, match="majority|not serv(e|ing)"):
        survivor.run("remove", "1", "--wait", "5")


def test_a_backup_of_one_node_is_restored_as_three_with_new_secrets(release, pods, tmp_path):
    release.install(replicas=1)
    pods.roll_out()
    serves_message = store_message(pods[0])
    pods[0].run("backup", "--out", "/var/lib/holdfast/backup")
    backup = pods[0].volumes["/var/lib/holdfast"] / "backup"
    release.upgrade("replicas=3")
    pods.roll_out()
    assert serves_message(pods[2])

    claim, _ = lose_cluster(release, pods, "pvc,secret")
    backup.rename(tmp_path / claim)
    release.install()
    pods.roll_out()
    assert serves_message(pods[2])


@pytest.mark.parametrize("is_number_forgotten", [False, True])
def test_a_backup_of_the_cron_job_from_another_pod_is_restored_to_pod_0(release, pods, make, tmp_path, is_number_forgotten):
    release.install(backup=BACKUP)
    pods.roll_out()
    serves_message = store_message(pods[0])
    assert "cannot change while pods serve" in release.upgrade("link.restoredNode=2", succeeds=False)
    pods[0].stop()
    pods.wait_for("pod 1 is ready", lambda: pods.is_ready("holdfast-1"))
    run_backup_job(release, pods[1], make, tmp_path)

    claim, restore_pod = lose_cluster(release, pods, "pvc")
    command = [word if word != "-" else "/bucket/night" for word in restore_pod["spec"]["containers"][0]["args"]]
    restore = make(None, {"/bucket": "bucket", "/data": claim}, command).start()
    assert restore.wait_end() == 0 and " records of node 2 " in restore.log()
    if is_number_forgotten:
        release.install()
        pods.wait_for("pod 0 names the number", lambda: len(pods.containers) == 3 and "certificate of node 2" in pods[0].log())
        release.upgrade("link.restoredNode=2")
        release.run("kubectl", "delete", "--wait=false", "pod", "--all")
    else:
        release.install(link={"restoredNode": 2})
    pods.roll_out()
    assert numbers(pods) == [2, 102, 103] and serves_message(pods[2])

    secrets = release.secrets()
    release.upgrade("link.restoredNode=0")
    assert release.secrets() == secrets, "the secret remembers the number"


def test_the_values_of_the_manual_give_listeners_and_a_login_behind_the_ingress(release, pods):
    manual = (CHART.parents[2] / "docs/guides/helm.md").read_text()
    release.install(replicas=1, **yaml.safe_load(re.search(r"```yaml\n(.*?)```", manual, re.S)[1]))
    pods.roll_out()
    sockets = run("nsenter", "--target", pods[0].process.pid, "--net", "ss", "-Hltn")
    assert set(re.findall(r"0\.0\.0\.0:(\d+)", sockets)) == {"8083", "8084", "8883", "8884"}

    def logs_in(host, password):
        headers = {"Host": "console.example", "Origin": f"https://{host}", "Content-Type": "application/json"}
        body = json.dumps({"name": "admin", "password": password}).encode()
        return answers(urllib.request.Request(f"https://{pods[0].host}:8083/api/v1/login", body, headers), context=UNVERIFIED)

    password = release.secrets()["holdfast-admin"]["password"]
    pods.wait_for("admin logs in", lambda: logs_in("console.example", password))
    assert not logs_in("other.example", password) and not logs_in("console.example", "wrong password")


def test_no_upgrade_replaces_an_authority(release):
    release.install()
    before = release.secrets()["holdfast-server"]
    release.upgrade("tls.hosts={mqtt.example,192.0.2.1}")
    after = release.secrets()["holdfast-server"]
    names = run("openssl", "x509", "-noout", "-ext", "subjectAltName", input=after["tls.crt"])
    assert "DNS:mqtt.example" in names and "IP Address:192.0.2.1" in names and after["ca.crt"] == before["ca.crt"]
    assert "cannot fall below 100" in release.upgrade("link.numbersPerPod=50", succeeds=False)
    for secret in ("holdfast-link-authority", "holdfast-server-authority"):
        release.run("kubectl", "delete", "secret", secret)
        assert f"{secret} is missing" in release.upgrade("replicas=3", succeeds=False)


def test_secrets_that_were_rendered_once_serve_a_later_install(release, pods):
    templates = (f"-stemplates/{name}.yaml" for name in ("link-certificates", "server-certificate", "admin-password"))
    rendered = release.run("helm", "template", "holdfast", CHART, "--set", "image=holdfast,replicas=9", *templates)
    release.run("kubectl", "create", "-f", "-", stdin=rendered)
    names = {"link": "holdfast-link", "tls": "holdfast-server", "admin": "holdfast-admin"}
    release.install(**{value: {"existingSecret": name} for value, name in names.items()})
    pods.roll_out()
    assert store_message(pods[0])(pods[1])


def test_a_mistake_in_the_settings_stops_only_the_highest_pod(release, pods):
    release.install()
    pods.roll_out()
    release.upgrade("settings.mqtt.receive_maximum=0")
    pods.wait_for("pod 2 has ended", lambda: len(pods.containers) == 3 and pods[2].process.poll() == 2)
    assert "mqtt.receive_maximum" in pods[2].log()
    pods.sync()
    assert store_message(pods[0])(pods[1])
    release.upgrade("settings.mqtt.receive_maximum=1")
    release.run("kubectl", "delete", "--wait=false", "--ignore-not-found", "pod", "holdfast-2")
    pods.roll_out()
    release.run("kubectl", "rollout", "status", "statefulset/holdfast")


def test_an_upgrade_renews_only_a_server_certificate_in_its_last_year(release):
    def upgraded(values):
        release.upgrade(values)
        return release.secrets()["holdfast-server"]

    release.install(tls={"days": 364}, serviceAccount={"create": True},
                    kafka={"enabled": True, "domain": "k.example", "service": {"type": "LoadBalancer"}})
    first = release.secrets()["holdfast-server"]
    renewed = upgraded("tls.days=366")
    assert renewed["tls.crt"] != first["tls.crt"] and renewed["ca.crt"] == first["ca.crt"]
    assert upgraded("tls.days=824") == renewed
    # Earlier charts have not stored the end.
    release.call("secrets/holdfast-server", {"data": {"expires": None}})
    assert upgraded("replicas=4")["tls.crt"] == renewed["tls.crt"]
