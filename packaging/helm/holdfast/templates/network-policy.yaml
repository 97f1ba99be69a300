{{- if .Values.networkPolicy.enabled }}
{{- $namespaces := .Values.networkPolicy.httpNamespaces | default list }}
{{- if .Values.ingress.enabled }}
  {{- $missing := "the network policy needs ingress.controllerNamespace, to let the controller in" }}
  {{- $namespaces = append $namespaces (required $missing .Values.ingress.controllerNamespace) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "holdfast.metadata" (dict "root" .) }}
spec:
  podSelector:
    matchLabels: {{ include "holdfast.labels" . }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range $name, $_ := include "holdfast.listeners" . | fromJson }}
        - {port: {{ quote $name }}}
        {{- end }}
        {{- if (.Values.kafka).enabled }}
        - {port: {{ .Values.kafka.port }}}
        {{- end }}
    - from:
        - podSelector:
            matchLabels: {{ include "holdfast.labels" . }}
      ports:
        - {port: cluster, protocol: UDP}
        - {port: 8083}
    {{- if (.Values.backup).enabled }}
    - from:
        - podSelector:
            matchLabels: {{ include "holdfast.backupLabels" . }}
      ports:
        - {port: 8083}
    {{- end }}
    {{- range $namespaces }}
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}
      ports:
        - {port: 8083}
    {{- end }}
{{- end }}
