{{- $name := include "holdfast.name" . }}
{{- $seeds := list }}
{{- $settings := include "holdfast.settings" . | fromJson }}
{{- range until (int .Values.replicas) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s-nodes:7883" $name . $name) }}
  {{- $pod := include "holdfast.dnsNames" (dict "root" $ "name" (printf "%s-%d.%s-nodes" $name . $name)) }}
  {{- $_ := set $settings "http.hosts" (concat (get $settings "http.hosts") (fromJsonArray $pod)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "holdfast.metadata" (dict "root" .) }}
data:
  # Every pod is a seed, so no cluster is founded while one of them has data or does not answer.
  holdfast.toml: |
    cluster.seeds = {{ toJson $seeds }}
    {{- range $key, $value := $settings }}
    {{ $key }} = {{ toJson $value }}
    {{- end }}
