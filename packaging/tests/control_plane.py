"""A real control plane of Kubernetes on loopback, and a stand-in for the kubelet that runs its pods with containers.py.

There is no scheduler and no proxy, so services, network policies and affinities are validated but have no effect.
"""

import base64
import http.client
import json
import pathlib
import re
import secrets
import shutil
import ssl
import subprocess
import time
import urllib.request

from containers import run

CHART = pathlib.Path(__file__).resolve().parents[1] / "helm/holdfast"
SERVER = "https://127.0.0.1:6443"
PATIENCE_SECONDS = 300
# The probes of a kubelet verify no certificate.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def wait_for(what, is_true):
    until = time.monotonic() + PATIENCE_SECONDS
    while not is_true():
        assert time.monotonic() < until, f"never: {what}"
        time.sleep(0.5)


def answers(request, **options):
    try:
        with urllib.request.urlopen(request, timeout=5, **options):
            return True
    except (OSError, http.client.HTTPException):
        return False


class ControlPlane:
    """etcd, the API server and the controllers of StatefulSets."""

    def __init__(self, folder):
        self.folder, self.processes = folder, []
        self.token, self.config = secrets.token_hex(), folder / "kubeconfig"

    def start(self):
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key", "-out", "cert", "-subj", "/CN=api",
            "-addext", "subjectAltName=IP:127.0.0.1", cwd=self.folder)
        self.tls = ssl.create_default_context(cafile=self.folder / "cert")
        (self.folder / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        self.config.touch(0o600)
        self.config.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": "cert"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))
        self._spawn("etcd")
        self._spawn("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1",
                    "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--token-auth-file=tokens",
                    "--tls-cert-file=cert", "--tls-private-key-file=key", "--service-cluster-ip-range=10.78.0.0/24",
                    "--service-account-key-file=key", "--service-account-signing-key-file=key",
                    f"--service-account-issuer={SERVER}")
        wait_for("the API server is ready", lambda: answers(self._request("/readyz"), context=self.tls))
        self._spawn("kube-controller-manager", f"--kubeconfig={self.config}", "--leader-elect=false", "--secure-port=0",
                    "--controllers=statefulset,serviceaccount,pvc-protection,garbagecollector")

    def _spawn(self, *command):
        with open(self.folder / f"{command[0]}.log", "w") as log:
            self.processes.append(subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log))

    def _request(self, path, patch=None):
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/merge-patch+json"}
        body = patch and json.dumps(patch).encode()
        return urllib.request.Request(SERVER + path, body, headers, method="PATCH" if patch else "GET")

    def call(self, path, patch=None):
        with urllib.request.urlopen(self._request(path, patch), timeout=60, context=self.tls) as answer:
            return json.load(answer)

    def close(self):
        for process in reversed(self.processes):
            process.kill()
            process.wait()


class Release:
    """The release `holdfast`, in a namespace of its own that admits only restricted pods."""

    def __init__(self, control_plane, namespace):
        self.api, self.namespace = control_plane, namespace
        self.run("kubectl", "create", "namespace", namespace)
        self.run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

    def run(self, program, *arguments, succeeds=True, stdin=None):
        command = [program, "--kubeconfig", self.api.config, "-n", self.namespace, *arguments]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        assert (result.returncode == 0) == succeeds, result.stdout + result.stderr
        return result.stdout if succeeds else result.stderr

    def install(self, chart=CHART, **values):
        self.run("helm", "install", "holdfast", chart, "--set", "image=holdfast", "-f", "-", stdin=json.dumps(values))

    def upgrade(self, values, succeeds=True):
        return self.run("helm", "upgrade", "holdfast", CHART, "--reset-then-reuse-values", "--set", values, succeeds=succeeds)

    def call(self, path, patch=None, group="api/v1"):
        return self.api.call(f"/{group}/namespaces/{self.namespace}/{path}", patch)

    def objects(self, kind):
        items = self.call(kind)["items"]
        return {item["metadata"]["name"]: item for item in items if "deletionTimestamp" not in item["metadata"]}

    def secrets(self):
        return {name: {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
                for name, secret in self.objects("secrets").items() if name.startswith("holdfast")}


class Kubelet:
    """Starts, stops and probes the pods of a release while a test waits. It does not restart a container that has ended."""

    def __init__(self, release, make, folder):
        self.release, self.make, self.folder = release, make, folder
        self.containers, self.pods = {}, {}

    def __getitem__(self, ordinal):
        return self.containers[f"holdfast-{ordinal}"]

    def wait_for(self, what, is_true):
        def step():
            self.sync()
            return is_true()
        wait_for(what, step)

    def roll_out(self):
        def is_done():
            found = self.release.call("statefulsets/holdfast", group="apis/apps/v1")
            status = found["status"]
            counts = {status.get("readyReplicas"), status.get("updatedReplicas"), len(self.pods)}
            is_current = status.get("observedGeneration") == found["metadata"]["generation"]
            return is_current and counts == {found["spec"]["replicas"]} and all(map(self.is_ready, self.pods))
        self.wait_for("all pods are updated and ready", is_done)

    def is_ready(self, name):
        container, = self.pods[name]["spec"]["containers"]
        probe = container["readinessProbe"]["httpGet"]
        port, = (port["containerPort"] for port in container["ports"] if port["name"] == probe["port"])
        running = self.containers[name]
        url = f"{probe.get('scheme', 'HTTP').lower()}://{running.host}:{port}{probe['path']}"
        return running.process.poll() is None and answers(url, context=UNVERIFIED)

    def sync(self):
        wanted, claims = self.release.objects("pods"), self.release.objects("persistentvolumeclaims")
        for name, pod in list(self.pods.items()):
            if name not in wanted or wanted[name]["metadata"]["uid"] != pod["metadata"]["uid"]:
                self._stop(name)
        # The highest first, which is the worst order for node numbers.
        for name, pod in sorted(wanted.items(), reverse=True):
            if name in self.pods:
                self._report(name)
            elif f"data-{name}" in claims:
                self._start(name, pod, claims)

    def restart(self, name):
        """Starts the container of a pod again, with the present ConfigMap and secrets."""
        pod = self.pods[name]
        self._stop(name)
        shutil.rmtree(self.folder / pod["metadata"]["uid"])
        self._start(name, pod, self.release.objects("persistentvolumeclaims"))

    def _report(self, name):
        ready = {"type": "Ready", "status": str(self.is_ready(name)), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        patch = {"metadata": {"uid": self.pods[name]["metadata"]["uid"]}, "status": {"phase": "Running", "conditions": [ready]}}
        try:
            self.release.call(f"pods/{name}/status", patch)
        except urllib.error.HTTPError as error:
            # The controller may have replaced the pod meanwhile.
            assert error.code in (404, 409, 422), error

    def _stop(self, name):
        container, = self.pods.pop(name)["spec"]["containers"]
        running = self.containers.pop(name)
        if running.process.poll() is None:
            running.run(*container["lifecycle"]["preStop"]["exec"]["command"][1:], check=False)
            running.stop()

    def _start(self, name, pod, claims):
        container, = pod["spec"]["containers"]
        environment = {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], text)

        for variable in container["env"]:
            environment[variable["name"]] = expand(variable.get("value", name))
        folders = {volume["name"]: self._volume(pod, volume, claims) for volume in pod["spec"]["volumes"]}
        mounts = {mount["mountPath"]: folders[mount["name"]] / mount.get("subPath", expand(mount.get("subPathExpr", "")))
                  for mount in container["volumeMounts"]}
        self.pods[name] = pod
        host = f"{pod['spec']['hostname']}.{pod['spec']['subdomain']}"
        self.containers[name] = self.make(environment, mounts).start(f"{host} {host}.{self.release.namespace}.svc")

    def _volume(self, pod, volume, claims):
        if "persistentVolumeClaim" in volume:
            return self.folder / claims[volume["persistentVolumeClaim"]["claimName"]]["metadata"]["uid"]
        if source := volume.get("secret"):
            files = self.release.secrets()[source["secretName"]]
        else:
            source = volume["configMap"]
            files = self.release.call(f"configmaps/{source['name']}")["data"]
        folder = self.folder / pod["metadata"]["uid"] / volume["name"]
        folder.mkdir(parents=True)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(source["defaultMode"])
        run("chgrp", "-R", pod["spec"]["securityContext"]["fsGroup"], folder)
        return folder
