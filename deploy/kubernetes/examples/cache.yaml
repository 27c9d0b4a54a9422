apiVersion: attunekv.github.io/v1alpha1
kind: Attune
metadata:
  name: cache
spec:
  image: registry.example.com/attune
  version: v1
  controllers: 3
  shards: 12
  replicas: 3
  level: linearizable
  memory: 1Gi
