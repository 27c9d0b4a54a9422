# The values of the chart, which are also the spec of the resource Attune. The manual is
# https://github.com/attunekv/attune/blob/HEAD/docs/topics/kubernetes.md
# "Fixed" values cannot be changed once the cluster exists.

# The image, which must include the operator, and its tag.
image: attune
version: latest
imagePullSecrets: []

controllers: 3
# Parts into which the keys are divided; with 1, every controller has all keys. There is no way back to 1.
shards: 1
# With several shards: the copies of each.
replicas: 3
# linearizable, sequential, causal or eventual. Fixed.
level: linearizable
# The memory-limit of each controller, in Mi or Gi.
memory: 1Gi

# embedded; pebble, which requires storage; sidecar, a memcached server in each pod, whose values end
# with the pod also with storage; or the URL of your servers, in which $(POD_INDEX) is 0, 1, 2 and so
# on. Its kind is fixed.
backend: embedded
sidecar:
  image: memcached:1.6-alpine
  memory: 1Gi

# The size of a volume for each controller, such as 10Gi, and its class. Empty: no volumes. Fixed.
storage: ""
storageClass: ""
# Without storage: give each pod an emptyDir for the data of transfers that does not fit its memory.
# kubectl drain then needs --delete-emptydir-data.
temporaryVolume: false

# Applications, each with a login and keys of its own, such as [shop, blog]. The Secret NAME-app-shop then
# holds the settings for the shop's sidecars. It requires a usersSecret with the line "applications KEY".
# A change replaces no pod. Removing a name deletes its Secret, but does not revoke its login.
applications: []

# Without logins: further ports for clients, each with keys of its own, such as
# {shop: 11212, logins: 11213}. The Service calls them memcache-shop and memcache-logins. A change
# replaces the pods. See docs/topics/namespaces.md.
namespaces: {}

# Further settings of attune, such as max-item-size: 4MiB. Pods are replaced only for those that
# cannot be reloaded.
settings:
  drain-idle: 1s
# How long a stopping controller serves its open connections at most.
drainSeconds: 10
# Accept changes that evict items, or restart a pod with their only copy.
allowDataLoss: false

# A Secret with tls.crt, tls.key and ca.crt, for clients, peers and the admin port. Fixed.
tlsSecret: ""
# A Secret with gossip.key. Fixed.
gossipSecret: ""
# A Secret with users, the auth-file. It requires tlsSecret, or else peer-tls: off under settings.
usersSecret: ""
# A Secret with token, the admin token. Empty: the Secret NAME-generated-token is created.
tokenSecret: ""

# Empty: a tenth of a core is requested, and 1.25 times memory and caches, plus 256Mi, is request and
# limit. The caches are hot-cache, with any backend but embedded, and that of pebble. A controller
# needs 1.15 times memory and caches, plus 64Mi, plus 512Ki for each thread and 8Ki for each client
# connection; the rest is for 10,000 connections, tombstones and state transfers.
resources: {}
# Whether a node for each pod, and equal numbers in all zones, are preferred or required.
spreadNodes: preferred
spreadZones: preferred
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
# Leave the ids of user and groups to the platform, as OpenShift requires. Otherwise they are 65532.
omitUserID: false

networkPolicy:
  enabled: false
  # Who may connect to the memcache ports, and to the admin port: entries of "from".
  clients:
    - podSelector: {}
  admins: []

# Requires the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
