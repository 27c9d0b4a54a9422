# The resource Attune. chart/values.schema.json is generated from its spec: make manifests.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: attunes.attunekv.github.io
spec:
  group: attunekv.github.io
  scope: Namespaced
  names: {kind: Attune, plural: attunes, singular: attune}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.controllers
          statusReplicasPath: .status.controllers
          labelSelectorPath: .status.selector
      additionalPrinterColumns:
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: Ready, type: integer, jsonPath: .status.ready}
        - {name: Wanted, type: integer, jsonPath: .status.wanted}
        - {name: Shards, type: integer, jsonPath: .status.shards}
        - {name: Replicas, type: integer, jsonPath: .status.replicas}
        - {name: Message, type: string, jsonPath: .status.message}
      schema:
        openAPIV3Schema:
          description: A cluster of attune controllers.
          type: object
          required: [spec]
          x-kubernetes-validations:
            # By the status, so that a number can be taken back if the cluster was not divided.
            - rule: self.spec.shards > 1 || oldSelf.spec.shards == 1 || self.?status.?shards.orValue(1) == 1
              message: "there is no way back to one shard: restore a snapshot into a new cluster instead"
          properties:
            metadata:
              type: object
              properties:
                name: {type: string, maxLength: 27, pattern: "^[a-z][a-z0-9-]*$"}
            spec:
              type: object
              x-kubernetes-validations:
                - rule: self.shards == 1 || self.controllers >= self.replicas
                  message: "controllers must be at least replicas: each copy of a shard needs its own controller"
                - rule: self.backend != 'pebble' || self.storage != ''
                  message: the backend pebble requires storage
                - rule: "!has(self.autoscaling) || self.shards == 1 || self.autoscaling.minControllers >= self.replicas"
                  message: autoscaling.minControllers must be at least replicas
                - rule: "!has(self.autoscaling) || self.shards > 1 || !has(self.autoscaling.memoryPercent) && !has(self.autoscaling.hitRatePercent)"
                  message: "autoscaling by memory or hit rate requires several shards: with one, more controllers hold no more items"
              properties:
                image: {type: string, minLength: 1, description: "The image, without its tag."}
                version: {type: string, minLength: 1, description: The tag of the image.}
                imagePullSecrets: &objects
                  type: array
                  items: {type: object, x-kubernetes-preserve-unknown-fields: true}
                controllers: {type: integer, minimum: 1, maximum: 99, default: 3, description: The number of pods.}
                shards: {type: integer, minimum: 1, maximum: 1024, default: 1, description: Parts into which the keys are divided.}
                replicas: {type: integer, minimum: 1, maximum: 7, default: 3, description: "With several shards, the copies of each."}
                level:
                  description: The consistency level.
                  type: string
                  enum: [linearizable, sequential, causal, eventual]
                  default: linearizable
                  x-kubernetes-validations: &fixed
                    - rule: self == oldSelf
                      message: "is fixed, as new pods could not take over the data: restore a snapshot into a new cluster instead"
                memory: {type: string, pattern: &size "^[1-9][0-9]{0,6}(Mi|Gi)$", default: 1Gi, description: The memory-limit of each controller.}
                backend:
                  description: embedded, pebble, sidecar, or the URL of memcached or Valkey servers.
                  type: string
                  pattern: "^(embedded|pebble|sidecar|[a-z+-]+://.+)$"
                  maxLength: 4096
                  default: embedded
                  x-kubernetes-validations:
                    - rule: self.find('^[^:]*') == oldSelf.find('^[^:]*')
                      message: "its kind is fixed: restore a snapshot into a new cluster instead"
                sidecar:
                  description: The memcached server in each pod, with the backend sidecar.
                  type: object
                  properties:
                    image: {type: string, minLength: 1}
                    memory: {type: string, pattern: *size}
                storage: {type: string, pattern: "^([1-9][0-9]*[MGT]i)?$", default: "", x-kubernetes-validations: *fixed, description: The size of each volume; empty for none.}
                storageClass: {type: string, default: "", x-kubernetes-validations: *fixed}
                temporaryVolume: {type: boolean, description: "Without storage, give each pod an emptyDir for the data of transfers that does not fit its memory."}
                applications:
                  description: "Applications, each with a login and keys of its own. The Secret NAME-app-APPLICATION holds the settings for its proxies."
                  type: array
                  maxItems: 256
                  items: {type: string, pattern: "^[a-z0-9-]{0,31}[a-z0-9]$"}
                namespaces:
                  description: "Further ports for clients, each with keys of its own: the port number for each name."
                  type: object
                  maxProperties: 64
                  additionalProperties: {type: integer, minimum: 1024, maximum: 65535}
                settings: {type: object, x-kubernetes-preserve-unknown-fields: true, description: Further settings of attune.}
                drainSeconds: {type: integer, minimum: 1, maximum: 3600, description: How long a stopping controller serves its open connections.}
                allowDataLoss: {type: boolean, description: "Accept changes that evict items, or restart a pod with their only copy."}
                tlsSecret: {type: string, default: "", x-kubernetes-validations: *fixed, description: "A Secret with tls.crt, tls.key and ca.crt."}
                gossipSecret: {type: string, default: "", x-kubernetes-validations: *fixed, description: A Secret with gossip.key.}
                usersSecret: {type: string, description: "A Secret with users, the auth-file."}
                tokenSecret: {type: string, description: "A Secret with token, the admin token. By default one is created."}
                resources: {type: object, x-kubernetes-preserve-unknown-fields: true, description: By default they follow memory.}
                spreadNodes: {type: string, enum: [preferred, required], description: A node for each pod.}
                spreadZones: {type: string, enum: [preferred, required], description: Equal numbers of pods in all zones.}
                nodeSelector: &strings
                  type: object
                  additionalProperties: {type: string}
                tolerations: *objects
                priorityClassName: {type: string}
                podAnnotations: *strings
                omitUserID: {type: boolean, description: "Leave the ids of user and groups to the platform, as OpenShift requires."}
                networkPolicy:
                  type: object
                  properties:
                    enabled: {type: boolean}
                    clients: *objects
                    admins: *objects
                serviceMonitor:
                  type: object
                  properties:
                    enabled: {type: boolean}
                    labels: *strings
                autoscaling:
                  description: Has the operator set controllers.
                  type: object
                  required: [minControllers, maxControllers]
                  x-kubernetes-validations:
                    - rule: self.minControllers <= self.maxControllers
                      message: minControllers must not exceed maxControllers
                    - rule: has(self.latencyMicroseconds) || has(self.memoryPercent) || has(self.hitRatePercent)
                      message: set latencyMicroseconds, memoryPercent or hitRatePercent
                  properties:
                    minControllers: {type: integer, minimum: 2, maximum: 99}
                    maxControllers: {type: integer, minimum: 2, maximum: 99}
                    latencyMicroseconds: {type: integer, minimum: 1, description: Grow above this 99th percentile of reads.}
                    memoryPercent: {type: integer, minimum: 1, maximum: 95, description: Grow when a controller uses more of its memory.}
                    hitRatePercent: {type: integer, minimum: 1, maximum: 100, description: Grow below this hit rate while items are evicted.}
                    cooldownSeconds: {type: integer, minimum: 15, default: 300, description: How long the cluster must have been Ready before it is resized.}
            status:
              type: object
              properties:
                observedGeneration: {type: integer}
                phase: {type: string, description: "Starting, Ready, Scaling, Resharding, Upgrading, Degraded or Refused."}
                message: {type: string, description: "What the operator does or waits for, or why it refuses the spec."}
                controllers: {type: integer, description: The current number of pods.}
                wanted: {type: integer, description: "spec.controllers, rounded up to an odd number for one shard with a quorum."}
                ready: {type: integer}
                updated: {type: integer, description: Pods that match the spec.}
                shards: {type: integer, description: As last reported by the cluster.}
                replicas: {type: integer, description: "The copies of each item, as last reported by the cluster."}
                selector: {type: string}
                applications: {type: array, items: {type: string}, description: The applications for which the operator has created Secrets.}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer}
                      lastTransitionTime: {type: string, format: date-time}
