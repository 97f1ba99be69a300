# The volume of pod 0, and a pod that copies a backup to it. docs/backup-and-recovery.md says how to use it.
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
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      # The image of Holdfast has no tar.
      image: busybox:stable
      command: [sleep, 1d]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-holdfast-0}
