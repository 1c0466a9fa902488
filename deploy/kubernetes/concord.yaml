# Generated from deploy/helm/concord by 'go -C test/kubernetes generate'. See docs/guides/kubernetes.md.
# Settings that depend on the number of members. A member uses them only at its first start.
# They are not in the pod template, so that scaling does not restart the running members.
apiVersion: v1
kind: ConfigMap
metadata:
  name: concord
  labels:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
data:
  CONCORD_BOOTSTRAP_EXPECT: "3"
---
# Settings that depend on the number of members. A member uses them only at its first start.
# They are not in the pod template, so that scaling does not restart the running members.
apiVersion: v1
kind: ConfigMap
metadata:
  name: concord-members
  # This copy takes precedence. As a hook, it keeps its number of members in a rollback.
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
  labels:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
data:
  CONCORD_BOOTSTRAP_EXPECT: "3"
---
# A job creates the missing secrets. It cannot change or delete a secret, and they outlive the release.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: concord-keys
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: concord-keys
rules:
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: ["concord","concord-tls"]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [concord-ca]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [concord-formed]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: concord-keys
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: concord-keys}
subjects:
  - {kind: ServiceAccount, name: concord-keys}
---
# The pod of a job is immutable, so other settings give another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: concord-keys-28e9a
spec:
  template:
    spec:
      serviceAccountName: concord-keys
      restartPolicy: Never
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: keys
          image: "concord:0.9.0"
          imagePullPolicy: IfNotPresent
          command: [concord]
          args: ["pod","keys","concord","--ca-name=concord-ca","--keys-version=1","--secret-name=concord","--tls-name=concord-tls","--formed"]
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {cpu: 500m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# Kubernetes evicts only one member at a time, for example when it drains nodes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: concord
  labels:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "concord"
      app.kubernetes.io/instance: "concord"
---
# Clients use this service. It contains only members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: concord
  labels:
    app.kubernetes.io/instance: concord
    app.kubernetes.io/name: concord
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
  ports:
    - {name: client, port: 2379, targetPort: client}
---
# Members find each other through this service, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: concord-headless
  labels:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
    # A service mesh with strict mTLS blocks the ports that are not listed.
    - {name: generation, port: 2382, targetPort: generation}
    - {name: gossip, port: 7946, targetPort: gossip}
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: concord
  labels:
    app.kubernetes.io/name: "concord"
    app.kubernetes.io/instance: "concord"
spec:
  serviceName: concord-headless
  replicas: 3
  # The first member is not ready before the other members run.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: "concord"
      app.kubernetes.io/instance: "concord"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "concord"
        app.kubernetes.io/instance: "concord"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 90
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "concord"
              app.kubernetes.io/instance: "concord"
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "concord"
              app.kubernetes.io/instance: "concord"
      containers:
        - name: concord
          image: "concord:0.9.0"
          imagePullPolicy: IfNotPresent
          command: [concord, pod, run, --]
          args:
            - serve
            - --env=prod
            - --cluster=concord
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/concord/data
            - --join-dns=concord-headless.$(POD_NAMESPACE).svc:2380
            - --no-multicast
            - --wait-after-removal
            - --peer-addr=:2380
            - --peer-advertise=$(POD_NAME).concord-headless.$(POD_NAMESPACE).svc:2380
            - --gossip-addr=:7946
            - --client-addr=:2379
            - --client-advertise=$(POD_NAME).concord-headless.$(POD_NAMESPACE).svc:2379
            - --metrics-addr=:2381
            - --secret-file=/etc/concord/keys/secret
            - --root-token-file=/etc/concord/keys/root.token
          envFrom:
            - configMapRef: {name: concord}
            - configMapRef: {name: concord-members, optional: true}
            - configMapRef: {name: concord-formed, optional: true}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: POD_MOVE_CLIENTS_WITHIN, value: "60s"}
            - name: POD_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: POD_KEYS_VERSION, value: "1"}
            - name: POD_NEWEST_KEYS_VERSION
              valueFrom: {configMapKeyRef: {name: concord-ca, key: version, optional: true}}
            # Commands that you run with 'kubectl exec' use the following variables.
            - name: CONCORD_ENDPOINTS
              value: localhost:2379
            - name: CONCORD_TOKEN_FILE
              value: /etc/concord/keys/root.token
            - name: CONCORD_CLIENT_TLS_CA
              value: /etc/concord/tls/ca.crt
            - name: CONCORD_CLIENT_TLS_SERVER_NAME
              value: $(POD_NAME).concord-headless.$(POD_NAMESPACE).svc
            - name: POD_TLS_HOSTS
              value: "concord,concord.$(POD_NAMESPACE),concord.$(POD_NAMESPACE).svc,concord.$(POD_NAMESPACE).svc.cluster.local,concord-headless,concord-headless.$(POD_NAMESPACE),concord-headless.$(POD_NAMESPACE).svc,concord-headless.$(POD_NAMESPACE).svc.cluster.local,$(POD_NAME).concord-headless,$(POD_NAME).concord-headless.$(POD_NAMESPACE),$(POD_NAME).concord-headless.$(POD_NAMESPACE).svc,$(POD_NAME).concord-headless.$(POD_NAMESPACE).svc.cluster.local"
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: generation, containerPort: 2382}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # /livez also succeeds while the member reads its data or waits for other members.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 6
            failureThreshold: 120
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 3
            # A member that hangs cannot move its clients.
            terminationGracePeriodSeconds: 30
          # /readyz succeeds if clients should use the member. A learner also serves all requests.
          readinessProbe:
            httpGet: {path: "/readyz?exclude=non_learner", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/concord}
            - {name: keys, mountPath: /etc/concord/keys, readOnly: true}
            - {name: tls, mountPath: /etc/concord/tls, readOnly: true}
      volumes:
        - name: keys
          secret: {secretName: "concord", defaultMode: 288} # 0440
        - name: tls
          secret: {secretName: "concord-tls", defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
