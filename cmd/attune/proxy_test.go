//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/test/attunetest"
)

func resolveProxy(args []string) (*settings.Proxy, error) {
	fs := pflag.NewFlagSet("proxy", pflag.ContinueOnError)
	settings.AddProxyFlags(fs)
	if err := fs.Parse(args); err != nil {
		return nil, err
	}
	s, err := settings.LoadProxy(fs, fs.Args(), os.Environ())
	if err != nil {
		return nil, err
	}
	return s, setProxyAccess(s, fs)
}

func TestProxyExpandsHomeAndKeepsDefaultsOfEmptyLines(t *testing.T) {
	password := file(t, "secret")
	t.Setenv("HOME", filepath.Dir(password))
	s, err := resolveProxy([]string{"--config", file(t, "controllers = a:1\nuser = app\nadmin =\npassword-file = ~/"+filepath.Base(password)+" # comment")})
	if err != nil || s.Access.Password != "secret" || s.Admin != "127.0.0.1:9190" {
		t.Errorf("the settings are %+v: %v", s, err)
	}
}

func TestProxyRefusesSettings(t *testing.T) {
	login := "--user app --password-file " + file(t, "secret") + " "
	for args, want := range map[string]string{
		"":                                  "localhost:11211 has no controllers",
		"10.0.0.1":                          `"10.0.0.1" is not host:port`,
		"a:1?read=causal":                   "has options",
		"localhost:11211":                   "is also in the list of controllers",
		"127.0.0.1:11211":                   "is also in the list of controllers",
		"--listen :7 127.0.0.1:7":           "is also in the list of controllers",
		"--listen tls:127.0.0.1:1 a:1":      "TLS only towards the controllers",
		"--listen :1?namespace=shop a:1":    "the only ones are to=CONTROLLER and only-listed",
		"--timeout 800 a:1":                 "--timeout: want a duration",
		"--timeout 8ms a:1":                 "--timeout: want 0 or at least 100ms",
		"--memory-limit 1MiB a:1":           "--memory-limit: want at least 4MiB",
		"--tls-ca ca.crt a:1":               "no controller uses it",
		"--tls-ca /no/such/file tls:a:1":    "/no/such/file",
		"tls:a:1,b:1":                       "b:1 has no tls:",
		"--config " + file(t, "lisen = :1"): `did you mean "listen"?`,
		login + "--listen :11211 a:1":       "would use the login of this proxy",

		login + "--listen :11211 --share-login a:1": "",
		login + "--listen unix:/s,[::1]:1 a:1":      "",
	} {
		_, err := resolveProxy(strings.Fields(args))
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("attune proxy %s: %v, want %q", args, err, want)
		}
	}
}

func TestProxyExamplesAreValid(t *testing.T) {
	examples := "```properties\n" + markedBlock(t, "docs/topics/by-hand.md", "a proxy for all keys") + "```" + textOf(t, "../../docs/topics/namespaces.md")
	for _, block := range regexp.MustCompile("(?s)```properties\n(.*?)```").FindAllStringSubmatch(examples, -1) {
		keys := regexp.MustCompile(`(?m)^(tls-ca|user|password-file) .*\n|tls:`) // they name files of another machine
		if _, err := resolveProxy([]string{"--config", file(t, keys.ReplaceAllString(block[1], ""))}); err != nil {
			t.Errorf("%s%v", block[1], err)
		}
	}
}

func TestProxySidecarHasValidArguments(t *testing.T) {
	var deployment struct {
		Spec struct {
			Template struct {
				Spec struct {
					Sidecars []struct{ Args []string } `yaml:"initContainers"`
				}
			}
		}
	}
	if err := yaml.Unmarshal([]byte(textOf(t, "../../deploy/kubernetes/examples/sidecar.yaml")), &deployment); err != nil {
		t.Fatal(err)
	}
	if s, err := resolveProxy(deployment.Spec.Template.Spec.Sidecars[0].Args[1:]); err != nil || s.StateDir == "" {
		t.Errorf("the settings are %+v: %v", s, err)
	}
}

func TestProxyUsesTheStateDirectoryOfItsUnit(t *testing.T) {
	if unit := textOf(t, "../../deploy/systemd/attune-proxy.service"); !strings.Contains(unit, "\nStateDirectory=") {
		t.Error("the unit has no state directory")
	}
	t.Setenv("STATE_DIRECTORY", "/var/lib/first:/var/lib/second")
	for args, want := range map[string]string{"a:1": "/var/lib/first", "--state-dir /srv/own a:1": "/srv/own"} {
		if s, err := resolveProxy(strings.Fields(args)); err != nil || s.StateDir != want {
			t.Errorf("attune proxy %s has the settings %+v: %v", args, s, err)
		}
	}
}

func TestProxyServesAUnixSocketUntilItIsStopped(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "proxy") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	socket, admin := filepath.Join(dir, "socket"), attunetest.FreeAddr(t)
	controller := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "eventual", Nodes: 1}).Nodes[0]
	cmd := exec.Command(attune, "proxy", "--listen", "unix:"+socket, "--unix-socket-mode", "600", "--admin", admin, controller.Listen)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	attunetest.Eventually(t, "the proxy is ready", func() bool {
		_, _, code := run(t, "", "ready", "--admin", admin)
		return code == 0
	})
	if info, err := os.Stat(socket); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket is %v: %v", info, err)
	}
	c := dial(t, "unix", socket)
	c.send("set k 0 0 1\r\n1\r\nincr k 1\r\n")
	c.expect("STORED\r\n2\r\n")
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
