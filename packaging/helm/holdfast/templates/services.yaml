# Names of the nodes. They need each other before they are ready.
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (dict "root" . "suffix" "nodes" "labels" (dict "app.kubernetes.io/component" "nodes")) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "holdfast.labels" . }}
  ports:
    - {name: cluster, port: 7883, protocol: UDP}
    - {name: https, port: 8083, targetPort: http-tls, appProtocol: https}
---
# Console and admin API. They have a service of their own, so that no load balancer for MQTT exposes them.
{{- $annotations := dict }}
{{- if include "holdfast.hasTraefik" . }}
  {{- $transport := print .Release.Namespace "-" (include "holdfast.name" .) "-console@kubernetescrd" }}
  {{- $annotations = dict "traefik.ingress.kubernetes.io/service.serverstransport" $transport }}
{{- end }}
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (dict "root" . "suffix" "console" "annotations" $annotations) }}
spec:
  # Without a majority no pod is ready, and the console must still say why.
  publishNotReadyAddresses: true
  selector: {{ include "holdfast.labels" . }}
  ports:
    - {name: https, port: 8083, targetPort: http-tls, appProtocol: https}
{{- $listeners := include "holdfast.listeners" . | fromJson }}
{{- if and .Values.ingress.websocketHost $listeners.ws }}
---
# For the ingress. The listener has no TLS, so no load balancer and no node port may expose it.
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (dict "root" . "suffix" "websocket") }}
spec:
  type: ClusterIP
  selector: {{ include "holdfast.labels" . }}
  ports:
    - {name: ws, port: {{ $listeners.ws.servicePort | default $listeners.ws.port }}, targetPort: ws}
{{- end }}
{{- $served := include "holdfast.serviceListeners" . | fromJson }}
{{- if $served }}
---
# For MQTT clients. Only nodes that are ready get connections.
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (dict "root" . "annotations" .Values.service.annotations) }}
spec:
  {{- include "holdfast.exposure" .Values.service }}
  selector: {{ include "holdfast.labels" . }}
  ports:
    {{- range $name, $listener := $served }}
    - name: {{ quote $name }}
      port: {{ $listener.servicePort | default $listener.port }}
      targetPort: {{ quote $name }}
      {{- with $listener.nodePort }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
{{- end }}
