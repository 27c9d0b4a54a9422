package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/cmd/attune/internal/setup"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/test/attunetest"
)

// rootedMachine stands in for a machine with the package and systemd. Its programs are real, but they get copies of the installed settings,
// whose paths lead into a temporary root, and whose proxies listen at loopback addresses of the test.
type rootedMachine struct {
	t          *testing.T
	root, host string
	printed    strings.Builder
	units      map[string]*exec.Cmd
}

func newRootedMachine(t *testing.T, host string) *rootedMachine {
	m := &rootedMachine{t: t, root: t.TempDir(), host: host, units: make(map[string]*exec.Cmd)}
	if err := os.MkdirAll(m.root+"/run/systemd/system", 0o755); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *rootedMachine) install(input, group string) string {
	m.t.Helper()
	m.printed.Reset()
	machine := setup.Machine{Root: m.root, Run: m.run, Is: func(host string) bool { return host == m.host }, Out: &m.printed, Warnings: &m.printed}
	if err := machine.Install(strings.NewReader(input), group); err != nil {
		m.t.Fatal(err)
	}
	m.t.Log(&m.printed)
	return m.printed.String()
}

func (m *rootedMachine) rooted(text string) string {
	return strings.NewReplacer("/etc/attune", m.root+"/etc/attune", "/var/lib/attune", m.root+"/data",
		"127.0.0.1:11211", m.host+":11211", "unix:/run/attune-proxy-blog.sock", m.host+":11212").Replace(text)
}

// settings returns the copy of an installed file.
func (m *rootedMachine) settings(name string) string {
	text := m.rooted(textOf(m.t, m.root+"/etc/attune/"+name))
	if name == "proxy.ini" {
		text = "admin = off\nlisten = " + m.host + ":11211\n" + text
	}
	attunetest.WriteFile(m.t, filepath.Join(m.root, name), []byte(text))
	return filepath.Join(m.root, name)
}

func (m *rootedMachine) command(args ...string) *exec.Cmd {
	args = slices.Clone(args)
	for i, arg := range args {
		args[i] = m.rooted(arg)
		if i > 0 && args[i-1] == "--config" {
			args[i] = m.settings(filepath.Base(arg))
		}
	}
	cmd := exec.CommandContext(m.t.Context(), attune, args...)
	cmd.Env = []string{"ATTUNE_NAME=" + m.host, "ATTUNE_OP_TIMEOUT=" + opTimeout} // all loopback addresses are this machine
	return cmd
}

func (m *rootedMachine) run(program string, args ...string) (string, error) {
	unit := args[len(args)-1]
	service := map[string][]string{
		"attune": {"serve", "--config", "config.ini"}, "attune-proxy": {"proxy", "--config", "proxy.ini"}, "attune-proxy@blog": {"proxy", "--config", "proxy-blog.ini"},
	}[unit]
	switch isActive := m.units[unit] != nil; {
	case program == "attune":
		if args[0] == "stats" { // the installation would not wait as long as a busy machine needs
			attunetest.Eventually(m.t, "the proxy serves", func() bool { return m.command(args...).Run() == nil })
		}
		output, err := m.command(args...).CombinedOutput()
		return string(output), err
	case program == "getent":
		return fmt.Sprintf("%s:x:%d:", unit, os.Getgid()), nil
	case args[0] == "is-active" && !isActive:
		return "", errors.New("inactive")
	case args[0] == "reload":
		m.settings(service[2])
		return "", m.units[unit].Process.Signal(syscall.SIGHUP)
	case (args[0] == "start" || args[0] == "enable") && service != nil && !isActive:
		cmd := m.command(service...)
		cmd.Stderr, m.units[unit] = m.t.Output(), cmd
		m.t.Cleanup(func() { cmd.Wait() })
		return "", cmd.Start()
	}
	return "", nil
}

// attune runs a command that has only the machine's config.ini, until it succeeds, and returns its output.
func (m *rootedMachine) attune(line string) (out string) {
	m.t.Helper()
	attunetest.Eventually(m.t, line, func() bool {
		cmd := m.command(strings.Fields(line)...)
		cmd.Env, cmd.Stderr = append(cmd.Env, "ATTUNE_CONFIG="+m.settings("config.ini")), m.t.Output()
		printed, err := cmd.Output()
		out = string(printed)
		return err == nil
	})
	return out
}

// The steps of docs/guide/install.md and docs/topics/add-application.md.
func TestFromInitToTheFirstSet(t *testing.T) {
	t.Parallel()
	attunetest.Slow(t)
	net, dir := newStage(t).net, t.TempDir()
	wantRun(t, "", 0, `^wrote .*1\.tar, .*2\.tar and .*3\.tar; keep this directory, as it holds the CA\n$`, "init", net+"1", net+"2", net+"3", "--memory-limit", "64MiB", "--dir", dir)
	var controllers []*rootedMachine
	for i := range 3 {
		m := newRootedMachine(t, fmt.Sprint(net, i+1))
		if out := m.install(textOf(t, filepath.Join(dir, m.host+".tar")), ""); !strings.HasPrefix(out, m.host+" has started") || (i < 2 && !strings.Contains(out, "not ready yet")) {
			t.Errorf("install prints %q", out)
		}
		controllers = append(controllers, m)
	}
	for _, m := range controllers {
		m.attune("ready")
	}
	first, web := controllers[0], newRootedMachine(t, net+"7")
	want := func(got, want string) {
		t.Helper()
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	shop := first.attune("app add shop")
	want(web.install(shop, ""), "shop is served at 127.0.0.1:11211")
	want(web.attune("set greeting hello"), "STORED")
	want(web.install(first.attune("app add blog"), "blog"), "blog is served at unix:/run/attune-proxy-blog.sock")
	want(web.attune("flush_all -s unix:/run/attune-proxy-blog.sock"), "OK")
	want(web.attune("explain greeting"), "hit: version")
	want(first.attune("get shop:greeting"), "hello")

	// A new password reaches the running proxy, which then outlasts the revocation of the old one.
	rotated := controllers[1].attune("app add shop")
	web.install(rotated, "")
	_, revocation, _ := strings.Cut(strings.Split(rotated, "\n")[1], ": ")
	for _, m := range controllers {
		users := m.root + "/etc/attune/certs/users"
		attunetest.WriteFile(t, users, []byte(textOf(t, users)+revocation+"\n"))
	}
	wantRun(t, "", 0, "^wrote", "init", "--dir", dir)
	want(first.install(textOf(t, filepath.Join(dir, first.host+".tar")), ""), "runs with the new files")
	revoked := file(t, settings.Text(shop).Value("password"))
	for _, m := range controllers {
		attunetest.Eventually(t, "the revocation is in use", func() bool {
			output, _ := m.run("attune", "get", "greeting", "--config", "config.ini", "--user", "app/shop", "--password-file", revoked)
			return strings.Contains(output, "rejects the login")
		})
	}
	want(web.attune("get greeting"), "hello")
}

// The move from a port to a login in docs/topics/namespaces.md.
func TestRunningProxyMovesFromAPortToALogin(t *testing.T) {
	t.Parallel()
	attunetest.Slow(t)
	p, listen, port, admin := newProxyProcess(t), attunetest.FreeAddr(t), attunetest.FreeAddr(t), attunetest.FreeAddr(t)
	token := file(t, strings.Repeat("t", 32))
	startServe(t, "--listen", listen+","+port+"?namespace=shop", "--admin", admin, "--admin-token-file", token, "--op-timeout", opTimeout,
		"--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--auth-file", file(t, "shop:secret prefix=shop:\n"+users.KeyLine()))
	common := "listen = " + p.listen + "\nstate-dir = " + p.path("state")
	p.configure(common, "controllers = "+port, "user = shop", "password-file = "+file(t, "secret"))
	p.start()
	open := dial(t, "tcp", p.listen)
	open.send("set cart 0 0 6\r\napples\r\n")
	open.expect("STORED\r\n")

	added, errs, _ := run(t, "", "app", "add", "shop", "--admin", admin, "--admin-token-file", token)
	if !strings.Contains(added, "controllers = "+listen+"\n") || !strings.Contains(errs, "already has items") {
		t.Fatalf("app add prints %s%s", added, errs)
	}
	p.configure(common, added)
	p.reload("ok", 1)
	for _, c := range []*wire{open, dial(t, "tcp", p.listen)} {
		c.send("get cart\r\n")
		c.expect("VALUE cart 0 6\r\napples\r\nEND\r\n")
	}
}
