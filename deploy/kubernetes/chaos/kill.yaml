# Kills one pod of the cluster cache without a drain. Its successor is filled by its peers.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: cache-kill
spec:
  action: pod-kill
  mode: one
  selector:
    labelSelectors: {app.kubernetes.io/name: attune, app.kubernetes.io/instance: cache}
