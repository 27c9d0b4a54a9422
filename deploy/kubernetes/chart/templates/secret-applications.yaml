{{- /* Only a controller can issue a login, so the rollout job or the operator fills these Secrets. As the chart names no data,
an upgrade leaves the logins as they are. */}}
{{- range include "attune.applicationSecrets" . | fromJsonArray }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote . }}
  labels:
    {{- include "attune.labels" $ | nindent 4 }}
{{- end }}
