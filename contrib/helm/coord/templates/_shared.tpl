{{/* The name of the StatefulSet, and the prefix of all other names. A CronJob's name may have 52 characters. */}}
{{- define "coord.name" -}}
{{- $name := ternary .Release.Name (printf "%s-coord" .Release.Name) (contains "coord" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) -}}
{{- fail (printf "expected a name that begins with a letter and has at most 45 letters, digits and hyphens, but the release's objects would be named %q; choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "coord.image" -}}
{{- required "expected the name of an image, but the value image is empty; build one from contrib/container, and pass --set image=NAME" .Values.image | quote -}}
{{- end }}

{{/* The labels of the members' pods. Selectors are immutable, so these labels must never change. */}}
{{- define "coord.selector" -}}
app.kubernetes.io/name: coord
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "coord.labels" -}}
{{ include "coord.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The labels of the pods that mount the backups. They must differ from those of the members, which the services select. */}}
{{- define "coord.backupSelector" -}}
app.kubernetes.io/name: coord-backup
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The metadata of a pod. The argument is a list of the context and the name of the template with the pod's selector. */}}
{{- define "coord.podMetadata" -}}
{{- $values := (first .).Values -}}
{{- $selector := include (last .) (first .) | fromYaml -}}
{{- range $key, $_ := $values.podLabels -}}
  {{- if hasKey $selector $key -}}
    {{- fail (printf "expected no label by which the chart selects its pods in podLabels, but got %s; remove it" $key) -}}
  {{- end -}}
{{- end -}}
labels: {{- merge $selector ($values.podLabels | default dict) | toYaml | nindent 2 }}
{{- with $values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The fields that the pods of the members and of the backup have in common. */}}
{{- define "coord.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- if not .Values.openshift }}
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "coord.containerSecurityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{/* The secret is mounted directly, so that the members reload a renewed certificate without a restart. */}}
{{- define "coord.tlsVolume" -}}
- name: tls
  secret:
    secretName: {{ quote .Values.tls.existingSecret }}
    defaultMode: 0440
    items:
      - { key: {{ quote .Values.tls.keyStoreKey }}, path: keystore.pem }
      - { key: {{ quote .Values.tls.trustStoreKey }}, path: truststore.pem }
{{- end }}

{{/* The variables with which coord's commands find the files of that volume. */}}
{{- define "coord.tlsVariables" -}}
- { name: COORD_TLS_CA, value: /tls/truststore.pem }
- { name: COORD_TLS_CERT, value: /tls/keystore.pem }
{{- end }}

{{/* The default is repeated here, because `--reuse-values` passes the defaults of 0.6.0, which lack this value. */}}
{{- define "coord.backupResources" -}}
{{- $default := dict "requests" (dict "cpu" "100m" "memory" "128Mi") -}}
{{- mergeOverwrite $default (.Values.backup.resources | default dict) | toYaml -}}
{{- end }}

{{/* A shell command that waits for SIGTERM. Process 1 ignores a signal for which it has no handler. */}}
{{- define "coord.idle" -}}
trap 'exit 0' TERM
sleep infinity &
wait
{{- end }}

{{/* The specification of a volume claim. The argument has a size and a className. */}}
{{- define "coord.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .size }} }
{{- end }}

{{/* The annotations with which neither Helm nor Argo CD deletes an object that the chart no longer has. */}}
{{- define "coord.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false
argocd.argoproj.io/compare-options: IgnoreExtraneous
{{- end }}

{{/* The tools that own the CronJob's field "suspend" but have not installed it, such as kubectl after a pause. They
matter only while that field is false. */}}
{{- define "coord.suspendingTools" -}}
{{- $cronJob := lookup "batch/v1" "CronJob" .Release.Namespace (printf "%s-backup" (include "coord.name" .)) -}}
{{- range ternary list (dig "metadata" "managedFields" list $cronJob) (dig "spec" "suspend" false $cronJob) -}}
  {{- $fields := dig "fieldsV1" "f:spec" dict . -}}
  {{- if and (hasKey $fields "f:suspend") (not (hasKey $fields "f:jobTemplate")) }}{{ .manager }} {{ end -}}
{{- end -}}
{{- end }}
