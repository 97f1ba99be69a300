apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
  # scripts/release/release.sh writes the version and the commit of the release.
  annotations:
    org.opencontainers.image.version: "0.0.0"
    org.opencontainers.image.revision: "unknown"
spec:
  serviceName: holdfast-nodes
  # The three nodes found the cluster when all of them are up.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast}
  # A volume may be the only one with a message until its node is drained, so none is deleted by itself.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
  template:
    metadata:
      labels: {app.kubernetes.io/name: holdfast}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: holdfast}
      containers:
        - name: holdfast
          image: holdfast
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # The founding nodes. The list stays as it is when the cluster grows.
            - name: HOLDFAST_CLUSTER_SEEDS
              value: holdfast-0.holdfast-nodes:7883,holdfast-1.holdfast-nodes:7883,holdfast-2.holdfast-nodes:7883
            - {name: HOLDFAST_CLUSTER_ADVERTISE, value: "$(POD_NAME).holdfast-nodes:7883"}
            - {name: HOLDFAST_LISTENERS_CLUSTER, value: "0.0.0.0:7883"}
            - {name: HOLDFAST_CLUSTER_TLS_CA, value: /etc/holdfast/cluster/ca.pem}
            - {name: HOLDFAST_CLUSTER_TLS_CERT, value: /etc/holdfast/cluster/node.pem}
            - {name: HOLDFAST_CLUSTER_TLS_KEY, value: /etc/holdfast/cluster/node.key}
            - {name: HOLDFAST_LISTENERS_MQTT, value: "off"}
            - {name: HOLDFAST_LISTENERS_MQTTS, value: "0.0.0.0:8883"}
            - {name: HOLDFAST_TLS_CA, value: /etc/holdfast/server/ca.crt}
            - {name: HOLDFAST_TLS_CERT, value: /etc/holdfast/server/tls.crt}
            - {name: HOLDFAST_TLS_KEY, value: /etc/holdfast/server/tls.key}
            - {name: HOLDFAST_LOG_FORMAT, value: json}
          ports:
            - {name: mqtts, containerPort: 8883}
            - {name: http, containerPort: 8083}
            - {name: cluster, containerPort: 7883, protocol: UDP}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 3
            failureThreshold: 1
          lifecycle:
            preStop:
              # SIGTERM hands the leaders over too, but waits less long. The pod stops whatever the hook answers, hence --force.
              exec: {command: [/usr/bin/holdfast, hand-over, --force, --wait, "20"]}
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            # A pod gets only its own key. Kubernetes updates single files only at a restart.
            - {name: cluster, mountPath: /etc/holdfast/cluster/ca.pem, subPath: ca.pem, readOnly: true}
            - {name: cluster, mountPath: /etc/holdfast/cluster/node.pem, subPathExpr: $(POD_NAME).pem, readOnly: true}
            - {name: cluster, mountPath: /etc/holdfast/cluster/node.key, subPathExpr: $(POD_NAME).key, readOnly: true}
            - {name: server, mountPath: /etc/holdfast/server, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: holdfast-cluster, defaultMode: 0440}
        - name: server
          secret: {secretName: holdfast-server, defaultMode: 0440}
