{{- define "coord.zooCfg" -}}
{{- $name := include "coord.name" . -}}
tickTime=2000
dataDir=/data
memberSecretFile=/members/secret
4lw.commands.whitelist=srvr,mntr,ruok,isro,ydld
admin.serverPort=8080
admin.serverAddress=0.0.0.0
reconfigEnabled=true
quorumListenOnAllIPs=true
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
{{ . }}
{{- end }}
{{- end }}
