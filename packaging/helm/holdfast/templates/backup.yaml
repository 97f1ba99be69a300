{{- if (.Values.backup).enabled }}
{{- $name := include "holdfast.name" . }}
{{- $nodes := list }}
{{- range until (int .Values.replicas) }}
  {{- $nodes = append $nodes (printf "https://%s-%d.%s-nodes.%s.svc:8083" $name . $name $.Release.Namespace) }}
{{- end }}
{{- $args := list "backup" "--out" (required "backup.enabled needs backup.url" .Values.backup.url) "--http" (join "," $nodes) }}
{{- /* The certificate of another issuer has no names of pods, so the job accepts that very certificate. */}}
{{- $trust := ternary (list "--ca" "ca.crt") (list "--node-cert" "tls.crt") (include "holdfast.hasOwnCertificate" . | empty | not) }}
{{- $args = concat $args (list (first $trust) (print "/etc/holdfast/server/" (last $trust))) }}
apiVersion: batch/v1
kind: CronJob
{{ include "holdfast.metadata" (dict "root" . "suffix" "backup") }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job that hangs would keep all later ones from starting.
      activeDeadlineSeconds: 43200
      template:
        metadata:
          labels: {{ include "holdfast.backupLabels" . }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext: {{ toJson .Values.podSecurityContext }}
          {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
          {{- with get $.Values $key }}
          {{ $key }}: {{ toJson . }}
          {{- end }}
          {{- end }}
          containers:
            - name: backup
              image: {{ quote .Values.image }}
              imagePullPolicy: {{ .Values.imagePullPolicy }}
              # All requests of a backup have to reach one node, so the command picks the first pod that is ready.
              args: {{ concat $args (.Values.backup.extraArgs | default list) | toJson }}
              envFrom:
                - secretRef: {name: {{ .Values.backup.existingSecret | default (print $name "-backup") | quote }}}
              resources: {{ toJson .Values.backup.resources }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: holdfast-server, mountPath: /etc/holdfast/server, readOnly: true}
                {{- range .Values.backup.extraVolumeMounts }}
                - {{ toJson . }}
                {{- end }}
          volumes:
            # The job does not get the key.
            - name: holdfast-server
              secret:
                secretName: {{ include "holdfast.serverSecret" . | quote }}
                items: [{key: {{ last $trust }}, path: {{ last $trust }}}]
            {{- range .Values.backup.extraVolumes }}
            - {{ toJson . }}
            {{- end }}
{{- end }}
