{{- /* Before Helm changes the StatefulSet, which would remove pods with their data. */ -}}
{{ include "attune.job" (dict "Release" .Release "Values" .Values "command" "resize" "hooks" "pre-upgrade,pre-rollback"
  "flags" (pick .Values "controllers" "shards" "replicas" "memory")) }}
