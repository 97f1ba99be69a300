{{- define "holdfast.defaultName" -}}
{{ contains "holdfast" .Release.Name | ternary .Release.Name (print .Release.Name "-holdfast") }}
{{- end }}

{{- define "holdfast.name" -}}
{{ .Values.fullnameOverride | default (include "holdfast.defaultName" .) }}
{{- end }}

{{/* Two subcharts of one release differ only in their names, and must not select each other's pods. */}}
{{- define "holdfast.labels" }}
  {{- $name := include "holdfast.name" . }}
  {{- $instance := eq $name (include "holdfast.defaultName" .) | ternary .Release.Name $name }}
  {{- dict "app.kubernetes.io/name" "holdfast" "app.kubernetes.io/instance" $instance | toJson }}
{{- end }}

{{/* The pods of backups. With the labels of the nodes, their services and their disruption budget would select them. */}}
{{- define "holdfast.backupLabels" }}
  {{- set (include "holdfast.labels" . | fromJson) "app.kubernetes.io/name" "holdfast-backup" | toJson }}
{{- end }}

{{/* The names under which the cluster's DNS knows a service, as JSON. Takes a dict with `root` and `name`. */}}
{{- define "holdfast.dnsNames" }}
  {{- $service := print .name "." .root.Release.Namespace }}
  {{- $domain := .root.Values.clusterDomain | default "cluster.local" }}
  {{- list .name $service (print $service ".svc") (print $service ".svc." $domain) | toJson }}
{{- end }}

{{- define "holdfast.anyAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{/* What follows the name of a pod in its address for Kafka consumers. */}}
{{- define "holdfast.kafkaDomain" }}
  {{- $nodes := include "holdfast.dnsNames" (dict "root" . "name" (print (include "holdfast.name" .) "-nodes")) }}
  {{- .Values.kafka.domain | default (fromJsonArray $nodes | last) }}
{{- end }}

{{- define "holdfast.serviceAccount" }}
  {{- with .Values.serviceAccount }}
    {{- if .name }}{{ .name }}{{ else if .create }}{{ include "holdfast.name" $ }}{{ end }}
  {{- end }}
{{- end }}

{{/* The metadata of an object. Takes a dict with `root`, and optionally `suffix`, `labels` and `annotations`. */}}
{{- define "holdfast.metadata" -}}
metadata:
  name: {{ include "holdfast.name" .root }}{{ with .suffix }}-{{ . }}{{ end }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{ merge (include "holdfast.labels" .root | fromJson) (.labels | default dict) | toJson }}
  {{- with .annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The enabled listeners by name, as JSON. */}}
{{- define "holdfast.listeners" }}
  {{- $enabled := dict }}
  {{- range $name, $listener := .Values.listeners }}
    {{- if $listener.enabled }}{{ $_ := set $enabled $name $listener }}{{ end }}
  {{- end }}
  {{- toJson $enabled }}
{{- end }}

{{/* Those of the service for MQTT clients. `ws` stays inside the cluster if it is meant for the ingress. */}}
{{- define "holdfast.serviceListeners" }}
  {{- $listeners := include "holdfast.listeners" . | fromJson }}
  {{- if and .Values.ingress.websocketHost (ne .Values.service.type "ClusterIP") }}{{ $_ := unset $listeners "ws" }}{{ end }}
  {{- toJson $listeners }}
{{- end }}

{{/* tls.hosts as JSON, divided into `dnsNames` and `ipAddresses`. */}}
{{- define "holdfast.hosts" }}
  {{- $hosts := dict "dnsNames" list "ipAddresses" list }}
  {{- range .Values.tls.hosts }}
    {{- $kind := regexMatch "^[0-9.]+$|:" . | ternary "ipAddresses" "dnsNames" }}
    {{- $_ := set $hosts $kind (append (get $hosts $kind) .) }}
  {{- end }}
  {{- toJson $hosts }}
{{- end }}

{{/* The secret with the certificate that MQTT clients see. */}}
{{- define "holdfast.serverSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "holdfast.name" .) (ternary "-issued" "-server" .Values.tls.certManager.enabled)) }}
{{- end }}

{{/* Not empty if the chart makes that certificate. Only then does it have the names inside the cluster, and a known authority. */}}
{{- define "holdfast.hasOwnCertificate" -}}
{{ if not (or .Values.tls.existingSecret .Values.tls.certManager.enabled) }}true{{ end }}
{{- end }}

{{/* The name that a client expects in the certificate if it calls the HTTP port of a pod by its address. */}}
{{- define "holdfast.verifiedName" }}
  {{- if include "holdfast.hasOwnCertificate" . }}
    {{- print (include "holdfast.name" .) "." .Release.Namespace ".svc" }}
  {{- else }}
    {{- $missing := "the HTTP port has TLS, and its clients need a name of the certificate in tls.existingSecret; add `tls: {hosts: [NAME]}`" }}
    {{- .Values.tls.hosts | default list | first | required $missing | replace "*" "holdfast" }}
  {{- end }}
{{- end }}

{{/* Not empty if the console has an ingress, and Traefik may be what serves it. */}}
{{- define "holdfast.hasTraefik" -}}
{{ if and .Values.ingress.enabled (.Capabilities.APIVersions.Has "traefik.io/v1alpha1/ServersTransport") }}true{{ end }}
{{- end }}
