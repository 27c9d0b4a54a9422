# Delays packets between the controllers of the cluster cache, as between distant zones.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: cache-delay
spec:
  action: delay
  duration: 2m
  delay: {latency: 20ms, jitter: 5ms}
  direction: to
  mode: all
  selector:
    labelSelectors: {app.kubernetes.io/name: attune, app.kubernetes.io/instance: cache}
  target:
    mode: all
    selector:
      labelSelectors: {app.kubernetes.io/name: attune, app.kubernetes.io/instance: cache}
