# One to seven members, as many as the StatefulSet has replicas. Set the name of your image (contrib/container), then:
#   head -c 24 /dev/urandom | base64 | kubectl create secret generic coord-members --from-file=secret=/dev/stdin
#   kubectl apply -f contrib/kubernetes/scalable.yaml
#   kubectl scale statefulset/coord --replicas=3
#   until kubectl exec coord-0 -- coord init --expect 3 /conf/zoo.cfg; do sleep 2; done
# Give programs the name of each member, so that they keep their locks if a node dies:
#   coord-0.coord-members.NAMESPACE.svc:2181,coord-1.coord-members.NAMESPACE.svc:2181,coord-2.coord-members.NAMESPACE.svc:2181
#
# Applying a change restarts no pod. Restart them like this, with your number of replicas in place of 3:
#   for pod in $(kubectl get pods -l app=coord -o name); do
#     kubectl wait statefulset/coord --for=jsonpath='{.status.readyReplicas}'=3 --timeout=10m && kubectl delete $pod || break
#   done
apiVersion: v1
kind: ConfigMap
metadata:
  name: coord
data:
  # After a change, restart the pods as shown above.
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
# A terminating pod reads the number of replicas, and leaves the ensemble only if it will not come back.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: coord
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: coord
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [coord]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: coord
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: coord }
subjects:
  - { kind: ServiceAccount, name: coord }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coord
spec:
  # There is no `replicas`, so that applying this file again keeps the number that `kubectl scale` has set.
  serviceName: coord-members
  # No member is ready before a majority runs, so the pods must start together.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update restarts the last pod even if another one is down, which can cost the quorum.
  updateStrategy: { type: OnDelete }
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
      serviceAccountName: coord
      enableServiceLinks: false
      # The preStop hook tries for up to a minute to change the members.
      terminationGracePeriodSeconds: 120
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
          command:
            - coord
            - serve
            - /conf/zoo.cfg
            # The namespace distinguishes this ensemble from a copy of it in another namespace.
            - --join=coord-members.$(POD_NAMESPACE).svc
            # Clients such as Curator read this name from /zookeeper/config, so it must resolve in every namespace.
            - --advertise=$(POD_NAME).coord-members.$(POD_NAMESPACE).svc
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          lifecycle:
            preStop:
              exec: { command: [coord, leave, --if-scaled-down, /conf/zoo.cfg] }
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
