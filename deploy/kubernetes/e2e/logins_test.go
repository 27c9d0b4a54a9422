package e2e

import (
	"crypto/rand"
	"encoding/base64"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// TestApplicationsGetTheirSecrets follows the section Applications of docs/topics/kubernetes.md.
func TestApplicationsGetTheirSecrets(t *testing.T) {
	const values = "tlsSecret: cache-keys, gossipSecret: cache-keys, usersSecret: cache-users, applications: [shop]"
	t.Run("helm", func(t *testing.T) {
		t.Parallel()
		n := newNamespace(t)
		users := n.createKeys()
		n.install(3, values)
		n.manageApplications(users, func(list string) { n.run(upgrade + "applications={" + list + "}") })
	})
	t.Run("operator", func(t *testing.T) {
		t.Parallel()
		n := newNamespace(t)
		users := n.createKeys()
		n.create(values)
		n.manageApplications(users, func(list string) { n.edit("applications: ["+list+"]", "Ready 3") })
	})
}

// createKeys creates the Secrets cache-keys and cache-users, and returns the text of the users.
func (n namespace) createKeys() (users string) {
	dir := n.TempDir()
	if out, err := exec.Command("../../../bin/attune", "certs", "--dir", dir, "tls=*.cache-peers,cache-peers,cache").CombinedOutput(); err != nil {
		n.Fatalf("%v: %s", err, out)
	}
	users = "applications " + rand.Text() + rand.Text() + "\n"
	n.run("kubectl create secret generic cache-keys --from-file " + dir)
	n.run("kubectl create secret generic cache-users --from-literal", "users="+users)
	return users
}

// proxyFile returns the settings in the Secret of an application.
func (n namespace) proxyFile(application string) string {
	n.Helper()
	file, err := base64.StdEncoding.DecodeString(n.run(`kubectl get -o jsonpath={.data.proxy\.ini} secret cache-app-` + application))
	if err != nil || !strings.Contains(string(file), "user = app/"+application+"\n") {
		n.Fatalf("the file of %s: %v\n%s", application, err, file)
	}
	return string(file)
}

// manageApplications adds, rotates, revokes and removes applications. list sets the value applications, and waits for the result.
func (n namespace) manageApplications(users string, list func(applications string)) {
	const (
		atShop      = "kubectl exec deployment/shop -c shop -- /attune --server 127.0.0.1:11211 "
		controllers = "kubectl get pods -o jsonpath={.items[*].metadata.uid} " + pods
	)
	firstPods, first := n.run(controllers), n.proxyFile("shop")
	n.startShop("cache-peers:11211", "serve")
	n.run("kubectl patch deployment shop --patch-file ../examples/sidecar-login.yaml")
	n.await("^STORED", atShop+"set user cart")

	list("shop,blog")
	if n.proxyFile("shop") != first {
		n.Error("the shop's login has changed with the second application")
	}
	password := regexp.MustCompile(`password = (\S+)`).FindStringSubmatch(n.proxyFile("blog"))[1]
	const asBlog = "kubectl exec -i cache-0 -- /attune --server tls:cache-peers:11211 --user app/blog --password-file /dev/stdin "
	n.pipe(password, asBlog+"add user author") // it fails if the blog sees the shop's item
	n.await("^cart", atShop+"get user")

	n.run("kubectl delete secret cache-app-shop")
	list("shop")
	n.await("NotFound", "kubectl get secret cache-app-blog")
	second := n.proxyFile("shop")
	revoke := regexp.MustCompile(`revoke shop \S+`).FindString(second)
	if second == first || revoke == "" {
		n.Fatalf("the shop has no new login:\n%s", second)
	}
	n.pipe(n.run("kubectl create secret generic cache-users --dry-run=client -o yaml --from-literal", "users="+users+revoke), "kubectl replace -f -")
	n.await("SERVER_ERROR", atShop+"set other value") // the sidecar still has the first login
	n.run("kubectl rollout restart deployment shop")
	n.run("kubectl rollout status deployment/shop --timeout " + patience.String())
	n.await("^cart", atShop+"get user")
	if n.run(controllers) != firstPods {
		n.Error("controllers were replaced")
	}
}
