{{- $name := include "coord.name" . -}}
{{- $files := dict (include "coord.configMapName" .) (printf "%s\n" (include "coord.zooCfg" .)) -}}
{{- range $former := include "coord.formerConfigMaps" . | splitList " " | compact -}}
  {{- with lookup "v1" "ConfigMap" $.Release.Namespace $former -}}
    {{- $_ := set $files $former (get .data "zoo.cfg") -}}
  {{- end -}}
{{- end -}}
{{- range $configMap, $file := $files }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $configMap }}
  labels: {{- include "coord.labels" $ | nindent 4 }}
  annotations:
    # Argo CD cannot look up the former ConfigMap. With this option, it deletes that one only after the rollout.
    argocd.argoproj.io/sync-options: PruneLast=true
data: {{- dict "zoo.cfg" $file | toYaml | nindent 2 }}
{{- end }}
{{- if not .Values.memberSecret.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (printf "%s-members" $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-members
  labels: {{- include "coord.labels" . | nindent 4 }}
  annotations:
    # The members still need this secret if memberSecret.existingSecret is set to its name.
    {{- include "coord.keep" . | nindent 4 }}
    coord/members: {{ quote .Values.members }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 32 | b64enc) $existing | quote }}
{{- end }}
