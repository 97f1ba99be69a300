{{- $name := include "holdfast.name" . }}
{{- $labels := include "holdfast.labels" . }}
{{- $settings := include "holdfast.settings" . | fromJson }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "holdfast.metadata" (dict "root" .) }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # The nodes found the cluster when all of them are up.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $labels }}
  # A volume may be the only one with a message until its node is drained, so none is deleted by itself.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
  template:
    metadata:
      labels: {{ merge (fromJson $labels) (.Values.podLabels | default dict) | toJson }}
      # Pods restart when settings change. The names of the pods are left out, so scaling restarts none.
      {{- $checksum := toJson $settings | sha256sum }}
      annotations: {{ merge (dict "checksum/settings" $checksum) .Values.podAnnotations | toJson }}
    spec:
      {{- with include "holdfast.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {{ toJson .Values.podSecurityContext }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromJson $labels)) }}
          {{- if eq .Values.antiAffinity "preferred" }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- end }}
      containers:
        - name: holdfast
          image: {{ required "name the image in your registry: --set image=NAME:TAG" .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: HOLDFAST_CONFIG, value: /etc/holdfast/settings/holdfast.toml}
            - {name: HOLDFAST_CLUSTER_ADVERTISE, value: "$(POD_NAME).{{ $name }}-nodes:7883"}
            # The image sets these two, and would hide the file.
            - {name: HOLDFAST_LISTENERS_MQTT, value: {{ get $settings "listeners.mqtt" | default "off" | quote }}}
            - {name: HOLDFAST_ALLOW_ANONYMOUS, value: {{ quote $settings.allow_anonymous }}}
            # Not in the file, which changes at once: a pod that restarts before its turn in a rollout still has its old probes.
            - {name: HOLDFAST_HTTP_TLS, value: "true"}
            {{- if .Values.ipv6 }}
            - {name: HOLDFAST_LISTENERS_HTTP, value: "[::]:8083"}
            {{- end }}
            {{- if (.Values.kafka).enabled }}
            - {name: HOLDFAST_LISTENERS_KAFKA_ADVERTISE, value: "$(POD_NAME).{{ include "holdfast.kafkaDomain" . }}"}
            {{- end }}
            {{- if and (.Values.backup).enabled (not (hasKey $settings "backup.schedule")) }}
            # The nodes report a missed backup, also if its job never starts. An earlier image would refuse this in the file.
            - {name: HOLDFAST_BACKUP_SCHEDULE, value: {{ quote .Values.backup.schedule }}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            # Earlier charts call it `http`, so the services never lead a client of TLS to one of their pods.
            - {name: http-tls, containerPort: 8083}
            - {name: cluster, containerPort: 7883, protocol: UDP}
            {{- range $listener, $values := include "holdfast.listeners" . | fromJson }}
            - {name: {{ quote $listener }}, containerPort: {{ $values.port }}}
            {{- end }}
            {{- if (.Values.kafka).enabled }}
            - {containerPort: {{ .Values.kafka.port }}}
            {{- end }}
          startupProbe:
            httpGet: {path: /healthz, port: http-tls, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: http-tls, scheme: HTTPS}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http-tls, scheme: HTTPS}
            periodSeconds: 3
            failureThreshold: 1
          lifecycle:
            preStop:
              # SIGTERM hands the leaders over too, but waits less long. The pod stops whatever the hook answers, hence --force.
              exec: {command: [/usr/bin/holdfast, hand-over, --force, --wait, "20"]}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: settings, mountPath: /etc/holdfast/settings, readOnly: true}
            - {name: admin, mountPath: /etc/holdfast/admin, readOnly: true}
            - {name: server, mountPath: /etc/holdfast/server, readOnly: true}
            # A pod gets only its own key. Kubernetes updates single files only at a restart.
            - {name: link, mountPath: /etc/holdfast/link/ca.pem, subPath: ca.pem, readOnly: true}
            - {name: link, mountPath: /etc/holdfast/link/node.pem, subPathExpr: $(POD_NAME).pem, readOnly: true}
            - {name: link, mountPath: /etc/holdfast/link/node.key, subPathExpr: $(POD_NAME).key, readOnly: true}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: settings
          configMap: {name: {{ $name }}}
        - name: admin
          secret: {secretName: {{ .Values.admin.existingSecret | default (print $name "-admin") | quote }}, defaultMode: 0440}
        - name: server
          secret: {secretName: {{ include "holdfast.serverSecret" . | quote }}, defaultMode: 0440}
        - name: link
          secret: {secretName: {{ .Values.link.existingSecret | default (print $name "-link") | quote }}, defaultMode: 0440}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
