{{- $name := include "coord.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  # This service gives each member a name. The members must find each other before any of them is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "coord.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2181 }
    - { name: follower, port: 2888 }
    - { name: election, port: 3888 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  selector: {{- include "coord.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 2181 }
