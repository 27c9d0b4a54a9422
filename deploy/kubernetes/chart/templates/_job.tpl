{{/* The account of the jobs and its permissions, as hooks with the given policy for their deletion. */}}
{{- define "attune.jobAccount" }}
{{- $name := printf "%s-rollout" .Release.Name }}
{{- $metadata := dict "name" $name "annotations" (dict "helm.sh/hook" .hooks "helm.sh/hook-delete-policy" .policy) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote .Release.Name }}], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ quote .Release.Name }}], verbs: [update]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  {{- if .Values.storage }}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [delete]}
  {{- end }}
  {{- with compact (list .Values.tlsSecret .Values.tokenSecret (include "attune.generatedToken" .)) }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson . }}, verbs: [get]}
  {{- end }}
  {{- with include "attune.applicationSecrets" . | fromJsonArray }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson . }}, verbs: [get, update]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}}]
{{- end }}

{{/* A hook that runs a command of the operator. All hooks have one name, so that each ends a job for
which Helm has stopped waiting. The account is not deleted with hook-succeeded: Helm applies that
policy to earlier hooks when it times out, too, while the job still runs. */}}
{{- define "attune.job" }}
{{- $name := printf "%s-rollout" .Release.Name }}
{{- include "attune.jobAccount" (dict "Release" .Release "Values" .Values "hooks" .hooks "policy" "before-hook-creation") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "1"
  name: {{ $name }}
spec:
  podFailurePolicy:
    rules:
      # The change was refused.
      - {action: FailJob, onExitCodes: {operator: In, values: [1]}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: attune-operator}
    spec:
      {{- include "attune.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: {{ .command }}
          {{- include "attune.image" . | nindent 10 }}
          args:
            - operator
            - {{ .command }}
            - {{ quote .Release.Name }}
            - --allow-data-loss={{ .Values.allowDataLoss }}
            {{- range $flag, $value := .flags }}
            - --{{ $flag }}={{ $value }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          {{- include "attune.unprivileged" . | nindent 10 }}
{{- end }}
