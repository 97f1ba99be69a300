{{- if not .Values.admin.existingSecret }}
  {{- $data := (lookup "v1" "Secret" .Release.Namespace (print (include "holdfast.name" .) "-admin")).data }}
  {{- $data = $data | default (dict "password" (randAlphaNum 32 | b64enc)) }}
  {{- include "holdfast.keptSecret" (dict "root" . "suffix" "admin" "data" $data) }}
{{- end }}
