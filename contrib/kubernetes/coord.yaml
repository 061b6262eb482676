# Three members, each on a machine of its own. Set the name of your image (contrib/container), then:
#   head -c 24 /dev/urandom | base64 | kubectl create secret generic coord-members --from-file=secret=/dev/stdin
#   kubectl apply -f contrib/kubernetes/coord.yaml
#   kubectl rollout status statefulset/coord
# Give programs the name of each member, so that they keep their locks if a node dies:
#   coord-0.coord-members.NAMESPACE.svc:2181,coord-1.coord-members.NAMESPACE.svc:2181,coord-2.coord-members.NAMESPACE.svc:2181
apiVersion: v1
kind: ConfigMap
metadata:
  name: coord
data:
  # After a change: kubectl rollout restart statefulset/coord
  zoo.cfg: |
    tickTime=2000
    dataDir=/data
    clientPort=2181
    # Behind a sidecar or a load balancer, all clients have one address, so this is a member's total.
    maxClientCnxns=2000
    memberSecretFile=/members/secret
    4lw.commands.whitelist=srvr,mntr,ruok,isro
    admin.serverPort=8080
    admin.serverAddress=0.0.0.0
    # Recovery needs `coord reconfig`. Only the superuser may use it, and there is none until you set its digest:
    #   printf super:PASSWORD | openssl sha1 -binary | base64
    reconfigEnabled=true
    #DigestAuthenticationProvider.superDigest=super:DIGEST
    quorumListenOnAllIPs=true
    # The lines have no client port. Clients such as Curator would switch to these names, which only this namespace resolves.
    server.1=coord-0.coord-members:2888:3888
    server.2=coord-1.coord-members:2888:3888
    server.3=coord-2.coord-members:2888:3888
---
apiVersion: v1
kind: Service
metadata:
  name: coord-members
  labels: { app: coord }
spec:
  # Gives each member a name. They have to find each other before any of them is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: coord }
  ports:
    - { name: client, port: 2181 }
    - { name: follower, port: 2888 }
    - { name: election, port: 3888 }
---
apiVersion: v1
kind: Service
metadata:
  name: coord
  labels: { app: coord }
spec:
  selector: { app: coord }
  ports:
    - { name: client, port: 2181 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coord
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: coord }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coord
spec:
  replicas: 3
  serviceName: coord-members
  # A new ensemble starts only when all its members are up.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: coord }
  template:
    metadata:
      labels: { app: coord }
    spec:
      # In a cluster of one machine, remove this.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: coord }
      automountServiceAccountToken: false
      enableServiceLinks: false
      # In OpenShift, remove runAsUser, runAsGroup and fsGroup: it chooses these numbers itself.
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: coord
          image: registry.example.org/coord:latest
          # Takes the zoo.cfg from above, and the member's id from the name of the pod.
          command: [coord, serve, --from-environment, --log-format, json]
          ports:
            - { name: client, containerPort: 2181 }
            - { name: follower, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
            - { name: admin, containerPort: 8080 }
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
          resources:
            requests: { cpu: 500m, memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: configuration, mountPath: /conf }
            - { name: members, mountPath: /members }
      volumes:
        - name: configuration
          configMap: { name: coord }
        - name: members
          secret: { secretName: coord-members, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
