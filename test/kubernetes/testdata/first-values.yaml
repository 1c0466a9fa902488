# The defaults of the first released chart. Each 'helm upgrade --reuse-values' passes them on, so
# an installed release can still have only these values.
mode: serve
replicas: 3
nameOverride: concord
fullnameOverride: ""
image:
  repository: concord
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
keys:
  secretName: ""
tls:
  enabled: true
  secretName: ""
  peerSecretName: ""
persistence:
  size: 4Gi
  storageClass: ""
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}
extraArgs: []
extraEnv: []
spreadOverNodes: DoNotSchedule
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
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
