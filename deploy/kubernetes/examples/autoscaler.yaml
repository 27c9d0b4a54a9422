# Scales the Attune cache by CPU. Requires the metrics server. Do not also set spec.autoscaling.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: cache
spec:
  scaleTargetRef: {apiVersion: attunekv.github.io/v1alpha1, kind: Attune, name: cache}
  minReplicas: 3
  maxReplicas: 9
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: AverageValue, averageValue: 700m}}
  # Each change moves data, which itself takes CPU.
  behavior:
    scaleUp: {stabilizationWindowSeconds: 180}
    scaleDown: {stabilizationWindowSeconds: 900}
