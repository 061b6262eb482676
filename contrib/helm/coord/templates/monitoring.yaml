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
{{- $alerts := .Files.Get "files/alerts.yml" | replace `job="coord"` (printf "job=%q" $job) | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}
