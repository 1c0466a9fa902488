{{- $name := include "concord.name" . }}
{{- /* The volume of a pod that was scaled away can have the data, so no cluster may form without this pod. */}}
{{- $expect := int .Values.replicas }}
{{- range untilStep $expect (int (add $expect 8)) 1 }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}{{ $expect = int (add1 .) }}{{ end }}
{{- end }}
{{- $alone := and .Release.IsInstall (eq .Values.mode "serve") (eq $expect 1) }}
{{- if and $alone (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-formed")) (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name))) }}
{{- fail (printf "an earlier cluster had this name, and its volumes are gone. To start an empty one, first run: kubectl delete configmap %s-formed --namespace %s" $name .Release.Namespace) }}
{{- end -}}
{{- range list "" "-members" }}
{{- if . }}
---
{{ end -}}
# Settings that depend on the number of members. A member uses them only at its first start.
# They are not in the pod template, so that scaling does not restart the running members.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}{{ . }}
  {{- if . }}
  # This copy takes precedence. As a hook, it keeps its number of members in a rollback.
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
  {{- end }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "concord.selector" $ | nindent 4 }}
data:
  {{- if eq $.Values.mode "serve" }}
  CONCORD_BOOTSTRAP_EXPECT: {{ quote $expect }}
  {{- else }}
  {{- $members := list }}
  {{- range until $expect }}
  {{- $members = append $members (printf "%s-%d=%s://%s-%d.%s-headless.%s.svc:2380" $name . (include "concord.peerScheme" $) $name . $name $.Release.Namespace) }}
  {{- end }}
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
  {{- end }}
{{- end }}
