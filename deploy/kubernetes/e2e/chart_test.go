package e2e

import (
	"crypto/rand"
	"os/exec"
	"strings"
	"testing"
)

const upgrade = "helm upgrade cache ../chart --reuse-values --timeout 8m --set "

func TestHelm(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.install(5, "networkPolicy: {enabled: true}")
	n.startCanary("--lifetime=1s") // so that it meets pods that refuse connections
	n.underLoad("6 shards on 3 controllers, and a rollout", func() {
		n.replacesAll(func() { n.run(upgrade + "controllers=3,shards=6,memory=96Mi") })
		n.awaitPods(3)
	})
	n.attune("keyspace set img: level=eventual shards=2 replicas=2")
	n.underLoad("4 shards on 4 controllers, beside a keyspace", func() { n.run(upgrade + "controllers=4,shards=4") })
	n.underLoad("all evicted", func() { n.evictAll(4) })
	if out, err := n.try("", upgrade+"level=eventual"); err == nil || !strings.Contains(out, "level is fixed") {
		t.Errorf("another level: %v, %s", err, out)
	}
	if out, err := n.try("", "helm rollback cache 1"); err == nil {
		t.Errorf("back to one shard: %s", out)
	}
	n.await("no way back", "kubectl logs job/cache-rollout")
}

func TestSidecars(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.install(3, "backend: sidecar, sidecar: {memory: 64Mi}")
	n.startCanary()
	n.underLoad("rollout", func() { n.replacesAll(func() { n.run(upgrade + "sidecar.memory=96Mi") }) })
}

func TestPlainManifests(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.run("kubectl create secret generic cache-token --from-literal token=" + rand.Text())
	n.apply("cache.yaml")
	n.awaitPods(3)
	n.startCanary("--lifetime=10s")
	n.underLoad("rollout", func() {
		n.replacesAll(func() {
			n.run("kubectl rollout restart statefulset cache")
			n.apply("rollout.yaml")
			n.await("Complete", "kubectl get job cache-rollout")
		})
	})
	if all := n.totals(); all.retried > 0 {
		t.Errorf("connections that end within the drain had errors: %+v", all)
	}
}

func TestSecrets(t *testing.T) {
	t.Parallel()
	n, dir := newNamespace(t), t.TempDir()
	if out, err := exec.Command("../../../bin/attune", "certs", "--dir", dir, "tls=*.cache-peers,cache-peers,cache").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	n.run("kubectl create secret generic cache-keys --from-literal token=0123456789abcdef --from-literal users=shop:0123456789abcdef --from-file " + dir)
	n.install(3, "level: causal, backend: pebble, storage: 1Gi, tlsSecret: cache-keys, gossipSecret: cache-keys, tokenSecret: cache-keys, usersSecret: cache-keys")
	const attune, login = "kubectl exec cache-0 -- /attune ", " --user shop --password-file /etc/attune/token/token"
	n.await("STORED", attune+"set kept yes --server tls:cache:11211"+login)
	n.await("login|log in|unauthenticated", attune+"get kept --server tls:cache:11211")
	n.startShop("cache-peers:11211", "serve")
	n.run("kubectl patch deployment shop --patch-file ../examples/sidecar-tls.yaml")
	const sidecarIsReady = "kubectl exec deployment/shop -c shop -- /attune ready --admin 127.0.0.1:9190"
	n.await("^ready", sidecarIsReady)
	n.replacesAll(func() { n.run(upgrade + "controllers=2,memory=96Mi") })
	n.await("^yes", attune+"get kept --server tls:cache:11211"+login)
	n.await("^ready", sidecarIsReady)
}
