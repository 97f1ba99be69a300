{{- /* The certificate that clients see. The chart's own is made again, by the same authority, when its names change or it ends within a year. */}}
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
      {{- fail (printf "the secret %s-server-authority is missing, and clients would not trust a new one; see Secrets in docs/guides/helm.md" $name) }}
    {{- end }}
    {{- include "holdfast.makeAuthority" (dict "name" "Holdfast CA" "data" $authority) }}
  {{- end }}
  {{- if and (.Values.kafka).enabled (.Values.kafka).tls }}
    {{- $bootstrap := include "holdfast.dnsNames" (dict "root" . "name" (print $name "-kafka")) | fromJsonArray }}
    {{- $pods := print "*." (include "holdfast.kafkaDomain" .) }}
    {{- $_ := set $hosts "dnsNames" (concat $hosts.dnsNames $bootstrap (list $pods)) }}
  {{- end }}
  {{- /* For the HTTP port. A wildcard needs two labels after it, so the shortest name of a pod is left out. */}}
  {{- $console := include "holdfast.dnsNames" (dict "root" . "name" (print $name "-console")) | fromJsonArray }}
  {{- $eachPod := include "holdfast.dnsNames" (dict "root" . "name" (print "*." $name "-nodes")) | fromJsonArray | rest }}
  {{- $_ := set $hosts "dnsNames" (concat $hosts.dnsNames $console $eachPod) }}
  {{- $service := include "holdfast.dnsNames" (dict "root" . "name" $name) | fromJsonArray }}
  {{- if not (hasSuffix ".svc.cluster.local" (last $service)) }}
    {{- $_ := set $hosts "dnsNames" (append $hosts.dnsNames (last $service)) }}
  {{- end }}
  {{- $wanted := toJson $hosts | b64enc }}
  {{- /* Helm cannot read a certificate, so the secret has its end. One without `expires` lasts 100 years. */}}
  {{- $now := now | unixEpoch | int64 }}
  {{- $secondsLeft := sub (get $data "expires" | b64dec | int64) $now }}
  {{- $endsSoon := and (hasKey $data "expires") (lt $secondsLeft (mul 365 86400)) }}
  {{- if or $endsSoon (ne $wanted (get $data "hosts")) }}
    {{- $days := .Values.tls.days | default 824 | int }}
    {{- $names := concat $hosts.dnsNames $service (list "localhost") }}
    {{- $issuer := buildCustomCert (get $authority "ca.pem") (get $authority "ca.key") }}
    {{- $made := genSignedCertWithKey $name $hosts.ipAddresses (uniq $names) $days $issuer (genPrivateKey "ecdsa") }}
    {{- $data = dict "hosts" $wanted "ca.crt" (get $authority "ca.pem") "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
    {{- $_ := set $data "expires" (add $now (mul $days 86400) | toString | b64enc) }}
  {{- end }}
  {{- include "holdfast.keptSecret" (dict "root" . "suffix" "server-authority" "data" $authority) }}
  {{- include "holdfast.keptSecret" (dict "root" . "suffix" "server" "data" $data) }}
{{- end }}
