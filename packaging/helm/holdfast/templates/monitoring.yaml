{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "holdfast.metadata" (dict "root" . "labels" .Values.serviceMonitor.labels) }}
spec:
  # The alerts expect the job `holdfast`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{ set (include "holdfast.labels" . | fromJson) "app.kubernetes.io/component" "nodes" | toJson }}
  endpoints:
    - port: https
      scheme: https
      tlsConfig:
        serverName: {{ include "holdfast.verifiedName" . | quote }}
        # The secret of another issuer may lack its authority. Prometheus then trusts the certificate itself.
        ca:
          secret:
            name: {{ include "holdfast.serverSecret" . | quote }}
            key: {{ if include "holdfast.hasOwnCertificate" . }}ca.crt{{ else }}tls.crt{{ end }}
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials:
          name: {{ .Values.serviceMonitor.tokenSecret | default (print (include "holdfast.name" .) "-prometheus") | quote }}
          key: token
{{- end }}
{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "holdfast.metadata" (dict "root" . "labels" .Values.alerts.labels) }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "holdfast.metadata" (dict "root" . "suffix" "dashboard" "labels" .Values.dashboard.labels) }}
data:
  holdfast.json: {{ .Files.Get "files/overview.json" | quote }}
{{- end }}
