# A pod without an address is not a target, so no rule of alerts.yml notices that it is missing.
groups:
- name: coord-pods
  rules:
  - alert: all pods are gone
    expr: absent(up{job="coord"})
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: "No pod of {{ $labels.job }} is running"
      description: "Prometheus finds no pod of {{ $labels.job }}, so no client is served. Check the StatefulSet and the events of its pods."
