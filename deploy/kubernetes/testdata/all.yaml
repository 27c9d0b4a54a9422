# Every value differs from its default.
image: registry.example.com/attune
version: "1.10"
imagePullSecrets: [{name: registry}]
controllers: 6
shards: 12
replicas: 2
level: causal
memory: 512Mi
backend: sidecar
sidecar: {image: "memcached:1.6", memory: 2Gi}
storage: 10Gi
storageClass: fast
applications: [shop, blog]
namespaces: {shop: 11212, logins-of-the-shop-in-europe: 11213}
settings: {max-conns: 1000000, pprof: true, max-item-size: 4MiB}
drainSeconds: 20
allowDataLoss: true
tlsSecret: tls
gossipSecret: gossip
usersSecret: users
tokenSecret: token
resources: {limits: {memory: 2Gi}}
spreadNodes: required
spreadZones: required
nodeSelector: {pool: cache}
tolerations: [{key: cache, operator: Exists}]
priorityClassName: high
podAnnotations: {team: shop}
omitUserID: true
networkPolicy:
  enabled: true
  clients: [{podSelector: {matchLabels: {app: shop}}}]
  admins: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
serviceMonitor: {enabled: true, labels: {release: prometheus}}
