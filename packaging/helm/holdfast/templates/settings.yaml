{{- $name := include "holdfast.name" . }}
{{- $seeds := list }}
{{- range until (int .Values.replicas) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s-nodes:7883" $name . $name) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "holdfast.metadata" (dict "root" .) }}
data:
  # Every pod is a seed, so no cluster is founded while one of them has data or does not answer.
  holdfast.toml: |
    cluster.seeds = {{ toJson $seeds }}
    {{- range $key, $value := include "holdfast.settings" . | fromJson }}
    {{ $key }} = {{ toJson $value }}
    {{- end }}
