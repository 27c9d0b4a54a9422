{{- $hooks := "post-upgrade,post-rollback" }}
{{- $flags := dict }}
{{- /* The job runs the image of the value version, and earlier releases do not know the flag. */}}
{{- with .Values.applications }}
{{- $hooks = print "post-install," $hooks }}
{{- $flags = dict "applications" (join "," .) }}
{{- end -}}
{{ include "attune.job" (dict "Release" .Release "Values" .Values "command" "rollout" "hooks" $hooks "flags" $flags) }}
