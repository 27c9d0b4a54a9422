{{- with include "attune.generatedToken" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote . }}
  labels:
    {{- include "attune.labels" $ | nindent 4 }}
data:
  token: {{ lookup "v1" "Secret" $.Release.Namespace . | dig "data" "token" (randAlphaNum 43 | b64enc) | quote }}
{{- end }}
