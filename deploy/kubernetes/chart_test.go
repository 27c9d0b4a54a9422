package kubernetes_test

import (
	"encoding/json"
	"flag"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/attunekv/attune/deploy/kubernetes"
)

var rewrite = flag.Bool("rewrite", false, "write the generated files")

type values = map[string]any

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	raw, err := os.ReadFile(file)
	check(t, err)
	return string(raw)
}

func decode(t *testing.T, text string) (v values) {
	t.Helper()
	check(t, yaml.Unmarshal([]byte(text), &v))
	return v
}

// tool returns the path of a program that make kubernetes-tools builds.
func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath("../../bin/tools/" + name)
	if err != nil {
		t.Fatalf("run make kubernetes-tools first: %v", err)
	}
	return path
}

func tryHelm(t *testing.T, args string) (string, error) {
	t.Helper()
	cmd := exec.Command(tool(t, "helm"), strings.Fields(args+" --kube-version 1.30.0")...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func helm(t *testing.T, args string) string {
	t.Helper()
	out, err := tryHelm(t, args)
	if err != nil {
		t.Fatalf("helm %s: %v\n%s", args, err, out)
	}
	return out
}

// specSchema returns the schema of the fields that resource and chart share.
func specSchema(t *testing.T) values {
	s := decode(t, read(t, "manifests/crd.yaml"))["spec"].(values)["versions"].([]any)[0].(values)
	for _, key := range []string{"schema", "openAPIV3Schema", "properties", "spec"} {
		s = s[key].(values)
	}
	delete(s["properties"].(values), "autoscaling")
	return s
}

// strict turns a schema of Kubernetes into one for Helm that rejects unknown names.
func strict(schema values) values {
	maps.DeleteFunc(schema, func(key string, _ any) bool {
		return strings.HasPrefix(key, "x-") || key == "description" || key == "default"
	})
	fields, _ := schema["properties"].(values)
	for _, field := range fields {
		schema["additionalProperties"] = false
		strict(field.(values))
	}
	return schema
}

func TestGeneratedFiles(t *testing.T) {
	compare := func(file, want string) {
		if *rewrite {
			check(t, os.WriteFile(file, []byte(want), 0o644))
		} else if read(t, file) != want {
			t.Errorf("%s is out of date: run make manifests", file)
		}
	}
	schema := strict(specSchema(t))
	// A chart that depends on this one passes these on.
	maps.Copy(schema["properties"].(values), values{"global": values{}, "enabled": values{}})
	raw, err := json.MarshalIndent(schema, "", "  ")
	check(t, err)
	compare("chart/values.schema.json", string(raw)+"\n")

	const header = "# Generated from the chart: make manifests.\n"
	// A token in a published file would be no secret, so the user creates it.
	const template = "template cache chart --set tokenSecret=cache-token"
	const needs = "# It needs the Secret cache-token, whose key token is the admin token.\n"
	compare("manifests/cache.yaml", header+needs+helm(t, template+" --no-hooks"))
	compare("manifests/rollout.yaml", header+helm(t, template+" --show-only templates/job-rollout.yaml"))
}

func TestLint(t *testing.T) {
	helm(t, "lint --strict chart")
	helm(t, "lint --strict chart -f testdata/all.yaml")
}

func TestEveryValueHasOneDefaultAndAnEffect(t *testing.T) {
	defaults, all := decode(t, read(t, "chart/values.yaml")), decode(t, read(t, "testdata/all.yaml"))
	for name, field := range specSchema(t)["properties"].(values) {
		if d, ok := field.(values)["default"]; defaults[name] == nil || (ok && d != defaults[name]) {
			t.Errorf("%s is %v in the chart, and %v in the resource", name, defaults[name], d)
		}
		given := all                   // with tokenSecret, as a generated token differs in each rendering
		if name == "temporaryVolume" { // it applies only without storage
			given = values{name: true, "tokenSecret": "own"}
		}
		if name == "tlsSecret" { // usersSecret requires it
			given = values{name: "tls", "tokenSecret": "own"}
		}
		if name == "usersSecret" { // applications require it
			given = values{name: "users", "tlsSecret": "tls", "tokenSecret": "own"}
		}
		with, err := kubernetes.Render("shop", "cache", given)
		check(t, err)
		rest := maps.Clone(given)
		delete(rest, name)
		without, err := kubernetes.Render("shop", "cache", rest)
		check(t, err)
		if reflect.DeepEqual(with, without) && name != "allowDataLoss" { // a flag of the hooks
			t.Errorf("%s changes nothing", name)
		}
	}
}

func TestBadValuesAreRefused(t *testing.T) {
	for set, want := range map[string]string{
		"controlers=5":                                 "controlers",
		"memory=1GB":                                   "memory",
		"autoscaling.minControllers=3":                 "autoscaling",
		"shards=4,controllers=2":                       "at least replicas",
		"namespaces.shop=9090":                         "already in use",
		"namespaces.a=11212,namespaces.b=11212":        "already in use",
		"namespaces.My_Shop=11212":                     "lower-case",
		"applications={shop}":                          "require usersSecret",
		"applications={My_Shop}":                       "/applications/0",
		"backend=pebble":                               "requires storage",
		"usersSecret=users":                            "settings.peer-tls",
		"usersSecret=users,networkPolicy.enabled=true": "settings.peer-tls",
		"settings.peer-tls=accept":                     "managed by the chart",
		"settings.peer-tls=off,tlsSecret=tls":          "managed by the chart",
		"settings.memory-limit=1GiB":                   "managed by the chart",
	} {
		if out, err := tryHelm(t, "template cache chart --set "+set); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: want an error with %q, have %v: %.200s", set, want, err, out)
		}
	}
}

func TestEveryClusterGetsAnAdminToken(t *testing.T) {
	const name = `"cache-generated-token"`
	for set, generated := range map[string]bool{
		"usersSecret=users,tlsSecret=tls":                 true,
		"usersSecret=users,settings.peer-tls=off":         true,
		"usersSecret=users,settings.peer-tls=false":       true,
		"settings.tls-auth-clients=yes,tlsSecret=tls":     true,
		"usersSecret=users,tlsSecret=tls,tokenSecret=own": false,
		"controllers=3":   true,
		"tokenSecret=own": false,
	} {
		out := helm(t, "template cache chart --set "+set)
		// The Secret, the volume, and the permission of the jobs.
		for _, text := range []string{"kind: Secret\nmetadata:\n  name: " + name, "secretName: " + name, name + "], verbs: [get]"} {
			if strings.Contains(out, text) != generated {
				t.Errorf("%s: want %q: %t", set, text, generated)
			}
		}
		if !strings.Contains(out, "ATTUNE_ADMIN_TOKEN_FILE") {
			t.Errorf("%s: the controllers get no token", set)
		}
		if strings.Contains(out, "\n    peer-tls = off\n") != strings.Contains(set, "peer-tls") {
			t.Errorf("%s: peer-tls is not as it was chosen", set)
		}
	}
}

func TestNamespaceIsANamedPort(t *testing.T) {
	for tls, scheme := range map[string]string{"": "", "certificate": "tls:"} {
		out := helm(t, "template cache chart --set namespaces.shop=11212,networkPolicy.enabled=true,tlsSecret="+tls)
		for text, want := range map[string]int{
			`127.0.0.1:8000,` + scheme + `0.0.0.0:11212?namespace=shop"`:      1,
			"{name: ns-8d9001d32c6a, containerPort: 11212}":                   1,
			"{name: memcache-shop, port: 11212, targetPort: ns-8d9001d32c6a}": 2,
			"[{port: 11211}, {port: 11212}]":                                  1,
		} {
			if got := strings.Count(out, text); got != want {
				t.Errorf("%s occurs %d times, want %d", text, got, want)
			}
		}
	}
}

func TestApplicationsGetSecretsAndReplaceNoPod(t *testing.T) {
	const withLogins = "template cache chart --set tlsSecret=keys,usersSecret=keys,tokenSecret=keys"
	with := helm(t, withLogins+",applications={shop,blog}")
	for text, want := range map[string]int{
		"kind: Secret\nmetadata:\n  name: \"cache-app-":                            2,
		`resourceNames: ["cache-app-shop","cache-app-blog"], verbs: [get, update]`: 3,
		"- --applications=shop,blog\n":                                             1,
		"helm.sh/hook: post-install,post-upgrade,post-rollback":                    4,
	} {
		if got := strings.Count(with, text); got != want {
			t.Errorf("%s occurs %d times, want %d", text, got, want)
		}
	}
	// With --reuse-values, the values of 0.10.0 lack the field. The jobs may then run its image, which lacks the flag.
	for _, none := range []string{"", ",applications=null"} {
		if found := regexp.MustCompile("applications|-app-|post-install").FindString(helm(t, withLogins+none)); found != "" {
			t.Errorf("a cluster without applications has %q", found)
		}
	}
	const pods = " --show-only templates/statefulset.yaml"
	if helm(t, withLogins+pods) != helm(t, withLogins+",applications={shop}"+pods) {
		t.Error("an application changes the StatefulSet")
	}
}

// A setting replaces the pods if and only if it cannot be reloaded.
func TestSettingsThatNeedARestartReplacePods(t *testing.T) {
	before, err := kubernetes.Render("shop", "cache", nil)
	check(t, err)
	reloaded, last := 0, len(before)-1
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|[^|]*\\| (yes)? \\|").FindAllStringSubmatch(read(t, "../../docs/reference/settings.md"), -1) {
		after, err := kubernetes.Render("shop", "cache", values{"settings": values{row[1]: 1}})
		if err != nil { // the chart manages it
			continue
		}
		if !reflect.DeepEqual(before[last], after[last]) {
			if row[2] == "yes" {
				t.Errorf("%s can be reloaded, but changes the %s", row[1], after[last].GetKind())
			}
			continue
		}
		reloaded++
		if row[2] != "yes" {
			t.Errorf("%s needs a restart, but leaves the %s as it is", row[1], after[last].GetKind())
		}
	}
	if reloaded < 10 {
		t.Errorf("only %d settings are reloaded", reloaded)
	}
}
