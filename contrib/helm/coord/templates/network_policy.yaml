{{- $policy := .Values.networkPolicy | default dict -}}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "coord.name" . }}
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "coord.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 2181 }]
    - ports: [{ port: 2888 }, { port: 3888 }]
      from:
        - podSelector:
            matchLabels: {{- include "coord.selector" . | nindent 14 }}
    {{- /* A rule with an empty "from" would admit everyone. */}}
    {{- with $policy.adminFrom }}
    - ports: [{ port: 8080 }]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
