{{/*
'helm upgrade --reuse-values' ignores the defaults of a newer chart. Therefore, the templates read each value
that an installed release can lack with the function get.
*/}}

{{/* Name of the objects. Kubernetes appends 11 characters to the name of a StatefulSet in a label of at most 63. */}}
{{- define "concord.name" -}}
{{- $name := .Release.Name }}
{{- if not (contains .Values.nameOverride $name) }}{{ $name = printf "%s-%s" $name .Values.nameOverride }}{{ end }}
{{- default $name .Values.fullnameOverride | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/*
Value of the label app.kubernetes.io/name. It distinguishes several copies of the chart in one release: a
dependency uses its path below the top chart, which contains its alias. The selector of a StatefulSet is
immutable, so an installed cluster keeps its value. The value is read from the service, because the
StatefulSet is deleted when the volumes are enlarged.
*/}}
{{- define "concord.nameLabel" -}}
{{- $path := .Template.BasePath | trimSuffix "/templates" | splitList "/charts/" | rest | join "." }}
{{- if gt (len $path) 63 }}{{ $path = sha256sum $path | trunc 63 }}{{ end }}
{{- $service := lookup "v1" "Service" .Release.Namespace (printf "%s-headless" (include "concord.name" .)) }}
{{- $installed := dig "spec" "selector" "app.kubernetes.io/name" "" $service }}
{{- coalesce (get .Values "nameLabel") $installed $path "concord" }}
{{- end }}

{{- define "concord.selector" -}}
app.kubernetes.io/name: {{ include "concord.nameLabel" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "concord.podLabels" -}}
{{- include "concord.selector" . }}
{{- range $key, $value := get .Values "podLabels" | default dict }}
{{- if hasKey (include "concord.selector" $ | fromYaml) $key }}{{ fail (printf "podLabels must not contain %s: the selectors use this label" $key) }}{{ end }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}

{{- define "concord.image" -}}
{{- if regexMatch `^v?0\.[0-7]\.` .Values.image.tag }}{{ fail "this chart needs Concord 0.8.0 or newer: change image.tag, or use the chart of that version" }}{{ end -}}
{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}{{ with get .Values.image "digest" }}@{{ . }}{{ end }}
{{- end }}

{{/* DNS name of the headless service. Kubernetes replaces the variable when it starts a container. */}}
{{- define "concord.domain" -}}
{{ include "concord.name" . }}-headless.$(POD_NAMESPACE).svc
{{- end }}

{{/* DNS name of a pod. The name remains the same when the pod gets a new address or a new volume. */}}
{{- define "concord.host" -}}
$(POD_NAME).{{ include "concord.domain" . }}
{{- end }}

{{- define "concord.peerScheme" -}}
{{ if .Values.tls.peerSecretName }}https{{ else }}http{{ end }}
{{- end }}

{{- define "concord.serveArgs" -}}
- serve
- --env=prod
- --cluster={{ include "concord.name" . }}
- --name=$(POD_NAME)
- --data-dir=/var/lib/concord/data
- --join-dns={{ include "concord.domain" . }}:2380
- --no-multicast
- --wait-after-removal
- --peer-addr=:2380
- --peer-advertise={{ include "concord.host" . }}:2380
- --gossip-addr=:7946
- --client-addr=:2379
- --client-advertise={{ include "concord.host" . }}:2379
- --metrics-addr=:2381
- --secret-file=/etc/concord/keys/secret
- --root-token-file=/etc/concord/keys/root.token
{{- if not .Values.tls.enabled }}
- --insecure
{{- end }}
{{- end }}

{{- define "concord.etcdArgs" -}}
{{- $client := ternary "https" "http" .Values.tls.enabled }}
{{- $peer := include "concord.peerScheme" . -}}
- etcd
- --name=$(POD_NAME)
- --data-dir=/var/lib/concord/data
- --initial-cluster-token={{ include "concord.name" . }}.$(POD_NAMESPACE)
- --listen-peer-urls={{ $peer }}://0.0.0.0:2380
- --initial-advertise-peer-urls={{ $peer }}://{{ include "concord.host" . }}:2380
- --listen-client-urls={{ $client }}://0.0.0.0:2379
- --advertise-client-urls={{ $client }}://{{ include "concord.host" . }}:2379
- --listen-metrics-urls=http://0.0.0.0:2381
{{- if .Values.tls.enabled }}
- --cert-file=/etc/concord/tls/tls.crt
- --key-file=/etc/concord/tls/tls.key
{{- end }}
{{- if .Values.tls.peerSecretName }}
- --peer-cert-file=/etc/concord/peer-tls/tls.crt
- --peer-key-file=/etc/concord/peer-tls/tls.key
- --peer-trusted-ca-file=/etc/concord/peer-tls/ca.crt
- --peer-skip-client-san-verification
{{- end }}
{{- end }}

{{/* The names of the service, for the certificates that the members sign. */}}
{{- define "concord.tlsHosts" -}}
{{- $hosts := get .Values.tls "hosts" | default list }}
{{- $domain := get .Values "clusterDomain" | default "cluster.local" }}
{{- range $service := list "%s" "%s-headless" "$(POD_NAME).%s-headless" }}
{{- range list "" ".$(POD_NAMESPACE)" ".$(POD_NAMESPACE).svc" (printf ".$(POD_NAMESPACE).svc.%s" $domain) }}
{{- $hosts = append $hosts (print (printf $service (include "concord.name" $)) .) }}
{{- end }}
{{- end }}
{{- join "," $hosts }}
{{- end }}

{{/* The end of the names of the secrets with a version of the keys. */}}
{{- define "concord.keysSuffix" -}}
{{ if gt (int .) 1 }}-v{{ int . }}{{ end }}
{{- end }}

{{/*
The settings of scheduled backups, as a map. They are variables instead of flags, so that 'concord backup' finds
the destination too, also in maintenance.
*/}}
{{- define "concord.backupSettings" -}}
{{- $backup := get .Values "backup" | default dict }}
{{- $settings := dict "S3_ENDPOINT" (dig "s3" "endpoint" "" $backup) "S3_REGION" (dig "s3" "region" "" $backup) }}
{{- if dig "s3" "caSecretName" "" $backup }}{{ $_ := set $settings "S3_CA" "/etc/concord/backup-ca/ca.crt" }}{{ end }}
{{- with get $backup "to" }}
{{- if ne $.Values.mode "serve" }}{{ fail "backup.to requires the mode serve" }}{{ end }}
{{- $_ := merge $settings (dict "TO" . "INTERVAL" (get $backup "interval") "RECIPIENT" (get $backup "recipients" | default list | join ",")) }}
{{- range $key, $value := get $backup "keep" | default dict }}
{{- /* Numbers of a values file are floats, which toString prints as 1e+06. */}}
{{- $_ := set $settings (printf "KEEP_%s" (upper $key)) (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- range $key, $value := $settings }}
{{- with $value }}
{{ $key }}: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The variable from which a member gets its zone. The downward API needs no access to the API of Kubernetes. */}}
{{- define "concord.zoneEnv" -}}
{{- $zones := get .Values "zones" | default dict }}
{{- $label := get $zones "podLabel" }}
{{- $list := get $zones "list" }}
{{- if and (or $label $list) (ne .Values.mode "serve") }}{{ fail "zones requires the mode serve" }}{{ end }}
{{- if and $label $list }}{{ fail "zones.podLabel and zones.list cannot be combined" }}{{ end }}
{{- with $label }}
- name: CONCORD_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['{{ . }}']
{{- end }}
{{- with $list }}
- name: CONCORD_ZONE_LIST
  value: {{ join "," . | quote }}
{{- end }}
{{- end }}

{{/* The secrets that a pod mounts below /etc/concord, as a map from the directory to the name of the secret. */}}
{{- define "concord.secrets" -}}
{{- $suffix := include "concord.keysSuffix" (get .Values.keys "version") }}
{{- if and $suffix (or .Values.keys.secretName (ne .Values.mode "serve")) }}{{ fail "keys.version requires the mode serve, and no keys.secretName" }}{{ end }}
{{- if eq .Values.mode "serve" }}
{{- if .Values.tls.peerSecretName }}{{ fail "tls.peerSecretName requires the mode etcd: in the mode serve, members use TLS with the cluster secret" }}{{ end }}
keys: {{ default (print (include "concord.name" .) $suffix) .Values.keys.secretName | quote }}
{{- end }}
{{- if .Values.tls.enabled }}
tls: {{ default (print (include "concord.name" .) "-tls" $suffix) .Values.tls.secretName | quote }}
{{- end }}
{{- with .Values.tls.peerSecretName }}
peer-tls: {{ quote . }}
{{- end }}
{{- with dig "s3" "caSecretName" "" (get .Values "backup" | default dict) }}
backup-ca: {{ quote . }}
{{- end }}
{{- end }}

{{- define "concord.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext }}
{{- if and $context (get .Values "openShift") }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
{{- toYaml $context }}
{{- end }}
