# The manual describes these values in docs/howto/helm.md.

# Required. Build the image from contrib/container, and push it to a registry that your cluster can reach.
image: ""
# The names of the secrets with the registry's credentials.
imagePullSecrets: []

# 1, 3 or 5. An upgrade cannot change this number.
members: 3

# Each member's volume. An empty class selects the cluster's default.
storage:
  size: 10Gi
  className: ""

resources:
  requests: { cpu: 500m, memory: 512Mi }

# These five values apply to the pods of both the members and the backup.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}

# Further lines of zoo.cfg, such as "snapCount=50000".
extraConfig: []

superuser:
  # Recovery needs the superuser. Its name is "super", and this command prints the digest of its password:
  #   printf super:PASSWORD | openssl sha1 -binary | base64
  digest: ""

memberSecret:
  # The name of a secret with the key "secret". If this is empty, the chart generates one.
  # Tools that only render the chart, such as Argo CD, need an existing secret.
  existingSecret: ""

tls:
  # The name of a secret with the two keys below. If this is set, clients and members must use TLS.
  existingSecret: ""
  # The PEM file with both the private key and the certificate.
  keyStoreKey: tls-combined.pem
  # The PEM file with the certificates of the trusted CAs.
  trustStoreKey: ca.crt
  # Whether clients must present a certificate: need, want or none.
  clientAuth: need

# Set this to true on OpenShift, which chooses the ids of the user and the groups itself.
openshift: false

backup:
  enabled: false
  schedule: "17 3 * * *"
  retentionDays: 14
  storage:
    size: 20Gi
    className: ""
  # If ACLs protect any znode, name a secret whose key "auth" contains digest:super:PASSWORD.
  authSecret: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }

# This stops all servers. Their pods keep running, so that you can restore a backup.
maintenance: false

# A NetworkPolicy that closes all ports except the client port to other pods.
networkPolicy:
  enabled: false
  # Who may still use the admin port, such as Prometheus. The entries are those of a NetworkPolicy's "from".
  adminFrom: []

# A PodMonitor and a PrometheusRule with coord's alerts. Both need the Prometheus Operator.
podMonitor:
  enabled: false
  alerts: true
  # The labels by which your Prometheus selects these objects.
  labels: {}
