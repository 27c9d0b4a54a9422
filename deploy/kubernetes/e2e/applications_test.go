package e2e

import (
	"os"
	"strings"
	"testing"
)

// TestApplicationsShareACluster gives a running cluster a second entry in the value namespaces.
func TestApplicationsShareACluster(t *testing.T) {
	const first = "namespaces: {shop: 11212}"
	t.Run("helm", func(t *testing.T) {
		t.Parallel()
		n := newNamespace(t)
		n.install(3, first)
		n.addSecondApplication(func() { n.run(upgrade + "namespaces.logins=11213") })
	})
	t.Run("operator", func(t *testing.T) {
		t.Parallel()
		n := newNamespace(t)
		n.create(first)
		n.addSecondApplication(func() { n.edit("namespaces: {logins: 11213}", "Ready 3") })
	})
}

// addSecondApplication runs addLogins beside the shop, which uses the sidecar example. It then checks that the two
// applications have separate items under the same key.
func (n namespace) addSecondApplication(addLogins func()) {
	const (
		atShop   = "kubectl exec deployment/shop -c shop -- /attune --server 127.0.0.1:11211 "
		atLogins = "kubectl exec cache-0 -c attune -- /attune --server cache:11213 "
		atAll    = "kubectl exec cache-0 -c attune -- /attune --server cache:11211 "
	)
	n.startShop("cache-peers:11212", `operator, canary, "127.0.0.1:11211"`)
	n.await("^STORED", atShop+"set user cart")
	n.startCanary()
	n.underLoad("a second namespace", func() { n.replacesAll(addLogins) })
	// Where DNS answers are cached, this depends on the pace of the rollout.
	if totals := n.run("kubectl logs deployment/shop -c shop --tail 1"); !strings.HasSuffix(totals, " retried 0 failed 0 lost 0") {
		n.Errorf("the shop has noticed the rollout: %s", totals)
	}

	ports := n.run("kubectl get service cache -o", "jsonpath={range .spec.ports[*]}{.name}={.port} {end}")
	for _, want := range []string{"memcache-shop=11212", "memcache-logins=11213"} {
		if !strings.Contains(ports, want) {
			n.Errorf("the Service has the ports %s, and not %s", ports, want)
		}
	}
	n.await("^STORED", atLogins+"set user session")
	n.await("^cart", atShop+"get user")
	n.await("^cart", atAll+"get shop:user")
	n.await("^session", atAll+"get logins:user")

	n.run(atShop + "flush")
	n.run(atShop + "add user cart") // it fails if the item has survived
	n.await("^session", atLogins+"get user")
}

// startShop applies examples/sidecar.yaml with a proxy for target. The application's container has attune's image, whose
// commands serve as its client. It runs attune with args, which are separated by commas.
func (n namespace) startShop(target, args string) {
	n.Helper()
	raw, err := os.ReadFile(n.files + "/examples/sidecar.yaml")
	if err != nil {
		n.Fatal(err)
	}
	shop := *image + "\n          args: [" + args + "]"
	adapt := strings.NewReplacer("registry.example.com/attune:v1", *image, "registry.example.com/shop:v1", shop, "cache-peers:11211", target)
	n.pipe(adapt.Replace(string(raw)), "kubectl apply -f -")
	n.run("kubectl rollout status deployment/shop --timeout " + patience.String())
}
