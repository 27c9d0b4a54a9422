package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// TestLevels replaces the pods of clusters without volumes.
func TestLevels(t *testing.T) {
	for _, level := range []string{"linearizable", "sequential", "causal", "eventual"} {
		t.Run(level, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t)
			n.create("level: " + level)
			n.startCanary()
			n.underLoad("rollout", func() { n.replacesAll(func() { n.edit("memory: 96Mi", "Ready 3") }) })
			n.underLoad("pod deleted", func() {
				n.run("kubectl delete pod cache-0")
				n.awaitPods(3)
			})
			n.underLoad("all evicted", func() { n.evictAll(3) })
		})
	}
}

// evictAll evicts each pod as soon as the disruption budget allows it. That is what kubectl drain does,
// which would also cordon nodes that others use.
func (n namespace) evictAll(count int) {
	for i := range count {
		file := n.file(fmt.Sprintf(`{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"cache-%d"}}`, i))
		n.await("Success", fmt.Sprintf("kubectl create --raw /api/v1/namespaces/%s/pods/cache-%d/eviction -f %s", n.name, i, file))
	}
	n.awaitPods(count)
}

func TestEveryNumberChanges(t *testing.T) {
	for name, spec := range map[string]string{"volumes": "storage: 1Gi", "volatile": "level: eventual"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t)
			n.create(spec)
			n.startCanary()
			n.underLoad("1 to 6 shards", func() { n.edit("shards: 6", "Ready 3 6 3") })
			n.underLoad("3 to 5 controllers", func() {
				n.run("kubectl scale attune cache --replicas 5")
				n.awaitStatus("Ready 5 6 3")
			})
			n.underLoad("5 to 3 controllers", func() { n.edit("controllers: 3", "Ready 3 6 3") })
			n.underLoad("rollout", func() { n.replacesAll(func() { n.edit("memory: 96Mi", "Ready") }) })
			n.underLoad("8 shards with 2 replicas on 4 controllers", func() { n.edit("shards: 8, replicas: 2, controllers: 4", "Ready 4 8 2") })
			n.fill()
			n.edit("memory: 16Mi", "Refused .*would be evicted")
			n.edit("memory: 96Mi", "Ready")
			if name == "volumes" {
				n.run("kubectl delete pods " + pods)
				n.await("^yes", "kubectl exec cache-0 -- /attune get kept")
			}
		})
	}
}

func TestMistakesCostOnePodAtMost(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.create("level: linearizable")
	n.startCanary()
	n.underLoad("unknown setting", func() {
		n.edit("settings: {max-cons: 77}", "Upgrading .*max-cons")
		n.edit("settings: {max-cons: null, max-conns: 77}", "Ready")
		n.await(`maxconns +77`, "kubectl exec cache-0 -- /attune stats settings")
	})

	for _, pod := range []string{"cache-0", "cache-1", "cache-2"} {
		others := strings.Trim(strings.Replace("cache-0,cache-1,cache-2,", pod+",", "", 1), ",")
		n.run("kubectl exec " + pod + " -- /attune fault partition " + others + " --for 40s")
	}
	n.awaitStatus("Degraded")
	n.replacesAll(func() { n.edit("memory: 96Mi", "Ready") })
	if out := n.attune("get kept"); !strings.Contains(out, "yes") || n.totals().lost > 0 {
		t.Errorf("a rollout without a quorum lost data: %s, %+v", out, n.totals())
	}
}

func TestAutoscaling(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.create("shards: 8, autoscaling: {minControllers: 3, maxControllers: 4, memoryPercent: 60, cooldownSeconds: 15}")
	const status = "kubectl get attune cache --no-headers"
	n.fill()
	n.await("Ready +4 +4", status)
	n.run("kubectl patch attune cache --type merge -p", "spec: {memory: 256Mi}")
	n.await("Ready +3 +3", status)
	n.startCanary()
	n.underLoad("growth by latency", func() {
		n.run("kubectl patch attune cache --type merge -p", "spec: {autoscaling: {latencyMicroseconds: 1}}")
		n.await("Ready +4 +4", status)
	})
	// A HorizontalPodAutoscaler enforces its bounds without a metrics server, too.
	n.edit("autoscaling: null", "Ready")
	n.underLoad("HorizontalPodAutoscaler", func() {
		n.pipe(`apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: cache}
spec: {minReplicas: 3, maxReplicas: 3, scaleTargetRef: {apiVersion: attunekv.github.io/v1alpha1, kind: Attune, name: cache}}`, "kubectl apply -f -")
		n.await("Ready +3 +3", status)
	})
}
