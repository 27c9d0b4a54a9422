{{- /* Helm does not uninstall hooks. These replace the account that the last job has left, and are then deleted. */ -}}
{{ include "attune.jobAccount" (dict "Release" .Release "Values" .Values "hooks" "post-delete" "policy" "before-hook-creation,hook-succeeded") }}
