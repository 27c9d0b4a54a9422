# Generated from the chart: make manifests.
---
# Source: attune/templates/job-rollout.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
  name: cache-rollout


---
# Source: attune/templates/job-rollout.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
  name: cache-rollout
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: ["cache"], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: ["cache"], verbs: [update]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: ["cache-token"], verbs: [get]}


---
# Source: attune/templates/job-rollout.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
  name: cache-rollout
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: cache-rollout}
subjects: [{kind: ServiceAccount, name: cache-rollout}]


---
# Source: attune/templates/job-rollout.yaml
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "1"
  name: cache-rollout
spec:
  podFailurePolicy:
    rules:
      # The change was refused.
      - {action: FailJob, onExitCodes: {operator: In, values: [1]}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: attune-operator}
    spec:
      # A Service called attune would add variables ATTUNE_..., which are taken for settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      serviceAccountName: cache-rollout
      restartPolicy: Never
      containers:
        - name: rollout
          image: "attune:latest"
          imagePullPolicy: IfNotPresent
          args:
            - operator
            - rollout
            - "cache"
            - --allow-data-loss=false
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}


