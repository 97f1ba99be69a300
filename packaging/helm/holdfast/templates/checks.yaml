{{- /* Refuses what the schema cannot: values that contradict each other, or the running cluster. */}}
{{- $name := include "holdfast.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
  {{- fail (printf "%s cannot name pods and services; begin the release's name or fullnameOverride with a letter, use no dots, and keep it short" $name) }}
{{- end }}

{{- $ports := list 8083 }}
{{- range $listener, $values := include "holdfast.listeners" . | fromJson }}
  {{- if has (int $values.port) $ports }}{{ fail (printf "the port of listeners.%s is taken; choose another" $listener) }}{{ end }}
  {{- $ports = append $ports (int $values.port) }}
{{- else }}
  {{- fail "no listener is enabled" }}
{{- end }}

{{- if and (.Values.kafka).enabled (has (int (.Values.kafka).port) $ports) }}
  {{- fail "kafka.port is taken; choose another" }}
{{- end }}

{{- range $label, $_ := include "holdfast.labels" . | fromJson }}
  {{- if hasKey ($.Values.podLabels | default dict) $label }}
    {{- fail (printf "the chart decides the label %s; leave it out of podLabels" $label) }}
  {{- end }}
{{- end }}

{{- with .Values.tls }}
  {{- if and .certManager.enabled (or .existingSecret (not .hosts) (not .certManager.issuerRef.name)) }}
    {{- fail "tls.certManager needs tls.hosts and issuerRef.name, and no tls.existingSecret" }}
  {{- end }}
{{- end }}

{{- /* A removed node ends at each start, so a pod that is ready still has votes. */}}
{{- $replicas := int .Values.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- range $ordinal := untilStep $replicas $running 1 }}
  {{- $pod := print $name "-" $ordinal }}
  {{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
    {{- if and (eq .type "Ready") (eq .status "True") }}
      {{- fail (printf "pod %s still serves; drain and remove its node before you lower replicas from %d to %d" $pod $running $replicas) }}
    {{- end }}
  {{- end }}
{{- end }}
