{{/*
Refuses a change that is unsafe or that Kubernetes would reject, before any object has been changed.
The previous values come from annotations, because a recovery scales the StatefulSet to 0 and Kubernetes normalizes sizes.
`lookup` finds nothing if the chart is only rendered.
*/}}
{{- define "coord.checkChanges" -}}
{{- $name := include "coord.name" . -}}
{{- $previous := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" dict -}}

{{- $members := get $previous "coord/members" -}}
{{- if not $members -}}
  {{- /* The volumes of an uninstalled release still contain its member list. */ -}}
  {{- range until 5 -}}
    {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) -}}
      {{- $members = add1 . -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if and $members (ne (int $members) (int .Values.members)) -}}
  {{- fail (printf "expected members=%d, as in the existing ensemble or its volume claims, but got %d. Changing the number of static members in place is not safe. Restore a backup into a new release instead: see \"Change the number of members\" in docs/howto/helm.md" (int $members) (int .Values.members)) -}}
{{- end -}}

{{- $storage := get $previous "coord/storage" -}}
{{- if and $storage (ne $storage (include "coord.storage" .)) -}}
  {{- fail (printf "expected the storage of the existing StatefulSet (%s), but got (%s). Kubernetes cannot change its volume claim template: see \"Enlarge the volumes\" in docs/howto/helm.md" $storage (include "coord.storage" .)) -}}
{{- end -}}

{{- if and .Values.backup.enabled .Values.backup.storage.className -}}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "%s-backups" $name) -}}
  {{- $class := dig "spec" "storageClassName" "" $claim -}}
  {{- if and $class (ne $class .Values.backup.storage.className) -}}
    {{- fail (printf "expected backup.storage.className=%s, as in the existing claim, but got %s. Kubernetes cannot change a claim's class: copy the backups elsewhere, and delete the claim %s-backups first" $class .Values.backup.storage.className $name) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "coord.storage" -}}
size={{ .Values.storage.size }}, className={{ .Values.storage.className }}
{{- end }}
