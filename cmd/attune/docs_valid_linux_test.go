package main

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/attunekv/attune/test/attunetest"
)

// This file covers what TestCommandsOfTheDocs cannot run: files, commands within sentences, and
// commands that need other machines.

// inTheManual returns the first group of each match of pattern in the pages for users.
func inTheManual(t *testing.T, pattern string) (found []string) {
	t.Helper()
	for _, page := range manualPages(t) {
		text := strings.ReplaceAll(textOf(t, page), "\\\n", "")
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			found = append(found, m[1])
		}
	}
	if len(found) == 0 {
		t.Fatalf("the manual has nothing like %s", pattern)
	}
	return found
}

// parseCommand checks the command, flags and arguments in line, and runs nothing.
func parseCommand(line string) error {
	root := newRootCommand()
	root.InitDefaultHelpCmd()
	cmd, args, err := root.Find(strings.Fields(line))
	if err != nil || cmd.DisableFlagParsing {
		return err
	}
	cmd.InitDefaultHelpFlag()
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	if cmd.Flags().NArg() == 0 { // a sentence may name a command without its arguments
		return nil
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

func TestManualCommandsParse(t *testing.T) {
	lines := inTheManual(t, "`attune ([^`]+)`")
	command := regexp.MustCompile(`(?m)(?:^|until |/)attune ([^#|;&<>\n]+)`)
	variable := regexp.MustCompile(`\$\w+`)
	for _, block := range inTheManual(t, "(?s)```(?:sh|bash|text)\n(.*?)```") {
		for _, m := range command.FindAllStringSubmatch(block, -1) {
			lines = append(lines, variable.ReplaceAllString(m[1], "1"))
		}
	}
	for _, line := range lines {
		if err := parseCommand(line); err != nil {
			t.Errorf("attune %s: %v", line, err)
		}
	}
	for _, wrong := range []string{"shwo", "show shard", "ready --fill", "verify --time soon"} {
		if parseCommand(wrong) == nil {
			t.Errorf("attune %s is accepted", wrong)
		}
	}
}

func TestManualSettingsAreValid(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip(err)
	}
	s := newStage(t)
	s.run(t, markedBlock(t, "docs/topics/by-hand.md", "the secrets")+"attune certs n1 tls\ncp certs/* .\n")
	here := strings.NewReplacer("10.0.0.", s.net, "cache.example.com", s.net+"1", "/etc/attune", s.dir,
		"/var/lib/attune", t.TempDir(), "/data/", t.TempDir()+"/", "/FILE", s.dir+"/file", "FILE", s.dir+"/file")
	check := func(text string, args ...string) {
		args = append([]string{"serve", "--check", "--name", s.net + "1", "--config", file(t, here.Replace(text))}, args...)
		if _, errs, code := run(t, "", args...); code != 0 {
			t.Errorf("%s%s", text, errs)
		}
	}
	for _, text := range inTheManual(t, "(?s)```ini\n(.*?)```") {
		check(text)
	}
	// A setting within a sentence may presuppose a cluster, a data directory or TLS.
	for _, line := range inTheManual(t, "`([a-z-]+ = [^`]+)`") {
		check(line+"\n", "--data-dir", t.TempDir(), "--tls-dir", s.dir, "--listen", "tls:"+s.net+"1:8000", "--expect", "3", "--join", s.net+"1:7946")
	}
}

// The values that the manual gives to kubectl and helm are fields of the resource, whose schema the chart shares.
func TestManualKubernetesValuesExist(t *testing.T) {
	type schema struct{ Properties map[string]schema }
	var crd struct {
		Spec struct {
			Versions []struct{ Schema map[string]schema }
		}
	}
	if err := yaml.Unmarshal([]byte(textOf(t, "../../deploy/kubernetes/manifests/crd.yaml")), &crd); err != nil {
		t.Fatal(err)
	}
	var check func(map[string]any, schema)
	check = func(values map[string]any, parent schema) {
		for name, value := range values {
			field, ok := parent.Properties[name]
			if !ok {
				t.Errorf("the resource has no field %s", name)
			}
			below, _ := value.(map[string]any)
			check(below, field)
		}
	}
	specs := inTheManual(t, "(?:```yaml\n|-p ')(spec:[^`']+)")
	for _, set := range inTheManual(t, `helm .* --set '?([^\s']+)`) {
		set = strings.NewReplacer("{", "[", "}", "]").Replace(set) // a list
		specs = append(specs, fmt.Sprintf("spec: {%s}", strings.ReplaceAll(set, "=", ": ")))
	}
	for _, spec := range specs {
		var values map[string]any
		if err := yaml.Unmarshal([]byte(spec), &values); err != nil {
			t.Errorf("%s: %v", spec, err)
		}
		check(values, crd.Spec.Versions[0].Schema["openAPIV3Schema"])
	}
	for _, manifest := range inTheManual(t, `((?:manifests|examples)/\w+\.yaml)`) {
		textOf(t, "../../deploy/kubernetes/"+manifest)
	}
}

func TestManualPHP(t *testing.T) {
	t.Parallel()
	if err := exec.Command("php", "--ri", "memcached").Run(); err != nil {
		t.Skip("needs php-memcached")
	}
	s := newStage(t)
	s.start(t, 3)
	program := strings.ReplaceAll(inTheManual(t, "(?s)```php\n(.*?)```")[0], "10.0.0.", s.net)
	program += `$cache->setOption(Memcached::OPT_POLL_TIMEOUT, 60000); $cache->set('k', 'hello'); echo $cache->get('k');`
	if out := attunetest.Output(t, exec.Command("php", "-r", program)); out != "hello" {
		t.Errorf("the program prints %q", out)
	}
}
