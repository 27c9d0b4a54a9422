# A patch for sidecar.yaml, if the cluster lists shop under applications:
#
#   kubectl patch deployment shop --patch-file sidecar-login.yaml
spec:
  template:
    spec:
      initContainers:
        - name: attune-proxy
          # The file names the controllers, and holds their CA and the login of the shop.
          args: [proxy, --admin, "0.0.0.0:9190", --memory-limit, 64MiB, --state-dir, /state, --config, /etc/attune/login/proxy.ini]
          volumeMounts:
            - {name: cache-login, mountPath: /etc/attune/login}
      volumes:
        - name: cache-login
          secret:
            secretName: cache-app-shop
            # The Secret is empty until the cluster is ready. With this line, the pod waits for the file.
            items: [{key: proxy.ini, path: proxy.ini}]
