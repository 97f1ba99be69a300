{{/* A secret that outlives the release, as the volumes do. Takes a dict with `root`, `suffix` and `data`. */}}
{{- define "holdfast.keptSecret" }}
---
apiVersion: v1
kind: Secret
{{ include "holdfast.metadata" (dict "root" .root "suffix" .suffix "annotations" (dict "helm.sh/resource-policy" "keep")) }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}

{{/* Fills the dict `data` with a new authority called `name`. Like those of `holdfast cert`, it is not meant to expire. */}}
{{- define "holdfast.makeAuthority" }}
  {{- $made := genCAWithKey .name 36500 (genPrivateKey "ecdsa") }}
  {{- $_ := merge .data (dict "ca.pem" (b64enc $made.Cert) "ca.key" (b64enc $made.Key)) }}
{{- end }}
