{{- /* The certificate that MQTT clients see. The chart's own is made again, by the same authority, when tls.hosts changes. */}}
{{- $name := include "holdfast.name" . }}
{{- $hosts := include "holdfast.hosts" . | fromJson }}
{{- if .Values.tls.certManager.enabled }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "holdfast.metadata" (dict "root" .) }}
spec:
  secretName: {{ include "holdfast.serverSecret" . }}
  issuerRef: {{ toJson .Values.tls.certManager.issuerRef }}
  {{- toYaml $hosts | nindent 2 }}
{{- else if not .Values.tls.existingSecret }}
  {{- $authority := (lookup "v1" "Secret" .Release.Namespace (print $name "-server-authority")).data | default dict }}
  {{- $data := (lookup "v1" "Secret" .Release.Namespace (print $name "-server")).data | default dict }}
  {{- if not $authority }}
    {{- if $data }}
      {{- fail (printf "the secret %s-server-authority is missing, and clients would not trust a new one; see Secrets in docs/helm.md" $name) }}
    {{- end }}
    {{- include "holdfast.makeAuthority" (dict "name" "Holdfast CA" "data" $authority) }}
  {{- end }}
  {{- $wanted := toJson $hosts | b64enc }}
  {{- if ne $wanted (get $data "hosts") }}
    {{- $service := print $name "." .Release.Namespace }}
    {{- $names := concat $hosts.dnsNames (list $name $service (print $service ".svc") (print $service ".svc.cluster.local") "localhost") }}
    {{- $issuer := buildCustomCert (get $authority "ca.pem") (get $authority "ca.key") }}
    {{- $made := genSignedCertWithKey $name $hosts.ipAddresses (uniq $names) 36500 $issuer (genPrivateKey "ecdsa") }}
    {{- $data = dict "hosts" $wanted "ca.crt" (get $authority "ca.pem") "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
  {{- end }}
  {{- include "holdfast.keptSecret" (dict "root" . "suffix" "server-authority" "data" $authority) }}
  {{- include "holdfast.keptSecret" (dict "root" . "suffix" "server" "data" $data) }}
{{- end }}
