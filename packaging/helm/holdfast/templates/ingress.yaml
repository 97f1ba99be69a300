{{- $name := include "holdfast.name" . }}
{{- $ingress := .Values.ingress }}
{{- if $ingress.enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "holdfast.metadata" (dict "root" . "annotations" $ingress.annotations) }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: {{ list $ingress.host $ingress.websocketHost | compact | toJson }}
      secretName: {{ required "the ingress carries passwords, and needs ingress.tlsSecret" $ingress.tlsSecret | quote }}
  rules:
    - host: {{ required "the ingress needs ingress.host" $ingress.host | quote }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ $name }}-console, port: {name: http}}}}
    {{- with $ingress.websocketHost }}
    {{- if or (not $.Values.listeners.ws.enabled) (eq . $ingress.host) }}
      {{- fail "ingress.websocketHost needs listeners.ws.enabled, and must differ from ingress.host" }}
    {{- end }}
    - host: {{ quote . }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ $name }}-websocket, port: {name: ws}}}}
    {{- end }}
{{- end }}
