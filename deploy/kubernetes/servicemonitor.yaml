# Generated from deploy/helm/concord by 'go -C test/kubernetes generate'. See docs/guides/kubernetes.md.
# Prometheus scrapes all members, also members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: concord
  labels:
    app.kubernetes.io/instance: concord
    app.kubernetes.io/name: concord
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "concord"
      app.kubernetes.io/instance: "concord"
      app.kubernetes.io/component: members
  endpoints:
    - port: metrics
      path: /metrics
      interval: 15s
      # The alert rules need one job per cluster, and an instance that does not change with the address.
      relabelings:
        - sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: job
          replacement: $1/concord
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
