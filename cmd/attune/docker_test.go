//go:build unix

package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
)

// TestImage builds the last stage of the Dockerfile, which needs no registry, with the binary
// under test.
func TestImage(t *testing.T) {
	t.Parallel()
	attunetest.NeedDocker(t)
	docker := attunetest.Docker
	image := fmt.Sprintf("attune-test-%d", os.Getpid())
	attunetest.BuildImage(t, image, attunetest.ImageFiles(t, attune))

	if out := docker(t, "run", "--rm", image, "version"); !strings.HasPrefix(out, "attune v1.2.3-test ") {
		t.Errorf("version in a container: %q", out)
	}
	id := docker(t, "run", "-d", "--read-only", "--cap-drop", "ALL", "-p", "127.0.0.1::8000", image)
	t.Cleanup(func() { docker(t, "rm", "-f", id) })
	attunetest.Eventually(t, "the health check", func() bool {
		state := docker(t, "inspect", "-f", "{{.State.Status}} {{.State.Health.Status}}", id)
		if state == "running unhealthy" || strings.HasPrefix(state, "exited") {
			t.Fatalf("the container is %s:\n%s\n%s", state, docker(t, "inspect", "-f", "{{json .State}}", id), docker(t, "logs", id))
		}
		return state == "running healthy"
	})
	if user := docker(t, "top", id, "-o", "pid,uid"); !strings.Contains(user, "65532") {
		t.Errorf("it runs as %q, want user 65532", user)
	}
	if roots := docker(t, "cp", id+":/etc/ssl/certs/ca-certificates.crt", "-"); roots == "" {
		t.Error("a trace-endpoint with https cannot be trusted")
	}
	c := dial(t, "tcp", docker(t, "port", id, "8000/tcp"))
	c.send("set k 0 0 1\r\n1\r\nincr k 1\r\n")
	c.expect("STORED\r\n2\r\n")

	docker(t, "stop", "-t", "20", id)
	if code := docker(t, "inspect", "-f", "{{.State.ExitCode}}", id); code != "0" {
		t.Errorf("docker stop ends it with status %s:\n%s", code, docker(t, "logs", id))
	}
}

// composeService and composeVariable match lines in the output of docker-compose config.
var (
	composeService  = regexp.MustCompile(`^  (\w+):$`)
	composeVariable = regexp.MustCompile(`^      (ATTUNE_\w+): (.*)$`)
)

// TestComposeFile checks that attune accepts the controllers of docker-compose.yml, and that
// they form one cluster.
func TestComposeFile(t *testing.T) {
	compose := attunetest.Compose(t)
	args := append(compose[1:], "-f", "../../docker-compose.yml", "--profile", "attune", "config")
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		t.Run(level.String(), func(t *testing.T) {
			cmd := exec.Command(compose[0], args...)
			cmd.Env = append(os.Environ(), "CONSISTENCY=")
			if level != consistency.Linearizable {
				cmd.Env = append(cmd.Env, "CONSISTENCY="+level.String())
			}
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			checkCompose(t, out, level)
		})
	}
}

func TestComposeFileWithNamespaces(t *testing.T) {
	compose := attunetest.Compose(t)
	args := append(compose[1:], "-f", "../../docker-compose.yml", "-f", "../../docker-compose.namespaces.yml", "--profile", "attune", "config")
	cmd := exec.Command(compose[0], args...)
	cmd.Env = append(os.Environ(), "CONSISTENCY=")
	out, err := cmd.CombinedOutput()
	if err != nil || strings.Count(string(out), "0.0.0.0:8010?namespace=shop") < 3 || !strings.Contains(string(out), "8022") {
		t.Fatalf("%v\n%s", err, out)
	}
	checkCompose(t, out, consistency.Linearizable)
}

// TestComposeValkey starts the controllers of docker-compose.yml over Valkey, with shards, and no
// memcached.
func TestComposeValkey(t *testing.T) {
	t.Parallel()
	attunetest.NeedDocker(t)
	compose := attunetest.Compose(t)
	valkey, tag := attunetest.ValkeyImage(t), fmt.Sprintf("test-valkey-%d", os.Getpid())
	attunetest.BuildImage(t, "attune:"+tag, attunetest.ImageFiles(t, attune))
	host := fmt.Sprintf("127.%d.%d.%d", 64+rand.IntN(128), rand.IntN(256), 1+rand.IntN(254))
	run := func(args ...string) string {
		t.Helper()
		args = append([]string{"-f", "../../docker-compose.yml", "-p", "attune-" + tag, "--profile", "valkey", "--profile", "attune", "--profile", "proxy"}, args...)
		cmd := exec.Command(compose[0], append(compose[1:], args...)...)
		cmd.Env = append(os.Environ(), "BACKEND=valkey", "VALKEY_IMAGE="+valkey, "VERSION="+tag, "PUBLISH="+host, "CONSISTENCY=sequential", "SHARDS=3", "REPLICAS=2")
		return attunetest.Output(t, cmd)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(run("logs", "--no-color"))
		}
		run("down", "-v", "-t", "5")
	})
	run("up", "-d", "attune1", "attune2", "attune3", "proxy")
	if t.Failed() {
		return
	}
	attunetest.Eventually(t, "a value goes to Valkey", func() bool {
		out, err := exec.Command(attune, "cli", "-s", host+":8000", "set", "k", "v").CombinedOutput()
		return err == nil && strings.Contains(string(out), "STORED")
	})
	for _, port := range []string{"8001", "8002", "11211"} { // the last is the proxy
		attunetest.Eventually(t, "the others have it", func() bool {
			out, err := exec.Command(attune, "cli", "-s", host+":"+port, "get", "k").CombinedOutput()
			return err == nil && strings.Contains(string(out), "v")
		})
	}
	if out, err := exec.Command(attune, "show", "shards", "--json", "--admin", host+":9090").CombinedOutput(); !strings.Contains(string(out), `"replicas": 2`) {
		t.Errorf("show shards: %v: %s", err, out)
	}
	if names := attunetest.Docker(t, "ps", "--filter", "label=com.docker.compose.project=attune-"+tag, "--format", "{{.Names}}"); strings.Contains(names, "memcached") || strings.Count(names, "valkey") < 3 {
		t.Errorf("these run: %s", names)
	}
}

// checkCompose checks the configuration that docker-compose derives from the file.
func checkCompose(t *testing.T, out []byte, level consistency.Level) {
	for _, want := range []string{"11201", "11202", "11203", "8000", "8001", "8002", "9090", "9091", "9092"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("docker-compose.yml comes to\n%s\nwithout port %s", out, want)
		}
	}
	environ := make(map[string][]string)
	service := ""
	for line := range strings.Lines(string(out)) {
		line = strings.TrimRight(line, "\n")
		if m := composeService.FindStringSubmatch(line); m != nil {
			service = m[1]
		} else if m := composeVariable.FindStringSubmatch(line); m != nil {
			environ[service] = append(environ[service], m[1]+"="+strings.Trim(m[2], `"'`))
		}
	}
	for i := range 3 {
		name := fmt.Sprintf("attune%d", i+1)
		t.Run(name, func(t *testing.T) {
			for _, variable := range environ[name] {
				key, value, _ := strings.Cut(variable, "=")
				t.Setenv(key, value)
			}
			s := settingsFrom(t, nil)
			if s.Name != name || s.Backend != fmt.Sprintf("memcached://memcached%d:11211", i+1) || s.Level != level || s.Expect != 3 {
				t.Errorf("%q come to %s, %s, %v, expecting %d", environ[name], s.Name, s.Backend, s.Level, s.Expect)
			}
			if want := []string{"attune1:7946", "attune2:7946", "attune3:7946"}; !slices.Equal(s.Join, want) {
				t.Errorf("it joins %q, want %q", s.Join, want)
			}
			for _, a := range []string{s.Peer, s.Gossip} {
				if !strings.HasPrefix(a, "0.0.0.0:") {
					t.Errorf("it listens for the others on %s, which they do not reach in a container of their own", a)
				}
			}
		})
	}
}
