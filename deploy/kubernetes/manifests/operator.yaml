# The operator for the Attunes of one namespace. It has no permissions in others.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: attune-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: attune-operator
rules:
  - {apiGroups: [attunekv.github.io], resources: [attunes], verbs: [get, list, watch]}
  - {apiGroups: [attunekv.github.io], resources: [attunes/status, attunes/scale, attunes/finalizers], verbs: [update, patch]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: &manage [get, create, patch, delete]}
  - {apiGroups: [""], resources: [configmaps, services], verbs: *manage}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: *manage}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: *manage}
  - {apiGroups: [monitoring.coreos.com], resources: [servicemonitors], verbs: *manage}
  - {apiGroups: [apps], resources: [statefulsets/scale], verbs: [update]}
  - {apiGroups: [""], resources: [pods], verbs: [list, patch, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [delete]}
  # To read tlsSecret and tokenSecret, to create a missing admin token, and for the Secrets of applications.
  - {apiGroups: [""], resources: [secrets], verbs: [get, create, update, delete]}
  - {apiGroups: ["", events.k8s.io], resources: [events], verbs: [create, patch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: attune-operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: attune-operator}
subjects: [{kind: ServiceAccount, name: attune-operator}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: attune-operator
spec:
  selector:
    matchLabels: &labels {app.kubernetes.io/name: attune-operator, app.kubernetes.io/component: operator}
  template:
    metadata:
      labels: *labels
    spec:
      serviceAccountName: attune-operator
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true # as the user of the image, or one that the platform assigns
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: "attune:latest"
          imagePullPolicy: IfNotPresent
          args: [operator]
          ports:
            - {name: metrics, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: 8081}
            timeoutSeconds: 5
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
