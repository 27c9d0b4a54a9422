{{- define "attune.labels" -}}
app.kubernetes.io/name: attune
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* A size in Mi or Gi, as a number of MiB. */}}
{{- define "attune.mebibytes" -}}
{{ mul (regexFind "[0-9]+" . | atoi) (hasSuffix "Gi" . | ternary 1024 1) }}
{{- end }}

{{/* A size as the settings of attune take it, as a number of MiB. It is rounded up, and MB count as MiB. */}}
{{- define "attune.settingMebibytes" -}}
{{- $text := kindIs "string" . | ternary . (toJson .) | lower | replace "," "" }}
{{- $bytes := dict "" 1 "k" 1024 "m" 1048576 "g" 1073741824 "t" 1099511627776 }}
{{- divf (mulf (regexFind "[0-9.]+" $text) (get $bytes (regexFind "[kmgt]" $text))) 1048576 | ceil | int }}
{{- end }}

{{/* The MiB of the caches that memory-limit does not include. */}}
{{- define "attune.caches" -}}
{{- $backends := cat .Values.backend (get .Values.settings "keyspace-backends") }}
{{- $caches := 0 }}
{{- if ne (trim $backends) "embedded" }}
{{- $caches = include "attune.settingMebibytes" (dig "hot-cache" "64MiB" .Values.settings) }}
{{- end }}
{{- range regexFindAll "(^pebble|pebble://)[^ ,]*" $backends -1 }}
{{- $cache := regexFind "[?&]cache=[^&]+" . | trimPrefix "?" | trimPrefix "&" | trimPrefix "cache=" | default "64MiB" }}
{{- $caches = add $caches (max 64 (include "attune.settingMebibytes" $cache)) }}
{{- end }}
{{- $caches }}
{{- end }}

{{/* What the namespaces add to the setting listen. */}}
{{- define "attune.namespaceAddresses" -}}
{{- range $name, $port := .Values.namespaces -}}
,{{ if $.Values.tlsSecret }}tls:{{ end }}0.0.0.0:{{ int $port }}?namespace={{ $name }}
{{- end }}
{{- end }}

{{/* The name of the container's port for a namespace. Such a name has at most 15 characters. */}}
{{- define "attune.namespacePort" -}}
ns-{{ sha256sum . | trunc 12 }}
{{- end }}

{{/* The ports of a Service for the namespaces. As the target is a name, only pods that have the namespace get its clients. */}}
{{- define "attune.namespaceServicePorts" -}}
{{- range $name, $port := .Values.namespaces }}
    - {name: memcache-{{ $name }}, port: {{ int $port }}, targetPort: {{ include "attune.namespacePort" $name }}}
{{- end }}
{{- end }}

{{- define "attune.image" -}}
image: {{ printf "%s:%s" .Values.image .Values.version | quote }}
imagePullPolicy: IfNotPresent
{{- end }}

{{- define "attune.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* What the pods of controllers and of jobs have in common. */}}
{{- define "attune.pod" -}}
# A Service called attune would add variables ATTUNE_..., which are taken for settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.omitUserID }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- range $name, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* A checksum of the settings that take effect only at a start. */}}
{{- define "attune.startSettings" -}}
{{ omit .Values.settings "read-lease" "write-acks" "max-skew" "tombstone-max-age" "repair-rate" "hot-cache" "max-item-size" "eviction" "warm-from"
  "max-conns" "max-conns-per-address" "idle-timeout" "op-timeout" "disable-flush-all" "disable-dumping" "disable-top" "enable-shutdown"
  "max-staleness" "when-behind" "fallback" "trace-endpoint" "trace-sample" "log-level" "log-sample"
  | toJson | sha256sum | trunc 16 }}
{{- end }}

{{/* The values in which old and new pods must not differ. */}}
{{- define "attune.fixed" -}}
{{ set (pick .Values "level" "storage" "storageClass" "tlsSecret" "gossipSecret") "backend" (regexFind "^[^:]*" .Values.backend) | toJson }}
{{- end }}

{{/* The name of the Secret with an admin token that the chart creates, or nothing. Without a token, any pod could use the
admin address. The Secret stays once it exists, as old pods need it during a rollout. */}}
{{- define "attune.generatedToken" -}}
{{- $name := printf "%s-generated-token" .Release.Name }}
{{- if or (not .Values.tokenSecret) (lookup "v1" "Secret" .Release.Namespace $name) }}{{ $name }}{{ end }}
{{- end }}

{{/* The names of the Secrets of the applications, as a list in JSON. */}}
{{- define "attune.applicationSecrets" -}}
{{- $names := list }}
{{- range .Values.applications }}
{{- $names = append $names (printf "%s-app-%s" $.Release.Name .) }}
{{- end }}
{{- uniq $names | toJson }}
{{- end }}
