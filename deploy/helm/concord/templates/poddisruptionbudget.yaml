# Kubernetes evicts only one member at a time, for example when it drains nodes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "concord.selector" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "concord.selector" . | nindent 6 }}
