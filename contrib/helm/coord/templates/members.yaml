{{- include "coord.checkChanges" . -}}
{{- $name := include "coord.name" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "coord.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "coord.selector" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "coord.labels" . | nindent 4 }}
  annotations:
    coord/members: {{ quote .Values.members }}
    coord/storage: {{ include "coord.storage" . | quote }}
    coord/former-config-maps: {{ include "coord.formerConfigMaps" . | quote }}
spec:
  replicas: {{ .Values.members }}
  serviceName: {{ $name }}-members
  # A new ensemble starts only when all its members are up. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "coord.selector" . | nindent 6 }}
  template:
    metadata: {{- include "coord.podMetadata" (list . "coord.selector") | nindent 6 }}
    spec:
      # Both rules are preferences. A requirement could exclude the only node that can reach a member's volume,
      # and would fail in a cluster with few nodes or without zones.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "coord.selector" . | nindent 20 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "coord.selector" . | nindent 14 }}
      {{- include "coord.podSettings" . | nindent 6 }}
      containers:
        - name: coord
          image: {{ include "coord.image" . }}
          {{- if .Values.maintenance }}
          # A new volume lacks the member's id, which `coord restore` needs.
          command:
            - sh
            - -c
            - |
              [ -s /data/myid ] || expr "${HOSTNAME##*-}" + 1 > /data/myid
              {{- include "coord.idle" . | nindent 14 }}
          {{- else }}
          # The server reads /conf/zoo.cfg, and takes the member's id from the name of the pod.
          command: [coord, serve, --from-environment, --log-format, json]
          # Allow ten minutes to load the data. After that, a minute without a response restarts the pod.
          startupProbe:
            httpGet: { path: /live, port: admin }
            failureThreshold: 120
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /live, port: admin }
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 5
            timeoutSeconds: 5
          {{- end }}
          ports:
            - { name: client, containerPort: 2181 }
            - { name: follower, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
            - { name: admin, containerPort: 8080 }
          {{- if .Values.tls.existingSecret }}
          # These variables are for `kubectl exec`. The certificate has the member's name, but not localhost.
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: COORD_SERVER, value: "$(POD_NAME).{{ $name }}-members:2181" }
            {{- include "coord.tlsVariables" . | nindent 12 }}
          {{- end }}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext: {{- include "coord.containerSecurityContext" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: configuration, mountPath: /conf }
            - { name: members, mountPath: /members }
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /tls }
            {{- end }}
      volumes:
        - name: configuration
          configMap: { name: {{ include "coord.configMapName" . }} }
        - name: members
          secret:
            secretName: {{ .Values.memberSecret.existingSecret | default (printf "%s-members" $name) | quote }}
            defaultMode: 0440
        {{- if .Values.tls.existingSecret }}
        {{- include "coord.tlsVolume" . | nindent 8 }}
        {{- end }}
  # This field is immutable, so it must not contain the label with the chart's version.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "coord.claim" .Values.storage | nindent 8 }}
