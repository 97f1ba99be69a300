{{- if (.Values.kafka).enabled }}
{{- $kafka := .Values.kafka }}
{{- if and (ne $kafka.service.type "ClusterIP") (not (and $kafka.tls $kafka.domain)) }}
  {{- fail "load balancers for Kafka need kafka.domain and kafka.tls" }}
{{- end }}
# Consumers inside the cluster ask here for the addresses of the pods.
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (dict "root" . "suffix" "kafka") }}
spec:
  selector: {{ include "holdfast.labels" . }}
  ports:
    - {name: kafka, port: {{ $kafka.port }}}
{{- if $kafka.domain }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $pod := print (include "holdfast.name" $) "-" $ordinal }}
---
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (dict "root" $ "suffix" (print "kafka-" $ordinal) "annotations" $kafka.service.annotations) }}
spec:
  {{- include "holdfast.exposure" $kafka.service }}
  selector: {{ set (include "holdfast.labels" $ | fromJson) "statefulset.kubernetes.io/pod-name" $pod | toJson }}
  ports:
    - {name: kafka, port: {{ $kafka.port }}}
{{- end }}
{{- end }}
{{- end }}
