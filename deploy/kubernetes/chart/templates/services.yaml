apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  labels:
    {{- include "attune.labels" . | nindent 4 }}
  annotations:
    # Clients reach a controller in their own zone, if every zone has enough of them.
    service.kubernetes.io/topology-mode: Auto
spec:
  selector:
    {{- include "attune.labels" . | nindent 4 }}
    attunekv.github.io/clients: "true"
  {{- if ne .Values.level "linearizable" }}
  # At this level a client should stay with one controller.
  sessionAffinity: ClientIP
  {{- end }}
  ports:
    - {name: memcache, port: 11211, targetPort: memcache}
    {{- include "attune.namespaceServicePorts" . }}
    # Not called admin, or Prometheus would scrape each pod twice.
    - {name: http, port: 9090, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  labels:
    {{- include "attune.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Controllers must find each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "attune.labels" . | nindent 4 }}
  ports:
    - {name: memcache, port: 11211, targetPort: memcache}
    {{- include "attune.namespaceServicePorts" . }}
    - {name: admin, port: 9090, targetPort: admin}
