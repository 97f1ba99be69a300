# Three nodes with TLS. docs/guides/kubernetes.md says how to make the certificates and how to scale.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
resources:
  - namespace.yaml
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
  - network-policy.yaml
  # With the Prometheus operator:
  # - service-monitor.yaml
# The number of nodes. Drain and remove a node before you lower it.
replicas:
  - name: holdfast
    count: 3
images:
  - name: holdfast
    newTag: latest
generatorOptions:
  disableNameSuffixHash: true
secretGenerator:
  # Pod N has the certificate of node N + 1.
  - name: holdfast-cluster
    files:
      - ca.pem=certificates/cluster/ca.pem
      - holdfast-0.pem=certificates/cluster/node-1.pem
      - holdfast-0.key=certificates/cluster/node-1.key
      - holdfast-1.pem=certificates/cluster/node-2.pem
      - holdfast-1.key=certificates/cluster/node-2.key
      - holdfast-2.pem=certificates/cluster/node-3.pem
      - holdfast-2.key=certificates/cluster/node-3.key
      - holdfast-3.pem=certificates/cluster/node-4.pem
      - holdfast-3.key=certificates/cluster/node-4.key
      - holdfast-4.pem=certificates/cluster/node-5.pem
      - holdfast-4.key=certificates/cluster/node-5.key
  - name: holdfast-server
    type: kubernetes.io/tls
    files:
      - ca.crt=certificates/server/ca.pem
      - tls.crt=certificates/server/server.pem
      - tls.key=certificates/server/server.key
