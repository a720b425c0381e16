# node/docs/kubernetes.md says how to install and operate the chart.

image:
  # No public registry has the image: build node/containers/Containerfile, and push it to yours.
  repository: quoit
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes, or with racks the number in each rack. Change it only with `helm upgrade`, which moves the data
# before pods go. `kubectl scale` would stop nodes that still hold replicas.
replicas: 3

# Each rack is a StatefulSet, and the replicas of a key are spread over the racks. Choose this before the installation.
#   - name: a
#     zone: eu-west-1a   # the nodes' label topology.kubernetes.io/zone
#     replicas: 2        # optional, as are nodeSelector and storageClass
racks: []
datacenter: local

# When a Job creates the cluster if all nodes are empty: at `install`, `always` or `never`.
init: install
# Whether an upgrade may begin while a pod is not ready. It may then restart another one. Set this only for a repair.
upgradeUnready: false
# The number of virtual nodes of a new cluster, a power of two. It cannot be changed later.
vnodes: 1024
# The number of shards of a new cluster, a power of two. With 0, it fits the cores that the pods may use.
shards: 0

# Whoever has the cluster's secret is its authority. By default the chart creates one, and keeps it after an uninstall.
secret:
  # A Secret of your own, with 64 hexadecimal digits (`openssl rand -hex 32`). Required with `helm template` and Argo CD,
  # which would create another secret each time.
  existingSecret: ""
  key: secret

# The cluster's id, 32 hexadecimal digits. Needed only with certManager.nodes, and to replace the secret.
clusterId: ""

http:
  # Whether nodes serve data: /v1, the APIs of DynamoDB and S3, and the web page. Callers need HTTPS and a token.
  data: true
  # A Secret of the type kubernetes.io/tls. Without it and certManager.https, the chart creates a certificate.
  existingSecret: ""
  # Further host names for a certificate that the chart or cert-manager creates. To change those of the chart's certificate,
  # delete its Secret first.
  extraNames: []

certManager:
  # Take the certificate for HTTPS from this issuer.
  https: false
  # Take the certificates of nodes from this issuer, through cert-manager's CSI driver. The issuer must be an authority
  # for this cluster alone.
  nodes: false
  issuerRef:
    name: ""
    kind: Issuer
    group: cert-manager.io

service:
  type: ClusterIP
  port: 7201
  s3Port: 7271
  annotations: {}

networkPolicy:
  # Whether nodes take traffic only from the pods of this release, and from `from`.
  enabled: false
  # The applications, load balancers and Prometheus, as peers of a NetworkPolicy:
  #   - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } }
  from: []

persistence:
  size: 10Gi
  # Default: the default storage class.
  storageClass: ""

# The node takes three quarters of the memory limit for its caches and queues. A CPU limit turns polling off.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

backup:
  # A Secret with the key that encrypts backups (`openssl rand -hex 32`). Keep a copy outside of Kubernetes.
  keySecret: ""
  key: key
  # A Secret whose entries become variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL.
  credentialsSecret: ""

# Settings of node/docs/reference/settings.md, by section:
#   log: { format: json }
config: {}
extraEnv: []

# Whether two nodes may share a host: `soft` if there is no other, `hard` never. Use `hard` in production.
podAntiAffinity: soft
# Replaces podAntiAffinity.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# Whether pods have IPv6 addresses only.
ipv6: false
clusterDomain: cluster.local

serviceAccount:
  annotations: {}

# A PodMonitor, for the Prometheus operator.
podMonitor:
  enabled: false
  labels: {}
  # A Secret whose key `token` is from `quoit token create prometheus --role monitor`. Without it, the series of single
  # tables are missing, and the alerts about tables never fire.
  tokenSecret: ""
  # How Prometheus checks a node before it sends the token. Default: by `ca.crt` of the Secret for HTTPS, and the Service's name.
  tlsConfig: {}

# The Jobs that create the cluster and change its members.
jobs:
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi
  podAnnotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise each start would change the owner of all data files.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

nameOverride: ""
fullnameOverride: ""
