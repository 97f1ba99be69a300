{{/* How a service is exposed. Takes the values `service` or `kafka.service`. */}}
{{- define "holdfast.exposure" }}
  type: {{ .type }}
  {{- if ne .type "ClusterIP" }}
  externalTrafficPolicy: {{ .externalTrafficPolicy | default "Local" }}
  {{- end }}
  {{- range $key := list "loadBalancerSourceRanges" "loadBalancerClass" }}
  {{- with get $ $key }}
  {{- if ne $.type "LoadBalancer" }}{{ fail (printf "service.%s needs service.type LoadBalancer" $key) }}{{ end }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
