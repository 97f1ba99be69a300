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
    - port: http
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
