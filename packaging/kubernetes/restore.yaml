# The volume of pod 0, and a pod that restores a backup to it. docs/guides/backup-and-recovery.md says how to use it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-holdfast-0, namespace: holdfast}
# The same as in statefulset.yaml.
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 50Gi}
---
apiVersion: v1
kind: Pod
metadata: {name: restore, namespace: holdfast}
spec:
  automountServiceAccountToken: false
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      # The same as in kustomization.yaml.
      image: holdfast
      args: [restore, "-", --data-dir, /data]
      stdin: true
      stdinOnce: true
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-holdfast-0}
