# Cuts cache-0 off from its peers, but not from clients. At the levels with a quorum it becomes unready.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: cache-partition
spec:
  action: partition
  duration: 1m
  direction: both
  mode: all
  selector:
    labelSelectors: {statefulset.kubernetes.io/pod-name: cache-0}
  target:
    mode: all
    selector:
      labelSelectors: {app.kubernetes.io/name: attune, app.kubernetes.io/instance: cache}
      expressionSelectors:
        - {key: statefulset.kubernetes.io/pod-name, operator: NotIn, values: [cache-0]}
