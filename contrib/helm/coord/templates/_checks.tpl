{{/*
Refuses a change that is unsafe or that Kubernetes would reject, before any object has been changed.
The previous values come from annotations, because an operator may have scaled the StatefulSet, and Kubernetes normalizes sizes.
`lookup` finds nothing if the chart is only rendered.
*/}}
{{- define "coord.checkChanges" -}}
{{- $name := include "coord.name" . -}}
{{- $previous := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" dict -}}

{{- $members := get $previous "coord/members" | default (include "coord.membersOfClaims" .) -}}
{{- if and $members (ne (int $members) (int .Values.members)) -}}
  {{- fail (printf "expected members=%d, as in the existing ensemble or its volume claims, but got %d. Changing the number of static members in place is not safe. Restore a backup into a new release instead, or delete the claims that `kubectl scale` has left behind: see \"Change the number of members\" in docs/howto/helm.md" (int $members) (int .Values.members)) -}}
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

{{/*
The number of members that the volumes of an uninstalled release belong to, or nothing if there are none. The generated
secret records it. Otherwise it is the smallest allowed number that includes all claims, because the last one may be missing.
*/}}
{{- define "coord.membersOfClaims" -}}
{{- $name := include "coord.name" . -}}
{{- $members := "" -}}
{{- range $ordinal, $smallest := list 1 3 3 5 5 -}}
  {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name $ordinal) -}}
    {{- $members = $smallest -}}
  {{- end -}}
{{- end -}}
{{- if and $members (not .Values.memberSecret.existingSecret) -}}
  {{- $secret := lookup "v1" "Secret" .Release.Namespace (printf "%s-members" $name) -}}
  {{- $members = dig "metadata" "annotations" "coord/members" $members $secret -}}
{{- end -}}
{{- $members -}}
{{- end }}

{{/* Refuses a line of zoo.cfg with which a healthy server fails its probes. The argument is the line. */}}
{{- define "coord.checkProbes" -}}
{{- $key := regexFind "^[^=]*" . | trimPrefix "zookeeper." -}}
{{- $value := regexReplaceAll "^[^=]*=" . "" | trim | lower -}}
{{- $isOff := has $value (list "false" "no" "off" "0" "disabled" "none") -}}
{{- $isClosed := and (eq $key "admin.enableServer") $isOff -}}
{{- $isLocal := and (eq $key "admin.serverAddress") (regexMatch `^(localhost|127\..*|\[?::1\]?)?$` $value) -}}
{{- $needsHttps := and (has $key (list "admin.forceHttps" "admin.needClientAuth")) (not $isOff) -}}
{{- if or $isClosed $isLocal $needsHttps -}}
  {{- fail (printf "expected the admin port to serve plain HTTP at the pod's address, which the probes need, but extraConfig has %q; remove it, and restrict the port with networkPolicy.enabled=true" .) -}}
{{- end -}}
{{- end }}

{{- define "coord.storage" -}}
size={{ .Values.storage.size }}, className={{ .Values.storage.className }}
{{- end }}
