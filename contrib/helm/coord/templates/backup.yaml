{{- if .Values.backup.enabled }}
{{- $name := include "coord.name" . -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels: {{- include "coord.labels" . | nindent 4 }}
  annotations:
    {{- include "coord.keep" . | nindent 4 }}
spec: {{- include "coord.claim" .Values.backup.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  {{- if and .Values.maintenance (include "coord.suspendingTools" .) }}
  # This day never comes. Helm 4 cannot set "suspend" once another tool has changed that field.
  schedule: "0 0 31 2 *"
  {{- else }}
  schedule: {{ quote .Values.backup.schedule }}
  {{- if .Values.maintenance }}
  suspend: true
  {{- end }}
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        metadata: {{- include "coord.podMetadata" (list . "coord.backupSelector") | nindent 10 }}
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
                {{- include "coord.tlsVariables" . | nindent 16 }}
                {{- end }}
              resources: {{- include "coord.backupResources" . | nindent 16 }}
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
