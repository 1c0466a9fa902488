# Settings of the chart and their defaults. docs/guides/kubernetes.md describes the installation.

# Command that runs in the pods:
#   serve  'concord serve': members join automatically, and every request needs a token.
#   etcd   'concord etcd': members have the settings and defaults of etcd; see values-etcd.yaml.
# Do not change the mode of an existing cluster.
mode: serve

# Number of members. Before you decrease this number, run 'concord pod shrink'.
# 0 stops the whole cluster, and retains the volumes.
replicas: 3

# The pods mount their volumes but run no members, so that 'kubectl exec' can work on the data directory.
maintenance: false

# The objects have the name of the release. If this name does not contain nameOverride, "-" and nameOverride
# are appended. fullnameOverride replaces the whole name.
nameOverride: concord
fullnameOverride: ""
# Value of the label app.kubernetes.io/name, which all selectors use. It cannot change after the installation.
# Default: the value of the installed cluster; otherwise "concord", or the alias of the chart as a dependency.
nameLabel: ""

image:
  repository: concord
  tag: "" # default: the appVersion of the chart
  digest: "" # for example sha256:0123...; with a digest, the tag does not select the image
  pullPolicy: IfNotPresent
imagePullSecrets: []

keys:
  # Existing secret with the files "secret" and "root.token" of 'concord init'. Default: the name of the
  # objects; a job creates this secret if it is missing. The mode etcd does not use it.
  secretName: ""
  # Raise this number by 1 to replace the cluster secret, the root token and the certificate authority.
  version: 1
  # For the pod of the job, for example to switch off a sidecar that would never end.
  podLabels: {}
  podAnnotations: {}

clusterDomain: cluster.local

# The service for clients. Further fields, such as loadBalancerSourceRanges, are copied to its spec.
service:
  type: ClusterIP
  port: 2379
  nodePort: 0 # 0: Kubernetes chooses one
  annotations: {}
  labels: {}

tls:
  # Clients must use TLS. Without TLS, others in the network can read all data and all tokens.
  enabled: true
  # Existing secret with the files tls.crt, tls.key and ca.crt. Default: the name of the objects with "-tls"; in the mode
  # serve, a job creates this secret with an authority if it is missing, and the members renew their own certificates.
  secretName: ""
  # Further names and addresses for these certificates, such as that of a load balancer.
  hosts: []
  # Only in the mode etcd: existing secret with tls.crt, tls.key and ca.crt for connections between members.
  # Members accept every certificate of this authority. In the mode serve, members always use TLS.
  peerSecretName: ""

persistence:
  # The log and the snapshots need about three times the size of the data. docs/reference/kubernetes.md describes how
  # to enlarge existing volumes.
  size: 4Gi
  storageClass: "" # default: the default class of the Kubernetes cluster

# All data is in memory. A member rejects writes before it uses 75 % of the memory limit.
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}

# Maximum time in which a stopping member moves its clients to the other members. It needs 1 s per 100 clients.
# The pod has 30 s more to stop.
moveClientsWithinSeconds: 60

# Scheduled backups, only in the mode serve; see docs/reference/backups.md. Empty values have the defaults of 'concord serve'.
backup:
  # s3://BUCKET/PREFIX, or a directory in extraVolumeMounts that all pods share. Empty: no scheduled backups.
  to: ""
  interval: "" # time between two full backups; default: 6h
  recipients: [] # public keys of age-keygen; default: no encryption
  keep: {} # default: {all: 72h, daily: 7, weekly: 4, monthly: 12, forever: false}
  s3:
    endpoint: "" # default: AWS
    region: ""
    # Existing secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Default: the role of the pod or of the node.
    secretName: ""
    # Existing secret with the file ca.crt, the certificate authority of the endpoint.
    caSecretName: ""

# Existing service account of the pods, for example one with a role that can write to the bucket.
serviceAccountName: ""
# Members need the token of their service account for 'concord issuer set --kubernetes'. It needs no role.
automountServiceAccountToken: false

# Additional flags and environment variables of the members, for example ["--log-level=debug"].
extraArgs: []
extraEnv: []

# In the mode etcd: the time for which old revisions are kept, unless extraArgs or extraEnv configure the compaction.
autoCompactionRetention: ""

# Additional volumes of the pods, their mounts in the container of the member, and init containers, in the syntax
# of Kubernetes. The volume with the data has the name "data".
extraVolumes: []
extraVolumeMounts: []
initContainers: []

# DoNotSchedule: a pod starts on one of the usable nodes that have the fewest members. ScheduleAnyway: the
# scheduler can ignore this rule. The scheduler also prefers different zones.
spreadOverNodes: DoNotSchedule
# With fewer than three usable nodes, as during a drain, one node can get the majority of the members, and keeps it.
#   warn     The status and the alert ConcordFinding report this.
#   prevent  The pod waits for a node without a member instead. Needs three nodes and Kubernetes 1.28.
#   accept   No warning, for example in a Kubernetes with one node.
nodeMajority: warn
# The zone of each member, only in the mode serve. The autopilot spreads the voters over the zones. Set one of:
zones:
  # The label of a pod that contains its zone, for example topology.kubernetes.io/zone.
  podLabel: ""
  # The zones of the pods 0, 1 and so on; the list is repeated for more pods. It must match the zones of the volumes.
  list: []

# These four values also apply to the job that creates the keys; of affinity, it uses only nodeAffinity.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# Omit runAsUser, runAsGroup and fsGroup of podSecurityContext, because OpenShift assigns its own user.
openShift: false
# The user of the image.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

serviceMonitor:
  # Requires the Prometheus Operator.
  enabled: false
  interval: 15s
  labels: {} # the labels by which your Prometheus selects service monitors
