package e2e

import (
	"flag"
	"fmt"
	"strings"
	"testing"
)

var (
	releasedTag    = flag.String("released-tag", "", "another tag of the image, which has the last release")
	releasedSource = flag.String("released-source", "", "absolute path of the source of that release")
)

// newReleasedNamespace returns a namespace that installs the image, chart and manifests of the last release, and the
// same namespace with those under test.
func newReleasedNamespace(t *testing.T) (released, current namespace) {
	if *releasedTag == "" || *releasedSource == "" {
		t.Skip("needs the last release: see make kubernetes")
	}
	current = newNamespace(t)
	released = current
	released.tag, released.files = *releasedTag, *releasedSource+"/deploy/kubernetes"
	return released, current
}

func TestUpgradeWithHelm(t *testing.T) {
	t.Parallel()
	released, n := newReleasedNamespace(t)
	released.install(3, "level: eventual")
	n.startCanary()
	n.underLoad("upgrade", func() { n.replacesAll(func() { n.run(upgrade + "version=" + n.tag) }) })
	n.underLoad("rollback", func() { n.replacesAll(func() { n.run("helm rollback cache 1 --timeout 8m") }) })
}

func TestUpgradeWithTheOperator(t *testing.T) {
	t.Parallel()
	released, n := newReleasedNamespace(t)
	released.create("level: linearizable, shards: 4, storage: 1Gi")
	n.startCanary()
	n.underLoad("upgrade of the operator, and then of the controllers", func() {
		n.startOperator()
		n.run("kubectl rollout status deployment attune-operator")
		n.replacesAll(func() { n.edit(fmt.Sprintf("version: %q", n.tag), "Ready 3 4") })
	})
}

func TestTwoReleasesOfTheChartStayApart(t *testing.T) {
	t.Parallel()
	n := newNamespace(t)
	n.install(3, "level: eventual")
	n.attune("set kept yes")
	n.run(upgrade + "controllers=2")
	n.pipe(n.values("controllers: 2, level: eventual"), "helm install other ../chart -f -")
	n.awaitPods(4)
	n.run("kubectl exec other-0 -- /attune flush_all")
	if shown := n.attune("show"); strings.Contains(shown, "other-") || !strings.Contains(n.attune("get kept"), "yes") {
		t.Errorf("the clusters have merged:\n%s", shown)
	}
}
