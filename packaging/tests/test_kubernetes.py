"""The Kubernetes manifests: every field is one of the published types, and pods with their settings are a cluster."""

import json
import pathlib
import re
import shutil

import kubernetes.client
import yaml
from containers import wait_until

FOLDER = pathlib.Path(__file__).resolve().parent.parent / "kubernetes"
TYPES = {
    "Namespace": "V1Namespace",
    "Service": "V1Service",
    "StatefulSet": "V1StatefulSet",
    "PodDisruptionBudget": "V1PodDisruptionBudget",
    "NetworkPolicy": "V1NetworkPolicy",
    "PersistentVolumeClaim": "V1PersistentVolumeClaim",
    "Pod": "V1Pod",
}


def documents():
    """Everything that kustomize applies, but for secrets, and what restores a backup."""
    for name in yaml.safe_load((FOLDER / "kustomization.yaml").read_text())["resources"] + ["restore.yaml"]:
        yield from yaml.safe_load_all((FOLDER / name).read_text())


def test_every_field_is_one_of_the_published_types():
    client = kubernetes.client.ApiClient()
    found = set()
    for document in documents():
        # The client drops fields that it does not know.
        typed = client.deserialize(json.dumps(document), TYPES[document["kind"]], "application/json")
        assert client.sanitize_for_serialization(typed) == document
        found.add(document["kind"])
    assert found == set(TYPES)


def test_a_backup_is_restored_to_the_claim_of_pod_0():
    kinds = {document["kind"]: document for document in documents()}
    pods, claim = kinds["StatefulSet"], kinds["PersistentVolumeClaim"]
    template, = pods["spec"]["volumeClaimTemplates"]
    assert claim["metadata"]["name"] == f"{template['metadata']['name']}-{pods['metadata']['name']}-0"
    assert claim["spec"] == template["spec"]


class Pods:
    """Pods of the StatefulSet, with its settings."""

    def __init__(self, make, network, folder):
        self.make, self.network, self.folder = make, network, folder
        self.spec = next(one for one in documents() if one["kind"] == "StatefulSet")["spec"]
        self.container, = self.spec["template"]["spec"]["containers"]
        self.running = {}
        certificates = make(command=["cert", "new", "--out", "/var/lib/holdfast", "--nodes", "6"],
                            volumes={"/var/lib/holdfast": "certificates-cluster"})
        server = make(command=["cert", "server", "--out", "/var/lib/holdfast"],
                      volumes={"/var/lib/holdfast": "certificates-server"})
        assert [certificates.start().wait_end(), server.start().wait_end()] == [0, 0]
        for secret in yaml.safe_load((FOLDER / "kustomization.yaml").read_text())["secretGenerator"]:
            to = folder / secret["name"]
            to.mkdir()
            for name, source in (pair.split("=") for pair in secret["files"]):
                shutil.copy2(folder / source.replace("certificates/", "certificates-"), to / name)
                shutil.chown(to / name, 10001, 10001)

    def start(self, number, named=True):
        """Starts a pod with a new address. Its name may follow later."""
        name = f"holdfast-{number}"
        environment = {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], text)

        for variable in self.container["env"]:
            environment[variable["name"]] = expand(variable.get("value", name))
        sources = {"data": f"data-{number}"}
        sources |= {volume["name"]: volume["secret"]["secretName"] for volume in self.spec["template"]["spec"]["volumes"]}
        volumes = {}
        for mount in self.container["volumeMounts"]:
            part = mount.get("subPath") or expand(mount.get("subPathExpr", ""))
            volumes[mount["mountPath"]] = pathlib.Path(sources[mount["name"]], part)
        self.running[number] = self.make(environment, volumes).start()
        if named:
            self.name(number)
        return self.running[number]

    def name(self, number):
        self.network.name(f"holdfast-{number}.{self.spec['serviceName']}", self.running[number].host)

    def stop(self, number):
        """As Kubernetes does: preStop, then SIGTERM."""
        pod = self.running.pop(number)
        hook = self.container["lifecycle"]["preStop"]["exec"]["command"]
        assert "may be stopped" in pod.run(*hook[1:])
        assert pod.stop() == 0

    def nodes(self, through=0):
        """State and votes of each node."""
        parts = self.running[through].run("status").split("\n\n")
        lines = next(part for part in parts if part.split()[:2] == ["node", "address"]).splitlines()[1:]
        rows = [line.split() for line in lines]
        return {int(row[0]): (row[2], int(row[4])) for row in rows if row}


def test_pods_start_in_any_order_change_their_addresses_and_are_scaled(make, network, tmp_path):
    pods = Pods(make, network, tmp_path)
    # The names appear when the pods have long been running.
    for number in (2, 0, 1):
        pods.start(number, named=False)
    wait_until("a pod waits for names", lambda: "seeds have not answered" in pods.running[0].log())
    for number in (1, 2, 0):
        pods.name(number)
    for pod in pods.running.values():
        pod.wait_ready()
    assert pods.nodes() == {1: ("alive", 25), 2: ("alive", 25), 3: ("alive", 25)}

    # Each pod has the key of its own node, and no other.
    for number, pod in pods.running.items():
        keys = pathlib.Path(f"/proc/{pod.process.pid}/root/etc/holdfast/cluster").glob("*.key")
        assert [key.read_text() for key in keys] == [(tmp_path / f"certificates-cluster/node-{number + 1}.key").read_text()]

    # Each pod gets another address, one after the other.
    for number in range(3):
        pods.stop(number)
        pods.start(number).wait_ready()
    wait_until("all are alive", lambda: [state for state, _ in pods.nodes().values()] == ["alive"] * 3)

    # From three to five, and back.
    # One at a time: node 4 would be refused after node 5.
    for number in (3, 4):
        pods.start(number).wait_ready()
    wait_until("five nodes vote", lambda: sorted(pods.nodes()) == [1, 2, 3, 4, 5]
               and all(votes > 0 for _, votes in pods.nodes().values()))
    for number in (4, 3):
        node = str(number + 1)
        assert "is drained" in pods.running[0].run("drain", node)
        assert "is removed" in pods.running[0].run("remove", node)
        assert pods.running.pop(number).wait_end() == 1, "a removed node ends"
    wait_until("three nodes vote", lambda: pods.nodes() == {number: ("alive", 25) for number in (1, 2, 3)})
