{{- if .Values.serviceMonitor.enabled -}}
# Prometheus scrapes all members, also members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- mergeOverwrite (include "concord.selector" . | fromYaml) (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "concord.selector" . | nindent 6 }}
      app.kubernetes.io/component: members
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      # The alert rules need one job per cluster, and an instance that does not change with the address.
      relabelings:
        - sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: job
          replacement: $1/{{ include "concord.name" . }}
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
