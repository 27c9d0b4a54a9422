{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote .Release.Name }}
  labels:
    {{- include "attune.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "attune.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "attune.labels" . | nindent 14 }}
    - ports: [{port: 9090}]
      from:
        - podSelector: {matchLabels: {app.kubernetes.io/name: attune-operator}}
        {{- range .Values.networkPolicy.admins }}
        - {{ toJson . }}
        {{- end }}
    {{- /* A rule with an empty "from" would admit all sources. */}}
    {{- with .Values.networkPolicy.clients }}
    - ports: [{port: 11211}{{ range $.Values.namespaces }}, {port: {{ int . }}}{{ end }}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
