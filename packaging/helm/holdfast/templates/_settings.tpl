{{/* Copies the nested dict `from` into the dict `to`, under keys with dots that begin with `prefix`. */}}
{{- define "holdfast.flatten" }}
  {{- range $key, $value := .from }}
    {{- if kindIs "map" $value }}
      {{- include "holdfast.flatten" (dict "from" $value "to" $.to "prefix" (print $.prefix $key ".")) }}
    {{- else if not (kindIs "invalid" $value) }}
      {{- $_ := set $.to (print $.prefix $key) $value }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The settings that all pods share, as JSON with dotted keys. */}}
{{- define "holdfast.settings" }}
  {{- $settings := dict "log.format" "json" "allow_anonymous" false }}
  {{- include "holdfast.flatten" (dict "from" .Values.settings "to" $settings "prefix" "") }}
  {{- $reserved := list "node_id" "data_dir" `listeners\..*` `listener\..*\.(kind|address)` `cluster\.(seeds|advertise|tls\..*)`
      `tls\.(cert|key)` `http\.tls` `access\.admin_password_file` }}
  {{- range $key, $_ := $settings }}
    {{- if not (regexMatch "^[a-z0-9_.-]+$" $key) }}
      {{- fail (printf "settings has %q, which is not a key of docs/reference/configuration.md" $key) }}
    {{- else if regexMatch (printf "^(%s)$" (join "|" $reserved)) $key }}
      {{- fail (printf "the chart decides settings.%s; leave it out" $key) }}
    {{- end }}
  {{- end }}
  {{- $any := include "holdfast.anyAddress" . }}
  {{- $_ := merge $settings (dict
      "listeners.cluster" (print $any ":7883")
      "cluster.tls.ca" "/etc/holdfast/link/ca.pem"
      "cluster.tls.cert" "/etc/holdfast/link/node.pem"
      "cluster.tls.key" "/etc/holdfast/link/node.key"
      "tls.cert" (list "/etc/holdfast/server/tls.crt")
      "tls.key" (list "/etc/holdfast/server/tls.key")
      "access.admin_password_file" "/etc/holdfast/admin/password") }}
  {{- if include "holdfast.hasOwnCertificate" . }}
    {{- $_ := set $settings "tls.ca" "/etc/holdfast/server/ca.crt" }}
  {{- end }}
  {{- range $name, $listener := include "holdfast.listeners" . | fromJson }}
    {{- $address := print $any ":" $listener.port }}
    {{- if has $name (list "mqtt" "mqtts" "ws" "wss") }}
      {{- if ne $name ($listener.kind | default $name) }}
        {{- fail (printf "listeners.%s cannot have another kind; give the listener another name" $name) }}
      {{- end }}
      {{- $_ := set $settings (print "listeners." $name) $address }}
    {{- else }}
      {{- $_ := set $settings (print "listener." $name ".kind") (required (printf "listeners.%s needs a kind; for Kafka, set kafka.enabled" $name) $listener.kind) }}
      {{- $_ := set $settings (print "listener." $name ".address") $address }}
    {{- end }}
  {{- end }}
  {{- if (.Values.kafka).enabled }}
    {{- $_ := set $settings (ternary "listeners.kafkas" "listeners.kafka" .Values.kafka.tls) (print $any ":" .Values.kafka.port) }}
  {{- end }}
  {{- $console := include "holdfast.dnsNames" (dict "root" . "name" (print (include "holdfast.name" .) "-console")) }}
  {{- $hosts := concat (fromJsonArray $console) (get $settings "http.hosts" | default list) }}
  {{- if .Values.ingress.enabled }}
    {{- $hosts = append $hosts .Values.ingress.host }}
  {{- end }}
  {{- set $settings "http.hosts" $hosts | toJson }}
{{- end }}
