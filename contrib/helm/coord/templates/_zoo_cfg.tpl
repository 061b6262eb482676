{{- define "coord.zooCfg" -}}
{{- $name := include "coord.name" . -}}
tickTime=2000
dataDir=/data
memberSecretFile=/members/secret
{{- if not (join "\n" .Values.extraConfig | regexMatch `(?m)^4lw\.commands\.whitelist=`) }}
4lw.commands.whitelist=srvr,mntr,ruok,isro
{{- end }}
admin.serverPort=8080
admin.serverAddress=0.0.0.0
reconfigEnabled=true
quorumListenOnAllIPs=true
{{- if not (join "\n" .Values.extraConfig | regexMatch "(?m)^maxClientCnxns=") }}
maxClientCnxns=2000
{{- end }}
{{- with .Values.superuser.digest }}
DigestAuthenticationProvider.superDigest=super:{{ . }}
{{- end }}
{{- if .Values.tls.existingSecret }}
secureClientPort=2181
ssl.keyStore.location=/tls/keystore.pem
ssl.trustStore.location=/tls/truststore.pem
ssl.clientAuth={{ .Values.tls.clientAuth }}
sslQuorum=true
ssl.quorum.keyStore.location=/tls/keystore.pem
ssl.quorum.trustStore.location=/tls/truststore.pem
{{- else }}
clientPort=2181
{{- end }}
{{- if eq (int .Values.members) 1 }}
standaloneEnabled=false
{{- end }}
{{- /* The lines have no client port. Curator would switch to these names, which only this namespace resolves. */}}
{{- range until (int .Values.members) }}
server.{{ add1 . }}={{ $name }}-{{ . }}.{{ $name }}-members:2888:3888
{{- end }}
{{- range .Values.extraConfig }}
{{- if regexMatch `^(server\.[0-9]+|dynamicConfigFile|dataDir|clientPort|secureClientPort|memberSecretFile|admin\.serverPort)=` . }}
{{- fail (printf "expected no line for the members, their secret, the ports or dataDir in extraConfig, but got %q; remove it, because the chart sets these" .) }}
{{- end }}
{{- include "coord.checkProbes" . }}
{{ . }}
{{- end }}
{{- end }}

{{/* Each configuration has its own ConfigMap, so that a change reaches only the pods of the new revision. */}}
{{- define "coord.configMapName" -}}
{{ include "coord.name" . }}-{{ include "coord.zooCfg" . | sha256sum | trunc 16 }}
{{- end }}

{{/*
The names of the earlier ConfigMaps that the release keeps, separated by spaces. Running pods may have to mount them again, and a
failed upgrade that drops one cannot be rolled back. They are therefore dropped together, once there are ten and the rollout has
finished. That of the StatefulSet's current template always stays.
*/}}
{{- define "coord.formerConfigMaps" -}}
{{- $previous := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "coord.name" .) -}}
{{- $names := dig "metadata" "annotations" "coord/former-config-maps" "" $previous | splitList " " -}}
{{- $isRolledOut := eq (dig "status" "currentRevision" "" $previous) (dig "status" "updateRevision" "" $previous) -}}
{{- if and $isRolledOut (ge (len $names) 10) -}}
  {{- $names = list -}}
{{- end -}}
{{- range dig "spec" "template" "spec" "volumes" list $previous -}}
  {{- if eq .name "configuration" -}}
    {{- $names = append $names .configMap.name -}}
  {{- end -}}
{{- end -}}
{{- without $names "" (include "coord.configMapName" .) | uniq | join " " -}}
{{- end }}
