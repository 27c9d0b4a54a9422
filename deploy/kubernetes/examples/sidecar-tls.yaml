# A patch for sidecar.yaml, if the cluster has a tlsSecret:
#
#   kubectl patch deployment shop --patch-file sidecar-tls.yaml
spec:
  template:
    spec:
      initContainers:
        - name: attune-proxy
          # The certificate of the controllers must name cache-peers.
          args: [proxy, --admin, "0.0.0.0:9190", --memory-limit, 64MiB, --state-dir, /state, --tls-ca, /etc/attune/tls/ca.crt, "tls:cache-peers:11211"]
          volumeMounts:
            - {name: cache-ca, mountPath: /etc/attune/tls}
      volumes:
        - name: cache-ca
          secret:
            secretName: cache-keys
            # With the other files of the Secret, this pod could act as a controller.
            items: [{key: ca.crt, path: ca.crt}]
