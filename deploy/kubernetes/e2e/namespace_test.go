// Package e2e tests chart and operator on a real Kubernetes, with kubectl and helm: make kubernetes.
package e2e

import (
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
)

var image = flag.String("image", "", "NAME:TAG of an image with attune and its operator; without it the tests skip")

const (
	patience = 8 * time.Minute
	// small are the values of all clusters. With this replace-after a new pod gets its share sooner.
	small = "memory: 64Mi, drainSeconds: 3, resources: {requests: {cpu: 10m}}, settings: {replace-after: 30s, enable-faults: true}"
	pods  = "-l app.kubernetes.io/name=attune"
)

// namespace holds one cluster, called cache, and is deleted with the end of its test.
type namespace struct {
	*testing.T
	name string
	// What it installs: the name and the tag of the image, and the directory with the chart and the manifests.
	image, tag, files string
}

func newNamespace(t *testing.T) namespace {
	if *image == "" {
		t.Skip("needs a Kubernetes: see make kubernetes")
	}
	n := namespace{T: t, name: "attune-test-" + strings.ToLower(rand.Text()[:6]), files: ".."}
	colon := strings.LastIndexByte(*image, ':')
	n.image, n.tag = (*image)[:colon], (*image)[colon+1:]
	n.run("kubectl create namespace " + n.name)
	t.Cleanup(func() {
		if t.Failed() {
			for _, command := range []string{"get pods", "logs --prefix --tail 40 -l app.kubernetes.io/name"} {
				out, _ := n.try("", "kubectl "+command) // the output has the error
				t.Log(out)
			}
		}
		n.run("kubectl delete --wait=false namespace " + n.name)
	})
	return n
}

// try runs kubectl or helm with the words of command, and then args.
func (n namespace) try(stdin, command string, args ...string) (string, error) {
	words := append(strings.Fields(command), args...)
	cmd := exec.Command(words[0], append([]string{"--namespace", n.name}, words[1:]...)...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (n namespace) pipe(stdin, command string, args ...string) string {
	n.Helper()
	out, err := n.try(stdin, command, args...)
	if err != nil {
		n.Fatalf("%s: %v\n%s", command, err, out)
	}
	return out
}

func (n namespace) run(command string, args ...string) string {
	n.Helper()
	return n.pipe("", command, args...)
}

// await repeats a command until its output matches.
func (n namespace) await(want, command string) {
	n.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(2 * time.Second) {
		out, _ := n.try("", command) // the output has the error
		if regexp.MustCompile(want).MatchString(out) {
			return
		} else if time.Now().After(end) {
			n.Fatalf("%s: want %q, have %s", command, want, out)
		}
	}
}

func (n namespace) awaitPods(count int) {
	n.Helper()
	n.await(fmt.Sprintf(`^(\S+ +(1/1|2/2) +Running .*\n?){%d}$`, count), "kubectl get pods --no-headers "+pods)
}

// apply applies a manifest with the image of n.
func (n namespace) apply(file string) {
	n.Helper()
	raw, err := os.ReadFile(n.files + "/manifests/" + file)
	if err != nil {
		n.Fatal(err)
	}
	n.pipe(strings.ReplaceAll(string(raw), "attune:latest", n.image+":"+n.tag), "kubectl apply -f -")
}

func (n namespace) values(more string) string {
	return fmt.Sprintf("{image: %q, version: %q, %s, %s}", n.image, n.tag, small, more)
}

// install starts a cluster with Helm.
func (n namespace) install(controllers int, more string) {
	n.Helper()
	n.pipe(n.values(fmt.Sprintf("controllers: %d, %s", controllers, more)), "helm install cache -f -", n.files+"/chart")
	n.awaitPods(controllers)
}

func (n namespace) startOperator() {
	n.Helper()
	n.await("created|configured|unchanged", "kubectl apply -f ../manifests/crd.yaml") // tests race to create it
	n.await("True", "kubectl get crd attunes.attunekv.github.io -o jsonpath={.status.conditions[?(@.type=='Established')].status}")
	n.apply("operator.yaml")
}

// create starts the operator and a cluster.
func (n namespace) create(spec string) {
	n.Helper()
	n.startOperator()
	n.pipe("apiVersion: attunekv.github.io/v1alpha1\nkind: Attune\nmetadata: {name: cache}\nspec: "+n.values(spec), "kubectl apply -f -")
	n.awaitStatus("Ready")
}

// awaitStatus waits for the status of the current spec: phase, pods, shards, replicas and message.
func (n namespace) awaitStatus(want string) {
	n.Helper()
	const get = "kubectl get attune cache -o jsonpath="
	n.await("^"+n.run(get+"{.metadata.generation}")+" "+want, get+"{.status['observedGeneration','phase','controllers','shards','replicas','message']}")
}

func (n namespace) edit(spec, want string) {
	n.Helper()
	n.run("kubectl patch attune cache --type merge -p", "spec: {"+spec+"}")
	n.awaitStatus(want)
}

func (n namespace) attune(args string) string {
	n.Helper()
	return n.run("kubectl exec cache-0 -c attune -- /attune " + args)
}

// replacesAll checks that no pod outlasts change.
func (n namespace) replacesAll(change func()) {
	n.Helper()
	const list = "kubectl get pods -o jsonpath={.items[*].metadata.uid} " + pods
	before := n.run(list)
	change()
	for uid := range strings.FieldsSeq(n.run(list)) {
		if strings.Contains(before, uid) {
			n.Errorf("pod %s was not replaced", uid)
		}
	}
}

// startCanary starts the load that underLoad evaluates.
func (n namespace) startCanary(flags ...string) {
	n.Helper()
	n.await("STORED", "kubectl exec cache-0 -c attune -- /attune set kept yes --server cache:11211")
	n.run("kubectl run canary --restart Never --image-pull-policy IfNotPresent -l app.kubernetes.io/name=canary --image "+*image+" -- operator canary cache:11211", flags...)
	n.await(`requests \d{4}`, "kubectl logs canary --tail 1")
}

type totals struct{ requests, retried, failed, lost int }

func (n namespace) totals() (t totals) {
	for line := range strings.Lines(n.run("kubectl logs canary")) {
		_, _ = fmt.Sscanf(line, "requests %d retried %d failed %d lost %d", &t.requests, &t.retried, &t.failed, &t.lost) // other lines are errors
	}
	return t
}

// underLoad checks that a change loses no write, and fails no request of a client that retries once.
func (n namespace) underLoad(what string, change func()) {
	n.Helper()
	before, began := n.totals(), time.Now()
	change()
	took := time.Since(began).Round(time.Second)
	time.Sleep(6 * time.Second) // until the last writes are read back
	t := n.totals()
	t = totals{t.requests - before.requests, t.retried - before.retried, t.failed - before.failed, t.lost - before.lost}
	n.Logf("%s: %v, %+v", what, took, t)
	if t.requests == 0 || t.failed > 0 || t.lost > 0 || !strings.Contains(n.attune("get kept"), "yes") {
		n.Errorf("%s: requests failed, or writes were lost", what)
	}
	if t.failed+t.lost > 0 {
		lines := regexp.MustCompile(`(?m)^\d.*`).FindAllString(n.run("kubectl logs canary --since-time "+began.Format(time.RFC3339)), 40)
		n.Log(strings.Join(lines, "\n"))
	}
}

// file returns the name of a temporary file with that text.
func (n namespace) file(text string) string {
	name := n.TempDir() + "/file"
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		n.Fatal(err)
	}
	return name
}

// fill stores 45 MB. It tries again if a write times out on a busy node.
func (n namespace) fill() {
	n.Helper()
	n.await(`"ops_per_second"`, "kubectl exec cache-0 -- /attune bench --keys 4500 --value-size 10000 --ops 1 --warmup 0s --conns 1 --output json")
}
