{{- $name := include "coord.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "coord.labels" . | nindent 4 }}
data:
  zoo.cfg: | {{- include "coord.zooCfg" . | nindent 4 }}
{{- if not .Values.memberSecret.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (printf "%s-members" $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-members
  labels: {{- include "coord.labels" . | nindent 4 }}
  annotations:
    # Without this, Helm would delete the secret when memberSecret.existingSecret is set to its name.
    helm.sh/resource-policy: keep
data:
  secret: {{ dig "data" "secret" (randAlphaNum 32 | b64enc) $existing | quote }}
{{- end }}
