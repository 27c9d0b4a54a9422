//go:build unix

package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func textOf(file string) string { return string(must(os.ReadFile(file))) }

func writeText(file, text string) {
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		panic(err)
	}
}

func newCluster(t testing.TB, hosts ...string) directory {
	d := directory(filepath.Join(t.TempDir(), "cluster"))
	if err := d.init(io.Discard, hosts, "8GiB"); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d directory) tar(host string) string { return textOf(d.path(host + ".tar")) }

// application returns a file as attune app add prints it.
func (d directory) application(name, password string) string {
	return fmt.Sprintf("# for %s\ncontrollers = tls:10.0.0.1:8000\nuser = app/%s\npassword = %s\n%s", name, name, password, textOf(d.path(caFile)))
}

// mock is a machine with the package and systemd, whose programs only record their calls.
type mock struct {
	Machine
	t       *testing.T
	printed strings.Builder
	calls   []string
	active  map[string]bool
	fails   map[string]string // what a command prints if it begins with the key
}

func newMock(t *testing.T, host string) *mock {
	m := &mock{t: t, active: make(map[string]bool), fails: make(map[string]string)}
	m.Machine = Machine{Root: t.TempDir(), Run: m.pretend, Is: func(other string) bool { return other == host }, Out: &m.printed, Warnings: &m.printed}
	if err := errors.Join(os.MkdirAll(m.path(""), 0o755), os.MkdirAll(m.Root+"/run/systemd/system", 0o755)); err != nil {
		t.Fatal(err)
	}
	writeText(m.path(configFile), "# Of the package.\n#join =\n")
	writeText(m.path("proxy.ini"), "#controllers =\n")
	return m
}

func (m *mock) pretend(program string, args ...string) (string, error) {
	line, last, failed := program+" "+strings.Join(args, " "), args[len(args)-1], errors.New("exit status 1")
	m.calls = append(m.calls, line)
	for beginning, output := range m.fails {
		if strings.HasPrefix(line, beginning) {
			return output, failed
		}
	}
	switch {
	case program == "getent":
		return fmt.Sprintf("%s:x:%d:\n", last, os.Getgid()), nil
	case args[0] == "start", args[0] == "enable" && args[1] == "--now":
		m.active[last] = true
	case args[0] == "stop":
		for _, unit := range args[1:] {
			delete(m.active, unit)
		}
	case args[0] == "is-active" && !m.active[last]:
		return "", failed
	}
	return "", nil
}

// files returns the mode, the owner and the content of each file and directory below the root.
func (m *mock) files() map[string]string {
	all := make(map[string]string)
	err := filepath.WalkDir(m.Root, func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info := must(d.Info())
		all[file] = fmt.Sprint(info.Mode(), ownerOf(info))
		if !d.IsDir() {
			all[file] += textOf(file)
		}
		return nil
	})
	return must(all, err)
}

// install requires that an installation succeeds, and prints some texts.
func (m *mock) install(input, group string, prints ...string) {
	m.t.Helper()
	m.printed.Reset()
	m.calls = nil
	if err := m.Install(strings.NewReader(input), group); err != nil {
		m.t.Fatal(err)
	}
	for _, want := range prints {
		if !strings.Contains(m.printed.String(), want) {
			m.t.Errorf("it prints %q, want %q", &m.printed, want)
		}
	}
}

// refuses requires that an installation fails for a reason, and changes no file and no service.
func (m *mock) refuses(input, group, reason string) {
	m.t.Helper()
	files, active := m.files(), maps.Clone(m.active)
	if err := m.Install(strings.NewReader(input), group); err == nil || !strings.Contains(err.Error(), reason) {
		m.t.Errorf("the error is %v, want %q", err, reason)
	}
	if !maps.Equal(files, m.files()) || !maps.Equal(active, m.active) {
		m.t.Errorf("the refusal %q has changed the machine", reason)
	}
}

func (m *mock) wantCall(line string) {
	m.t.Helper()
	if !slices.Contains(m.calls, line) {
		m.t.Errorf("the calls are %q, want %q", m.calls, line)
	}
}

func (m *mock) wantFile(name string, mode fs.FileMode, parts ...string) {
	m.t.Helper()
	if got := must(os.Stat(m.path(name))).Mode(); got != mode {
		m.t.Errorf("%s has the mode %v", name, got)
	}
	for _, part := range parts {
		if text := textOf(m.path(name)); !strings.Contains(text, part) {
			m.t.Errorf("%s lacks %q:\n%s", name, part, text)
		}
	}
}

func TestInitWritesTheFileOfTheGuide(t *testing.T) {
	d := newCluster(t, "10.0.0.1", "10.0.0.2", "10.0.0.3")
	if config := textOf(d.path(configFile)); !strings.Contains(textOf("../../../../docs/guide/install.md"), "```ini\n"+config+"```") {
		t.Errorf("the guide lacks\n%s", config)
	}
	for _, entry := range must(os.ReadDir(string(d))) {
		if mode := must(entry.Info()).Mode(); mode != 0o600 {
			t.Errorf("%s has the mode %v", entry.Name(), mode)
		}
	}
	for _, secret := range []string{"ca.key", "10.0.0.2.key"} {
		if strings.Contains(d.tar("10.0.0.1"), textOf(d.path(secret))) {
			t.Errorf("the tar of 10.0.0.1 has %s", secret)
		}
	}
}

func TestInitAgainKeepsSecretsAndRenewsCertificates(t *testing.T) {
	d := newCluster(t, "10.0.0.1")
	writeText(d.path(configFile), textOf(d.path(configFile))+"max-conns = 77\n")
	before := must(unpack([]byte(d.tar("10.0.0.1"))))
	var out strings.Builder
	for _, hosts := range [][]string{nil, {"10.0.0.1", "::2", "cache3"}, {"10.0.0.1", "::2", "10.0.0.9"}} {
		if err := d.init(&out, hosts, ""); err != nil {
			t.Fatal(err)
		}
	}
	renewed, added := must(unpack([]byte(d.tar("10.0.0.1")))), must(unpack([]byte(d.tar("::2"))))
	for _, name := range sharedSecrets {
		if !bytes.Equal(before.files[name], added.files[name]) || strings.Contains(out.String(), strings.TrimSpace(string(added.files[name]))) {
			t.Errorf("%s has changed, or was printed", name)
		}
	}
	config := string(added.files[configFile])
	if !strings.HasPrefix(config, "join = 10.0.0.1,::2,10.0.0.9\nmemory-limit = 8GiB\n") || !strings.Contains(config, "max-conns = 77") || strings.Contains(config, "expect") {
		t.Errorf("config.ini is\n%s", config)
	}
	if _, err := os.Stat(d.path("cache3.tar")); err == nil || bytes.Equal(before.files["certs/10.0.0.1.crt"], renewed.files["certs/10.0.0.1.crt"]) {
		t.Error("the tar of a former machine stays, or a certificate is not renewed")
	}
	if !strings.Contains(string(before.files[configFile]), "expect = 1\n") {
		t.Error("a single machine lacks expect")
	}
}

func TestInitRefusesMistakes(t *testing.T) {
	d := newCluster(t, "10.0.0.1", "10.0.0.2")
	before := d.tar("10.0.0.1")
	for args, want := range map[string]string{
		"10.0.0.4": "list all machines", "10.0.0.2": "list all machines", "10.0.0.1 10.0.0.1": "twice", "10.0.0.1 10.0.0.2:8000": "without a port", "10.0.0.1 ../x": "without a port", "10.0.0.1 n2=10.0.0.2": "without a port",
	} {
		if err := d.init(io.Discard, strings.Fields(args), ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
	if d.init(io.Discard, nil, "much") == nil || directory(t.TempDir()).init(io.Discard, nil, "") == nil || d.tar("10.0.0.1") != before {
		t.Error("a mistake is accepted, or changes a tar")
	}
	if err := os.Remove(d.path(usersFile)); err != nil {
		t.Fatal(err)
	}
	if err := d.init(io.Discard, nil, ""); err == nil || !strings.Contains(err.Error(), "copy /etc/attune/certs/users") {
		t.Errorf("without the key of the applications: %v", err)
	}
}

func TestControllerIsInstalledAndRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, m := newCluster(t, "10.0.0.1", "10.0.0.2", "10.0.0.3"), newMock(t, "10.0.0.1")
		m.fails["attune ready"] = "attune: 10.0.0.1:9090 is not ready: waiting for members; begin an empty cluster\n"
		m.install(d.tar("10.0.0.1"), "", "10.0.0.1 has started, and is not ready yet: waiting for members\n")
		m.wantCall("systemctl enable --now attune")
		m.wantFile(configFile, 0o644, textOf(d.path(configFile)))
		m.wantFile(usersFile, 0o640, "ops:$2a$", "\napplications ")

		clear(m.fails)
		files := m.files()
		m.install(d.tar("10.0.0.1"), "", "the cluster is ready")
		if !maps.Equal(files, m.files()) || strings.Contains(m.printed.String(), "note") {
			t.Errorf("a repetition changes files, or prints %q", &m.printed)
		}

		writeText(m.path(usersFile), textOf(m.path(usersFile))+"revoke shop 20270108T120000.000Z\n")
		writeText(m.path(configFile), strings.Replace(textOf(m.path(configFile)), "8GiB", "16GiB", 1))
		former := d.tar("10.0.0.1")
		time.Sleep(time.Hour)
		if err := d.init(io.Discard, []string{"10.0.0.1", "10.0.0.2", "10.0.0.9"}, ""); err != nil {
			t.Fatal(err)
		}
		m.install(d.tar("10.0.0.1"), "", "keeps its own version of "+m.path(usersFile))
		m.wantFile(usersFile, 0o640, "revoke shop")
		m.wantFile(configFile, 0o644, "16GiB", "join = 10.0.0.1,10.0.0.2,10.0.0.9\n")
		m.wantFile("certs/10.0.0.1.key", 0o640, textOf(d.path("10.0.0.1.key")))
		m.refuses(former, "", "this tar is older")
	})
}

func TestInstallOfAControllerRefuses(t *testing.T) {
	d, other := newCluster(t, "10.0.0.1", "10.0.0.2"), newCluster(t, "10.0.0.1")
	m, own := newMock(t, "10.0.0.1"), d.tar("10.0.0.1")
	m.refuses(d.tar("10.0.0.2"), "", "is for 10.0.0.2")
	m.refuses(own, "shop", "--group is for the file of an application")
	m.refuses(own[:1024], "", "incomplete")
	m.refuses(own[:700], "", "damaged")
	m.refuses("", "", "the command before may have failed")
	m.refuses(strings.Repeat("x", maxInput+1), "", "more than 16 MiB")
	for command, reason := range map[string]string{"getent": "install the package", "attune serve --check": "a mistake\nthe files are as they were"} {
		m.fails = map[string]string{command: "attune: a mistake"}
		m.refuses(own, "", reason)
	}
	clear(m.fails)
	m.active[controllerUnit] = true
	m.refuses(own, "", "default settings")
	writeText(m.path(configFile), "join = 10.0.0.1,10.0.0.7\n")
	m.refuses(own, "", "settings of another controller")

	m = newMock(t, "10.0.0.1")
	m.install(own, "")
	m.refuses(other.tar("10.0.0.1"), "", "another cluster")
}

func TestServiceThatDoesNotRunIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newCluster(t, "10.0.0.1")
		tar, shop := d.tar("10.0.0.1"), d.application("shop", "one")
		for _, c := range []struct {
			input, want string
			fail        []string
		}{
			{tar, "journalctl -u attune says why", []string{"attune ready", "systemctl is-active"}},
			{tar, "has not started", []string{"systemctl enable"}},
			{tar, "run attune serve --config", nil},
			{shop, "will not start after a reboot", []string{"systemctl enable"}},
			{shop, "does not serve shop yet", []string{"attune stats"}},
			{shop, "run attune proxy --config", nil},
		} {
			m := newMock(t, "10.0.0.1")
			for _, command := range c.fail {
				m.fails[command] = "failed"
			}
			if c.fail == nil {
				os.Remove(m.Root + "/run/systemd/system")
				m.refuses(shop, "shop", "--group needs systemd")
			}
			if err := m.Install(strings.NewReader(c.input), ""); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("the error is %v, want %q", err, c.want)
			}
		}
	})
}

func TestProxiesAreInstalledAndRotated(t *testing.T) {
	d, m := newCluster(t, "10.0.0.1"), newMock(t, "web1")
	m.install(d.application("shop", "one"), "", "shop is served at 127.0.0.1:11211\n")
	m.wantCall("systemctl enable attune-proxy.socket attune-proxy")
	m.wantFile("proxy.ini", 0o640, d.application("shop", "one"))
	m.install(d.application("blog", "two"), "blog", "blog is served at unix:/run/attune-proxy-blog.sock\n", "can use the keys of app/shop at 127.0.0.1:11211", "only with --server unix:")
	m.wantCall("systemctl enable attune-proxy@blog.socket attune-proxy@blog")
	m.wantFile("proxy-blog.ini", 0o640, "listen = unix:/run/attune-proxy-blog.sock\nadmin = off\n-----BEGIN")
	m.wantFile(configFile, 0o644, "# Of the package.\n#join =\nclient-server = 127.0.0.1:11211\n")

	writeText(m.path("proxy.ini"), "timeout = 800ms # for Dalli\n"+textOf(m.path("proxy.ini")))
	m.install(d.application("shop", "three"), "")
	m.wantCall("systemctl reload attune-proxy")
	m.wantFile("proxy.ini", 0o640, "password = three\ntimeout = 800ms # for Dalli\n-----BEGIN")

	writeText(m.path("proxy.ini"), strings.Replace(textOf(m.path("proxy.ini")), ":8000", ":8001", 1))
	m.install(d.application("shop", "three"), "")
	m.wantFile("proxy.ini", 0o640, ":8001")

	m.refuses(d.application("blog", "two"), "", "has another login than app/blog")
	m.refuses(newCluster(t, "10.0.0.1").application("shop", "four"), "", "is for another cluster")
	for group, reason := range map[string]string{"attune": "can read all passwords", "../x": "want letters", "wiki": "has no group wiki"} {
		m.fails["getent group wiki"] = ""
		m.refuses(d.application("wiki", "five"), group, reason)
	}
	for _, command := range []string{"attune proxy --check", "systemctl reload"} {
		m.fails = map[string]string{command: "a mistake"}
		m.refuses(d.application("shop", "six"), "", "the files are as they were")
	}
}

func TestFailedInstallRestoresOwnersAndModes(t *testing.T) {
	d, m := newCluster(t, "10.0.0.1"), newMock(t, "10.0.0.1")
	for _, name := range []string{configFile, "proxy.ini"} {
		err := os.Chmod(m.path(name), 0o600)
		if os.Geteuid() == 0 {
			err = errors.Join(err, os.Chown(m.path(name), 1234, 5678))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	m.fails["attune"] = "a mistake"
	m.refuses(d.tar("10.0.0.1"), "", "the files are as they were")
	m.refuses(d.application("shop", "one"), "", "the files are as they were")
}

// A proxy that is left enabled would take the port of the memcached at the next boot.
func TestProxyThatCannotStartLeavesNothing(t *testing.T) {
	d, m := newCluster(t, "10.0.0.1"), newMock(t, "web1")
	m.fails["systemctl start attune-proxy.socket"] = "Job failed."
	m.refuses(d.application("shop", "one"), "", "a memcached may hold its address")
	if slices.ContainsFunc(m.calls, func(call string) bool { return strings.HasPrefix(call, "systemctl enable") }) {
		t.Errorf("the calls are %q", m.calls)
	}

	clear(m.fails)
	writeText(m.path("proxy.ini"), "listen = 127.0.0.1:11212\n")
	m.install(d.application("shop", "one"), "", "shop is served at 127.0.0.1:11212\n")
}

func TestCommandsOnAControllersMachineStayWithTheController(t *testing.T) {
	d := newCluster(t, "10.0.0.1")
	inputs := []string{d.tar("10.0.0.1"), d.application("shop", "one")}
	for range 2 {
		m := newMock(t, "10.0.0.1")
		for _, input := range inputs {
			m.install(input, "")
		}
		if config := textOf(m.path(configFile)); config != textOf(d.path(configFile)) {
			t.Errorf("config.ini is\n%s", config)
		}
		slices.Reverse(inputs)
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add([]byte(newCluster(f, "10.0.0.1").tar("10.0.0.1")))
	f.Fuzz(func(t *testing.T, packed []byte) {
		b, err := unpack(packed)
		if err != nil {
			return
		}
		for name := range b.files {
			if !filepath.IsLocal(name) || strings.Count(name, "/") > 1 {
				t.Errorf("the path %q is accepted", name)
			}
		}
	})
}
