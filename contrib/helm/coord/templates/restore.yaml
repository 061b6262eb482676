{{- if and .Values.maintenance .Values.backup.enabled }}
{{- $name := include "coord.name" . -}}
{{- /* A StatefulSet's name may have 52 characters. */ -}}
{{- $restore := printf "%s-restore" (trunc 44 $name) -}}
# The backups have a pod of their own, because their volume may be in another zone than that of a member.
# A StatefulSet gives the pod a fixed name, and lets an upgrade change it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $restore }}
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $restore }}
  selector:
    matchLabels: {{- include "coord.backupSelector" . | nindent 6 }}
  template:
    metadata: {{- include "coord.podMetadata" (list . "coord.backupSelector") | nindent 6 }}
    spec:
      {{- include "coord.podSettings" . | nindent 6 }}
      containers:
        - name: restore
          image: {{ include "coord.image" . }}
          command: [sh, -c, {{ include "coord.idle" . | quote }}]
          resources: {{- include "coord.backupResources" . | nindent 12 }}
          securityContext: {{- include "coord.containerSecurityContext" . | nindent 12 }}
          volumeMounts:
            - { name: backups, mountPath: /backups, readOnly: true }
      volumes:
        - name: backups
          persistentVolumeClaim: { claimName: {{ $name }}-backups }
{{- end }}
