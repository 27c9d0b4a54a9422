{{ include "attune.job" (dict "Release" .Release "Values" .Values "command" "rollout" "hooks" "post-upgrade,post-rollback") }}
