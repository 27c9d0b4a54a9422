{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote .Release.Name }}
  labels: {{ merge (include "attune.labels" . | fromYaml) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels:
      {{- include "attune.labels" . | nindent 6 }}
  endpoints:
    - port: admin
      interval: 15s
      relabelings:
        # The alerts expect a job for each cluster whose name begins with attune,
        - {action: replace, targetLabel: job, replacement: attune/{{ .Release.Namespace }}/{{ .Release.Name }}}
        # and an instance that stays when a pod gets another address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- with .Values.tlsSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ $.Release.Name }}-0.{{ $.Release.Name }}-peers
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
      {{- end }}
{{- end }}
