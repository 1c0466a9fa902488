{{- $name := include "concord.name" . }}
{{- $secrets := include "concord.secrets" . | fromYaml }}
{{- $version := get .Values.keys "version" | default 1 | int }}
{{- $newest := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-ca") | dig "data" "version" "1" | atoi }}
{{- if and (eq .Values.mode "serve") (not .Values.keys.secretName) (lt $version $newest) }}
{{- fail (printf "version %d of the keys was replaced, and must not be used again: add --set keys.version=%d" $version $newest) }}
{{- end }}
{{- $own := dict }}
{{- if not .Values.keys.secretName }}{{ $_ := set $own "secret-name" (get $secrets "keys") }}{{ end }}
{{- if and .Values.tls.enabled (not .Values.tls.secretName) }}{{ $_ := set $own "tls-name" (get $secrets "tls") }}{{ end }}
{{- if gt $version 1 }}{{ $_ := set $own "previous-name" (print $name (include "concord.keysSuffix" (sub $version 1))) }}{{ end }}
{{- if and $own (eq .Values.mode "serve") -}}
{{- $args := list "pod" "keys" $name (print "--ca-name=" $name "-ca") (print "--keys-version=" $version) }}
{{- range $flag, $secret := $own }}{{ $args = append $args (print "--" $flag "=" $secret) }}{{ end }}
{{- if eq (int .Values.replicas) 1 }}
{{- $args = append $args (print "--address=" $name ":" (dig "port" 2379 (get .Values "service" | default dict))) }}
{{- else if int .Values.replicas }}
{{- $args = append $args "--formed" }}
{{- end }}
{{- $pod := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- /* The members wait for the job, so their rules about other pods could leave it without a node. */}}
{{- with get (get .Values "affinity" | default dict) "nodeAffinity" }}{{ $_ := set $pod "affinity" (dict "nodeAffinity" .) }}{{ end }}
{{- $metadata := dict }}
{{- with get .Values.keys "podLabels" }}{{ $_ := set $metadata "labels" . }}{{ end }}
{{- with get .Values.keys "podAnnotations" }}{{ $_ := set $metadata "annotations" . }}{{ end }}
{{- $hash := list $args $pod $metadata (include "concord.podSecurityContext" . | fromYaml) (include "concord.image" .) .Values.image.pullPolicy .Chart.Version | toJson | sha256sum | trunc 5 -}}
# A job creates the missing secrets. It cannot change or delete a secret, and they outlive the release.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-keys
  namespace: {{ quote .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-keys
  namespace: {{ quote .Release.Namespace }}
rules:
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ values $own | sortAlpha | toJson }}}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [{{ $name }}-ca]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [{{ $name }}-formed]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-keys
  namespace: {{ quote .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-keys}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-keys}
---
# The pod of a job is immutable, so other settings give another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-keys-{{ $hash }}
  namespace: {{ quote .Release.Namespace }}
spec:
  template:
    {{- with $metadata }}
    metadata:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    spec:
      serviceAccountName: {{ $name }}-keys
      restartPolicy: Never
      enableServiceLinks: false
      securityContext:
        {{- include "concord.podSecurityContext" . | nindent 8 }}
      {{- range $key, $value := $pod }}
      {{- with $value }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: keys
          image: {{ include "concord.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [concord]
          args: {{ toJson $args }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {cpu: 500m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
{{- end }}
