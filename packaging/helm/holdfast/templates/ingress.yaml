{{- /* An ingress for one host. Takes a dict with `root`, `host`, the `hosts` of its certificate, `service`, `port` and `annotations`, and optionally `suffix`. */}}
{{- define "holdfast.ingress" }}
{{- $ingress := .root.Values.ingress }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "holdfast.metadata" . }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: {{ .hosts | toJson }}
      secretName: {{ required "the ingress carries passwords, and needs ingress.tlsSecret" $ingress.tlsSecret | quote }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ include "holdfast.name" .root }}-{{ .service }}, port: {name: {{ .port }}}}}}
{{- end }}

{{- $ingress := .Values.ingress }}
{{- if $ingress.enabled }}
  {{- $host := required "the ingress needs ingress.host" $ingress.host }}
  {{- $nginx := dict "backend-protocol" "HTTPS" }}
  {{- if include "holdfast.hasOwnCertificate" . }}
    {{- $secret := print .Release.Namespace "/" (include "holdfast.serverSecret" .) }}
    {{- $_ := merge $nginx (dict "proxy-ssl-verify" "on" "proxy-ssl-secret" $secret "proxy-ssl-name" (include "holdfast.verifiedName" .)) }}
  {{- end }}
  {{- $annotations := deepCopy ($ingress.annotations | default dict) }}
  {{- range $key, $value := $nginx }}
    {{- $_ := merge $annotations (dict (print "nginx.ingress.kubernetes.io/" $key) $value) }}
  {{- end }}
  {{- $hosts := list $host $ingress.websocketHost | compact }}
  {{- include "holdfast.ingress" (dict "root" . "host" $host "hosts" $hosts "service" "console" "port" "https" "annotations" $annotations) }}

  {{- /* Annotations apply to a whole ingress, and the listener `ws` has no TLS. */}}
  {{- with $ingress.websocketHost }}
    {{- if or (not $.Values.listeners.ws.enabled) (eq . $host) }}
      {{- fail "ingress.websocketHost needs listeners.ws.enabled, and must differ from ingress.host" }}
    {{- end }}
    {{- /* One certificate has both hosts, so only the first ingress asks cert-manager for it. */}}
    {{- $others := dict }}
    {{- range $key, $value := $ingress.annotations }}
      {{- if not (regexMatch "cert-manager[.]io/|/tls-acme$|/backend-protocol$|/proxy-ssl-|/server-ssl$" $key) }}{{ $_ := set $others $key $value }}{{ end }}
    {{- end }}
    {{- include "holdfast.ingress" (dict "root" $ "suffix" "websocket" "host" . "hosts" (list .) "service" "websocket" "port" "ws" "annotations" $others) }}
  {{- end }}
{{- end }}

{{- if include "holdfast.hasTraefik" . }}
---
# Without it, Traefik looks for the address of a pod in the certificate.
apiVersion: traefik.io/v1alpha1
kind: ServersTransport
{{ include "holdfast.metadata" (dict "root" . "suffix" "console") }}
spec:
  serverName: {{ include "holdfast.verifiedName" . | quote }}
  # If the secret has no ca.crt, Traefik uses the authorities of its system.
  rootCAsSecrets: [{{ include "holdfast.serverSecret" . | quote }}]
{{- end }}
