# An application with attune proxy in its pod, for the cluster of cache.yaml. The application
# connects to 127.0.0.1:11211, and notices no rollout of the cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      volumes:
        # It keeps the keys of failed writes if the proxy restarts, but ends with the pod.
        - name: attune-proxy
          emptyDir: {}
      initContainers:
        # With restartPolicy, this container starts before the application, and stops after it.
        - name: attune-proxy
          image: registry.example.com/attune:v1
          restartPolicy: Always
          # The headless Service has an address for each pod. The Service "cache" would hide them.
          args: [proxy, --admin, "0.0.0.0:9190", --memory-limit, 64MiB, --state-dir, /state, "cache-peers:11211"]
          volumeMounts:
            - {name: attune-proxy, mountPath: /state}
          # Not /readyz: an outage of the cache must not stop the application.
          startupProbe:
            httpGet: {path: /healthz, port: 9190}
            periodSeconds: 1
            failureThreshold: 30
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      containers:
        - name: shop
          image: registry.example.com/shop:v1
          securityContext:
            allowPrivilegeEscalation: false
            runAsNonRoot: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
