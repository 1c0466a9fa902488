{{- $service := get .Values "service" | default dict -}}
# Clients use this service. It contains only members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (include "concord.selector" . | fromYaml) (get $service "labels" | default dict) | toYaml | nindent 4 }}
  {{- with get $service "annotations" }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ get $service "type" | default "ClusterIP" }}
  {{- range $key, $value := omit $service "type" "labels" "annotations" "port" "nodePort" }}
  {{- /* 'with' would also omit false and 0. */}}
  {{- if not (has (toJson $value) (list "null" `""` "[]" "{}")) }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "concord.selector" . | nindent 4 }}
  ports:
    - {name: client, port: {{ get $service "port" | default 2379 }}, targetPort: client{{ with get $service "nodePort" }}, nodePort: {{ . }}{{ end }}}
---
# Members find each other through this service, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "concord.name" . }}-headless
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "concord.selector" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "concord.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
    # A service mesh with strict mTLS blocks the ports that are not listed.
    - {name: generation, port: 2382, targetPort: generation}
    {{- if eq .Values.mode "serve" }}
    - {name: gossip, port: 7946, targetPort: gossip}
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    {{- end }}
