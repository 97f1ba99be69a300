# docs/guides/helm.md explains these values.

# Required: the image in your registry, with its tag or digest.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the StatefulSet, with which all other names begin. Choose it at the install: another name is another cluster.
fullnameOverride: ""
clusterDomain: cluster.local
# Listens on [::], which a cluster without IPv4 needs.
ipv6: false

# Nodes. Drain and remove a node before you lower it.
replicas: 3

# The volume of each pod. Kubernetes refuses a later change of these values.
storage:
  size: 50Gi
  # Empty is the default class.
  className: ""

# MQTT listeners. One of another name also needs a `kind`. Each may have a `servicePort` and a `nodePort`.
listeners:
  mqtt: {enabled: false, port: 1883}
  mqtts: {enabled: true, port: 8883}
  ws: {enabled: false, port: 8084}
  wss: {enabled: false, port: 8085}

# The service of these listeners.
service:
  type: ClusterIP
  annotations: {}
  # With NodePort and LoadBalancer. Local keeps the addresses of clients, which rate limits and rules need.
  externalTrafficPolicy: Local
  # With LoadBalancer: the networks that may connect, such as 192.0.2.0/24. Empty is all.
  loadBalancerSourceRanges: []
  loadBalancerClass: ""

# The listener for Kafka consumers. They connect to each pod, by default under its name inside the cluster.
kafka:
  enabled: false
  tls: true
  port: 9093
  # For consumers outside the cluster: each pod gets a service of its own, and calls itself POD.DOMAIN.
  domain: ""
  # These services.
  service:
    type: ClusterIP
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ""

# The certificate of the MQTT listeners and of the HTTP port. By default the chart makes it, with an authority of its own.
tls:
  # Names and addresses that clients use. In the certificate of another issuer, Prometheus and Traefik expect the first.
  hosts: []
  # The lifetime of the chart's certificate. Apple's clients refuse more than 825 days. An upgrade in its last year renews it.
  days: 824
  # A secret with tls.crt and tls.key.
  existingSecret: ""
  certManager:
    enabled: false
    issuerRef: {}

# The certificates of the link between nodes.
link:
  # Node numbers in the certificate of each pod. Each join of any pod uses up one at most.
  numbersPerPod: 100
  # For a restore: the number of the node that the backup was read from. It moves to the certificate of pod 0. 0 changes nothing.
  restoredNode: 0
  # A secret with ca.pem, and POD.pem and POD.key for each pod.
  existingSecret: ""

admin:
  # A secret whose `password` is the first password of `admin`.
  existingSecret: ""

# Keys of docs/reference/configuration.md, nested or with dots.
settings: {}

# Console and admin API, with TLS to the controller and from there to the pods. docs/guides/helm.md says what a controller needs.
ingress:
  enabled: false
  className: ""
  annotations: {}
  host: ""
  # A second host, which leads to the listener `ws`. No load balancer or node port exposes that listener then.
  websocketHost: ""
  tlsSecret: ""
  # The network policy lets this namespace reach the HTTP port.
  controllerNamespace: ""

networkPolicy:
  enabled: true
  # Further namespaces that reach the HTTP port.
  httpNamespaces: [monitoring]

# A CronJob that writes a backup to S3.
backup:
  enabled: false
  # The nodes get it too, and report a missed backup. So a change restarts them one at a time.
  schedule: "0 3 * * *"
  # s3://BUCKET/FOLDER/ gives each backup a dated name. Without the last slash each replaces the one before.
  url: ""
  # A secret whose keys become variables: HOLDFAST_TOKEN with the role `admin`, and the AWS_* ones. Empty is NAME-backup.
  existingSecret: ""
  # Such as [--part-size, 512MiB].
  extraArgs: []
  # For the files that AWS_CA_BUNDLE and AWS_CONFIG_FILE name.
  extraVolumes: []
  extraVolumeMounts: []
  # The job also holds one part of its upload, which has up to 256 MiB.
  resources:
    requests: {cpu: 250m, memory: 128Mi}

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 10s
  # A secret whose `token` has the role `metrics`. Empty is NAME-prometheus.
  tokenSecret: ""
alerts:
  enabled: false
  labels: {}
# A ConfigMap for the sidecar of Grafana.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}

resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 4Gi}
# With `preferred`, pods may share a machine, whose loss then stops the cluster.
antiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# No token of it is mounted, because Holdfast does not call Kubernetes.
serviceAccount:
  create: false
  # Empty is the name of the StatefulSet with `create`, and otherwise the namespace's default.
  name: ""
  annotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
extraEnv: []
# For files that settings name.
extraVolumes: []
extraVolumeMounts: []
