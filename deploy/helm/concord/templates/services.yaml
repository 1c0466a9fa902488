# Clients use this service. It contains only members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "concord.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "concord.selector" . | nindent 4 }}
spec:
  selector:
    {{- include "concord.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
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
