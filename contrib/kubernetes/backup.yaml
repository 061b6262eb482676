# A daily backup of the ensemble of coord.yaml or scalable.yaml, which is kept for two weeks. Set the name of your image, then:
#   kubectl apply -f contrib/kubernetes/backup.yaml
# If ACLs protect any znode, the job needs the superuser:
#   printf digest:super:%s "$(cat super-password)" | kubectl create secret generic coord-backup --from-file=auth=/dev/stdin
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: coord-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 20Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: coord-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        metadata:
          # The label must differ from that of the members, which the services select.
          labels: { app: coord-backup }
        spec:
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          enableServiceLinks: false
          # In OpenShift, remove runAsUser, runAsGroup and fsGroup: it chooses these numbers itself.
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            runAsGroup: 1000
            fsGroup: 1000
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: registry.example.org/coord:latest
              # Old backups are deleted only after a new one has succeeded.
              command:
                - sh
                - -ec
                - |
                  coord backup /backups/`date -u +%Y%m%dT%H%M%SZ`.backup
                  find /backups -maxdepth 1 -name '*.backup' -mtime +14 -delete
              env:
                - { name: COORD_SERVER, value: "coord:2181" }
                - name: COORD_AUTH
                  valueFrom:
                    secretKeyRef: { name: coord-backup, key: auth, optional: true }
              resources:
                requests: { cpu: 100m, memory: 128Mi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: backups, mountPath: /backups }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: coord-backups }
