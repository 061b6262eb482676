{{- if .Values.podMonitor.enabled }}
{{- $name := include "coord.name" . -}}
{{- /* The alerts aggregate by job, so each ensemble needs a job of its own. */ -}}
{{- $job := printf "%s/%s" .Release.Namespace $name -}}
{{- $labels := merge (dict) .Values.podMonitor.labels (include "coord.labels" . | fromYaml) -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "coord.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ quote $job }} }
{{- if .Values.podMonitor.alerts }}
{{- /* Helm packages only files below the chart, so files/alerts.yml is a copy of contrib/prometheus/alerts.yml. */}}
{{- $groups := list }}
{{- $files := list "files/alerts.yml" "files/pod_alerts.yml" }}
{{- if .Values.backup.enabled }}
  {{- $files = append $files "files/backup_alerts.yml" }}
{{- end }}
{{- $cronJob := printf "namespace=%q,cronjob=\"%s-backup\"" .Release.Namespace $name }}
{{- range $files }}
  {{- $text := $.Files.Get . | replace `job="coord"` (printf "job=%q" $job) | replace `cronjob="coord-backup"` $cronJob }}
  {{- $groups = concat $groups (fromYaml $text).groups }}
{{- end }}
{{- /* An AlertmanagerConfig matches only the alerts of its own namespace, and aggregations drop that label. */}}
{{- range $groups }}
  {{- range .rules }}
    {{- $_ := set .labels "namespace" $.Release.Namespace }}
  {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
