{{- if .Values.backup.enabled }}
{{- $name := include "coord.name" . -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels: {{- include "coord.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "coord.claim" .Values.backup.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        metadata:
          # The labels must differ from those of the members, which the services select.
          labels:
            app.kubernetes.io/name: coord-backup
            app.kubernetes.io/instance: {{ quote .Release.Name }}
        spec:
          restartPolicy: OnFailure
          {{- include "coord.podSettings" . | nindent 10 }}
          containers:
            - name: backup
              image: {{ include "coord.image" . }}
              # Old backups are deleted only after a new one has succeeded.
              command:
                - sh
                - -ec
                - |
                  coord backup /backups/`date -u +%Y%m%dT%H%M%SZ`.backup
                  find /backups -maxdepth 1 -name '*.backup' -mtime +{{ int .Values.backup.retentionDays }} -delete
              env:
                - { name: COORD_SERVER, value: "{{ $name }}:2181" }
                {{- with .Values.backup.authSecret }}
                - name: COORD_AUTH
                  valueFrom:
                    secretKeyRef: { name: {{ quote . }}, key: auth }
                {{- end }}
                {{- if .Values.tls.existingSecret }}
                - { name: COORD_TLS_CA, value: /tls/truststore.pem }
                - { name: COORD_TLS_CERT, value: /tls/keystore.pem }
                {{- end }}
              resources:
                requests: { cpu: 100m, memory: 128Mi }
              securityContext: {{- include "coord.containerSecurityContext" . | nindent 16 }}
              volumeMounts:
                - { name: backups, mountPath: /backups }
                {{- if .Values.tls.existingSecret }}
                - { name: tls, mountPath: /tls }
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ $name }}-backups }
            {{- if .Values.tls.existingSecret }}
            {{- include "coord.tlsVolume" . | nindent 12 }}
            {{- end }}
{{- end }}
