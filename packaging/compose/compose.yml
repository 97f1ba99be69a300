# Three nodes on one machine, with Prometheus and Grafana. docs/guides/install.md says how to use it.
name: holdfast

x-service: &service
  image: holdfast:latest
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *service
  restart: unless-stopped
  stop_grace_period: 60s

x-certificate: &certificate
  <<: *service
  network_mode: none

x-completed: &completed
  condition: service_completed_successfully

x-settings: &settings
  HOLDFAST_CLUSTER_SEEDS: node-1:7883,node-2:7883,node-3:7883
  HOLDFAST_LISTENERS_CLUSTER: 0.0.0.0:7883
  HOLDFAST_CLUSTER_TLS_CA: /etc/holdfast/ca.pem
  # The HTTP ports are published on 127.0.0.1 only, so no password of the console leaves this machine.
  HOLDFAST_HTTP_PLAIN_LOGIN: "true"

services:
  # These make the certificates at the first start. Each node gets its own key, and none gets that of the authority.
  certificate-1:
    <<: *certificate
    command: [cert, node, "1", --authority, /var/lib/holdfast, --out, /etc/holdfast, --if-missing]
    volumes: ["authority:/var/lib/holdfast", "certificate-1:/etc/holdfast"]

  certificate-2:
    <<: *certificate
    command: [cert, node, "2", --authority, /var/lib/holdfast, --out, /etc/holdfast, --if-missing]
    volumes: ["authority:/var/lib/holdfast", "certificate-2:/etc/holdfast"]
    depends_on: {certificate-1: *completed}

  certificate-3:
    <<: *certificate
    command: [cert, node, "3", --authority, /var/lib/holdfast, --out, /etc/holdfast, --if-missing]
    volumes: ["authority:/var/lib/holdfast", "certificate-3:/etc/holdfast"]
    depends_on: {certificate-1: *completed}

  node-1:
    <<: *node
    environment:
      <<: *settings
      HOLDFAST_CLUSTER_ADVERTISE: node-1:7883
      HOLDFAST_CLUSTER_TLS_CERT: /etc/holdfast/node-1.pem
      HOLDFAST_CLUSTER_TLS_KEY: /etc/holdfast/node-1.key
    volumes: ["data-1:/var/lib/holdfast", "certificate-1:/etc/holdfast:ro"]
    depends_on: {certificate-1: *completed}
    ports: ["1881:1883", "127.0.0.1:8081:8083"]

  node-2:
    <<: *node
    environment:
      <<: *settings
      HOLDFAST_CLUSTER_ADVERTISE: node-2:7883
      HOLDFAST_CLUSTER_TLS_CERT: /etc/holdfast/node-2.pem
      HOLDFAST_CLUSTER_TLS_KEY: /etc/holdfast/node-2.key
    volumes: ["data-2:/var/lib/holdfast", "certificate-2:/etc/holdfast:ro"]
    depends_on: {certificate-2: *completed}
    ports: ["1882:1883", "127.0.0.1:8082:8083"]

  node-3:
    <<: *node
    environment:
      <<: *settings
      HOLDFAST_CLUSTER_ADVERTISE: node-3:7883
      HOLDFAST_CLUSTER_TLS_CERT: /etc/holdfast/node-3.pem
      HOLDFAST_CLUSTER_TLS_KEY: /etc/holdfast/node-3.key
    volumes: ["data-3:/var/lib/holdfast", "certificate-3:/etc/holdfast:ro"]
    depends_on: {certificate-3: *completed}
    ports: ["1883:1883", "127.0.0.1:8083:8083"]

  # Creates the token of Prometheus. It tries again if the cluster cannot store it yet.
  token:
    <<: *service
    command: [token, new, prometheus, --role, metrics, --out, /etc/holdfast/prometheus.token]
    restart: on-failure
    # So `up` returns when the cluster serves.
    depends_on: {node-1: {condition: service_healthy}}
    network_mode: "service:node-1"
    volumes: ["data-1:/var/lib/holdfast:ro", "token:/etc/holdfast"]

  prometheus:
    image: prom/prometheus
    restart: unless-stopped
    depends_on: [token]
    # The group that may read the token.
    group_add: ["10001"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../grafana/alerts.yml:/etc/prometheus/alerts.yml:ro
      - token:/etc/prometheus/token:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:9090:9090", "127.0.0.1:3000:3000"]

  # In the network of Prometheus, which it finds at 127.0.0.1:9090.
  grafana:
    image: grafana/grafana
    restart: unless-stopped
    network_mode: "service:prometheus"
    volumes:
      - ../../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../../grafana:/var/lib/grafana/dashboards/holdfast:ro
      - grafana:/var/lib/grafana

volumes:
  authority:
  certificate-1:
  certificate-2:
  certificate-3:
  data-1:
  data-2:
  data-3:
  token:
  prometheus:
  grafana:
