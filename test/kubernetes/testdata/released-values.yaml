# The defaults of the last released chart, which 'helm upgrade --reuse-values' uses as values.yaml.
mode: serve
replicas: 3
maintenance: false
nameOverride: concord
fullnameOverride: ""
nameLabel: ""
image:
  repository: concord
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
keys:
  secretName: ""
  version: 1
  podLabels: {}
  podAnnotations: {}
clusterDomain: cluster.local
service:
  type: ClusterIP
  port: 2379
  nodePort: 0
  annotations: {}
  labels: {}
tls:
  enabled: true
  secretName: ""
  hosts: []
  peerSecretName: ""
persistence:
  size: 4Gi
  storageClass: ""
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}
moveClientsWithinSeconds: 60
backup:
  to: ""
  interval: ""
  recipients: []
  keep: {}
  s3:
    endpoint: ""
    region: ""
    secretName: ""
    caSecretName: ""
serviceAccountName: ""
automountServiceAccountToken: false
extraArgs: []
extraEnv: []
autoCompactionRetention: ""
extraVolumes: []
extraVolumeMounts: []
initContainers: []
spreadOverNodes: DoNotSchedule
nodeMajority: warn
zones:
  podLabel: ""
  list: []
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
openShift: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
