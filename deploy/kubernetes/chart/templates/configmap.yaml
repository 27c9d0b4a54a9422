apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote .Release.Name }}
  labels:
    {{- include "attune.labels" . | nindent 4 }}
data:
  # The first three only matter at bootstrap, so no pod is replaced when they change.
  config.ini: |
    expect = {{ .Values.controllers }}
    shards = {{ .Values.shards }}
    replicas = {{ .Values.replicas }}
    {{- if hasKey .Values.settings "peer-tls" }}
    peer-tls = off
    {{- end }}
    {{- range $name, $value := omit .Values.settings "peer-tls" }}
    {{ toRawJson $name | trimAll `"` }} = {{ toRawJson $value }}
    {{- end }}
