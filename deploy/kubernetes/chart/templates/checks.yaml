{{- /* What values.schema.json cannot express. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,26}$" .Release.Name) }}
{{- fail "the name must begin with a letter, and have at most 27 letters, digits and hyphens" }}
{{- end }}

{{- if and (gt (int .Values.shards) 1) (gt (int .Values.replicas) (int .Values.controllers)) }}
{{- fail "controllers must be at least replicas: each copy of a shard needs its own controller" }}
{{- end }}

{{- if and (eq .Values.backend "pebble") (not .Values.storage) }}
{{- fail "the backend pebble requires storage" }}
{{- end }}

{{- $taken := list 7400 7946 8000 9090 11201 11211 }}
{{- range $name, $port := .Values.namespaces }}
{{- if not (regexMatch "^[a-z0-9-]{0,31}[a-z0-9]$" $name) }}
{{- fail (printf "namespaces: %q names a port of the Service, so it must have 1 to 32 lower-case letters, digits and hyphens, and not end with a hyphen" $name) }}
{{- end }}
{{- if has (int $port) $taken }}
{{- fail (printf "namespaces.%s: port %d is already in use in the pod" $name (int $port)) }}
{{- end }}
{{- $taken = append $taken (int $port) }}
{{- end }}

{{- range $name, $_ := pick .Values.settings "name" "listen" "admin" "peer" "peer-advertise" "gossip" "join" "expect" "unique-names"
  "shards" "replicas" "zone" "data-dir" "consistency" "backend" "memory-limit" "drain-timeout" "after-leave" "auth-file"
  "admin-token-file" "admin-read-token-file" "tls-dir" "tls-cert" "tls-key" "tls-ca" "admin-tls" "gossip-key-file" }}
{{- fail (printf "settings.%s is managed by the chart: see values.yaml" $name) }}
{{- end }}

{{- /* YAML reads an unquoted off as false. */}}
{{- $plainPeers := has (get .Values.settings "peer-tls" | toString) (list "off" "false") }}
{{- if and (hasKey .Values.settings "peer-tls") (or .Values.tlsSecret (not $plainPeers)) }}
{{- fail "settings.peer-tls is managed by the chart: it can only be off, and only without tlsSecret" }}
{{- end }}
{{- if and .Values.usersSecret (not .Values.tlsSecret) (not $plainPeers) }}
{{- fail "clients must log in, but any pod that reaches the peer port could join the cluster and copy all data: create the cluster with tlsSecret or, if a network policy admits only the controllers, set settings.peer-tls to off" }}
{{- end }}
{{- if and .Values.applications (not .Values.usersSecret) }}
{{- fail "applications log in, so they require usersSecret, with the line `applications KEY`: see Applications in docs/topics/kubernetes.md" }}
{{- end }}

{{- $now := include "attune.fixed" . | fromJson }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- range $name, $was := dig "metadata" "annotations" "attunekv.github.io/fixed" "{}" $set | fromJson }}
{{- if ne $was (get $now $name) }}
{{- fail (printf "%s is fixed at %q: restore a snapshot into a new cluster instead" $name $was) }}
{{- end }}
{{- end }}
