{{- $name := include "concord.name" . }}
{{- $serve := eq .Values.mode "serve" }}
{{- $maintenance := get .Values "maintenance" }}
{{- $extraVolumes := get .Values "extraVolumes" }}
{{- $moveSeconds := get .Values "moveClientsWithinSeconds" | default 60 | int }}
{{- $nodeMajority := get .Values "nodeMajority" | default "warn" }}
{{- if and (eq $nodeMajority "prevent") (ne .Values.spreadOverNodes "DoNotSchedule") }}{{ fail "nodeMajority=prevent requires spreadOverNodes=DoNotSchedule" }}{{ end }}
{{- $secrets := include "concord.secrets" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "concord.selector" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicas }}
  # The first member is not ready before the other members run.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "concord.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "concord.podLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: {{ get .Values "automountServiceAccountToken" | default false }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $moveSeconds 30 }}
      securityContext:
        {{- include "concord.podSecurityContext" . | nindent 8 }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "kubernetes.io/hostname" .Values.spreadOverNodes "topology.kubernetes.io/zone" "ScheduleAnyway" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          nodeTaintsPolicy: Honor
          {{- if and (eq $nodeMajority "prevent") (eq $key "kubernetes.io/hostname") }}
          # While fewer than three nodes are usable, no node gets a second pod.
          minDomains: 3
          {{- end }}
          labelSelector:
            matchLabels:
              {{- include "concord.selector" $ | nindent 14 }}
        {{- end }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName" "serviceAccountName" "initContainers" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: concord
          image: {{ include "concord.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [concord, pod, run, --]
          {{- if not $maintenance }}
          args:
            {{- include (ternary "concord.serveArgs" "concord.etcdArgs" $serve) . | nindent 12 }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
            - configMapRef: {name: {{ $name }}-members, optional: true}
            - configMapRef: {name: {{ $name }}-formed, optional: true}
            {{- with dig "s3" "secretName" "" (get .Values "backup" | default dict) }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: POD_MOVE_CLIENTS_WITHIN, value: "{{ $moveSeconds }}s"}
            {{- if ne $nodeMajority "accept" }}
            - name: POD_NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- end }}
            {{- if $maintenance }}
            - {name: POD_MAINTENANCE, value: "true"}
            {{- end }}
            {{- if and $serve (not .Values.keys.secretName) }}
            - {name: POD_KEYS_VERSION, value: {{ get .Values.keys "version" | default 1 | int | quote }}}
            - name: POD_NEWEST_KEYS_VERSION
              valueFrom: {configMapKeyRef: {name: {{ $name }}-ca, key: version, optional: true}}
            {{- end }}
            # Commands that you run with 'kubectl exec' use the following variables.
            - name: CONCORD_ENDPOINTS
              value: localhost:2379
            {{- if $serve }}
            - name: CONCORD_TOKEN_FILE
              value: /etc/concord/keys/root.token
            {{- end }}
            {{- if .Values.tls.enabled }}
            - name: CONCORD_CLIENT_TLS_CA
              value: /etc/concord/tls/ca.crt
            - name: CONCORD_CLIENT_TLS_SERVER_NAME
              value: {{ include "concord.host" . }}
            - name: POD_TLS_HOSTS
              value: {{ include "concord.tlsHosts" . | quote }}
            {{- end }}
            {{- range $setting, $value := include "concord.backupSettings" . | fromYaml }}
            - name: CONCORD_BACKUP_{{ $setting }}
              value: {{ quote $value }}
            {{- end }}
            {{- with include "concord.zoneEnv" . | trim }}
            {{- nindent 12 . }}
            {{- end }}
            {{- $retention := get .Values "autoCompactionRetention" }}
            {{- if and $retention (not (regexMatch "(?i)auto.compaction.retention" (toJson (list .Values.extraArgs .Values.extraEnv)))) }}
            - name: ETCD_AUTO_COMPACTION_RETENTION
              value: {{ quote $retention }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: generation, containerPort: 2382}
            {{- if $serve }}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            {{- end }}
          {{- if not $maintenance }}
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
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/concord}
            {{- range $dir, $_ := $secrets }}
            - {name: {{ $dir }}, mountPath: /etc/concord/{{ $dir }}, readOnly: true}
            {{- end }}
            {{- with get .Values "extraVolumeMounts" }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $secrets $extraVolumes }}
      volumes:
        {{- range $dir, $secret := $secrets }}
        - name: {{ $dir }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 288} # 0440
        {{- end }}
        {{- with $extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
