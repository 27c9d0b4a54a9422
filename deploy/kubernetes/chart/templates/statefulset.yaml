{{- $v := .Values }}
{{- $peers := printf "%s-peers" .Release.Name }}
{{- $memory := include "attune.mebibytes" $v.memory }}
{{- $scheme := empty $v.tlsSecret | ternary "HTTP" "HTTPS" }}
{{- $token := $v.tokenSecret | default (include "attune.generatedToken" .) }}
{{- $secrets := dict "tls" $v.tlsSecret "gossip" $v.gossipSecret "users" $v.usersSecret "token" $token }}
{{- $backends := dict "sidecar" "memcached://127.0.0.1:11201" "pebble" "pebble:///data/pebble" }}
{{- $labels := include "attune.labels" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .Release.Name }}
  labels:
    {{- include "attune.labels" . | nindent 4 }}
  annotations:
    attunekv.github.io/fixed: {{ include "attune.fixed" . | quote }}
spec:
  serviceName: {{ $peers }}
  replicas: {{ $v.controllers }}
  # No controller of a new cluster is ready before all run.
  podManagementPolicy: Parallel
  # RollingUpdate deletes all pods that are not ready at once, and their data with them. The
  # operator or the rollout job replaces them instead.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "attune.labels" . | nindent 6 }}
      # A selector is immutable, so no tool can change the level.
      attunekv.github.io/level: {{ $v.level }}
  template:
    metadata:
      labels:
        {{- include "attune.labels" . | nindent 8 }}
        attunekv.github.io/level: {{ $v.level }}
        # Set to false before the controller leaves for good, when no preStop runs.
        attunekv.github.io/clients: "true"
      annotations:
        attunekv.github.io/settings: {{ include "attune.startSettings" . | quote }}
        {{- range $name, $value := $v.podAnnotations }}
        {{ quote $name }}: {{ quote $value }}
        {{- end }}
    spec:
      {{- include "attune.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      # For preStop, the drain, leaving the cluster, and syncing the disk.
      terminationGracePeriodSeconds: {{ add $v.drainSeconds 30 }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
          {{- if eq $v.spreadNodes "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                {{- toYaml $term | nindent 16 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq $v.spreadZones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels:
              {{- include "attune.labels" . | nindent 14 }}
      {{- if eq $v.backend "sidecar" }}
      {{- $size := include "attune.mebibytes" $v.sidecar.memory }}
      # As an init container it starts before the controller, and stops after it.
      initContainers:
        - name: memcached
          restartPolicy: Always
          image: {{ quote $v.sidecar.image }}
          args: [-l, 127.0.0.1, -p, "11201", -m, {{ quote $size }}]
          resources:
            requests: {cpu: 50m}
            limits: {memory: {{ add $size (div $size 4) 64 }}Mi}
          {{- include "attune.unprivileged" . | nindent 10 }}
      {{- end }}
      containers:
        - name: attune
          {{- include "attune.image" . | nindent 10 }}
          args: [serve, --config, /etc/attune/config/config.ini]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: ATTUNE_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: ATTUNE_PEER, value: "[$(POD_IP)]:7400"}
            - {name: ATTUNE_GOSSIP, value: "[$(POD_IP)]:7946"}
            # A cluster recognizes its members by this text, so it must differ between namespaces.
            - {name: ATTUNE_JOIN, value: "{{ $peers }}.$(POD_NAMESPACE).svc:7946"}
            # A StatefulSet never runs two pods of one name, so a new pod proves that the former one has ended.
            - {name: ATTUNE_UNIQUE_NAMES, value: "true"}
            - {name: ATTUNE_ADMIN, value: "0.0.0.0:9090"}
            {{- if not (hasKey $v.settings "admin-hosts") }}
            - {name: ATTUNE_ADMIN_HOSTS, value: "{{ .Release.Name }}.$(POD_NAMESPACE)"}
            {{- end }}
            - {name: ATTUNE_AFTER_LEAVE, value: wait}
            - {name: ATTUNE_CONSISTENCY, value: {{ $v.level }}}
            - {name: ATTUNE_BACKEND, value: {{ get $backends $v.backend | default $v.backend | quote }}}
            # Not reloaded: these two must change together with the limits of the pod.
            - {name: ATTUNE_MEMORY_LIMIT, value: {{ $memory }}MiB}
            - {name: ATTUNE_DRAIN_TIMEOUT, value: {{ $v.drainSeconds }}s}
            {{- if $v.tlsSecret }}
            # A certificate must name its controller. One wildcard covers all such names.
            - {name: ATTUNE_NAME, value: "$(POD_NAME).{{ $peers }}"}
            - {name: ATTUNE_LISTEN, value: "tls:0.0.0.0:11211,127.0.0.1:8000{{ include "attune.namespaceAddresses" . }}"}
            - {name: ATTUNE_TLS_CERT, value: /etc/attune/tls/tls.crt}
            - {name: ATTUNE_TLS_KEY, value: /etc/attune/tls/tls.key}
            - {name: ATTUNE_TLS_CA, value: /etc/attune/tls/ca.crt}
            - {name: ATTUNE_CLIENT_TLS_CA, value: /etc/attune/tls/ca.crt}
            - {name: ATTUNE_PEER_TLS, value: require}
            - {name: ATTUNE_ADMIN_TLS, value: require}
            {{- else }}
            - {name: ATTUNE_NAME, value: "$(POD_NAME)"}
            # The second address is the default of attune's commands, for kubectl exec.
            - {name: ATTUNE_LISTEN, value: "0.0.0.0:11211,127.0.0.1:8000{{ include "attune.namespaceAddresses" . }}"}
            {{- end }}
            {{- if $v.gossipSecret }}
            - {name: ATTUNE_GOSSIP_KEY_FILE, value: /etc/attune/gossip/gossip.key}
            {{- end }}
            {{- if $v.usersSecret }}
            - {name: ATTUNE_AUTH_FILE, value: /etc/attune/users/users}
            {{- end }}
            - {name: ATTUNE_ADMIN_TOKEN_FILE, value: /etc/attune/token/token}
            {{- if $v.storage }}
            - {name: ATTUNE_DATA_DIR, value: /data/state}
            {{- end }}
          ports:
            - {name: memcache, containerPort: 11211}
            {{- range $name, $port := $v.namespaces }}
            - {name: {{ include "attune.namespacePort" $name }}, containerPort: {{ int $port }}}
            {{- end }}
            - {name: admin, containerPort: 9090}
            - {name: peer, containerPort: 7400}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # A controller serves before it has its data back. The disruption budget must not count
          # it until then, however long that takes: a restart would not help.
          startupProbe:
            exec: {command: [/attune, ready, --filled, --admin, "localhost:9090", --timeout, 4s]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1000000
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          # New connections must go to other pods before this one refuses them.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          resources:
            {{- with $v.resources }}
            {{- toYaml . | nindent 12 }}
            {{- else }}
            requests: {cpu: 100m}
            {{- $used := add $memory (include "attune.caches" $) }}
            limits: {memory: {{ add $used (div $used 4) 256 }}Mi}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "attune.unprivileged" . | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/attune/config}
            {{- range $name, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $name }}, mountPath: /etc/attune/{{ $name }}}
            {{- end }}
            {{- end }}
            {{- if or $v.storage $v.temporaryVolume }}
            - {name: data, mountPath: /data}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ quote .Release.Name }}}}
        {{- if and $v.temporaryVolume (not $v.storage) }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- range $name, $secret := $secrets }}
        {{- if $secret }}
        - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
        {{- end }}
        {{- end }}
  {{- if $v.storage }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $v.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ quote $v.storage }}}}
  {{- end }}
