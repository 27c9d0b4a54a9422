package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

const root = "../.."

// released makes the files of a release for this machine, without the operator, which takes minutes.
func released(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "dist")
	cmd := exec.Command("make", "-s", "release", "VERSION=v1.2.3", "RELEASE=-operator=false -targets linux/"+runtime.GOARCH+" -out "+dir)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("make release: %v\n%s", err, out)
	}
	return dir
}

func needs(t *testing.T, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skip("needs " + p)
		}
	}
}

// TestRelease makes a release twice: the files are equal, and checkers for packages and units
// find no error in them. Then it installs the package in a container made of programs of this
// machine that runs systemd, starts a cluster as in the README, upgrades, removes and purges. The
// package for Red Hat is installed below a folder.
func TestRelease(t *testing.T) {
	needs(t, "make", "git", "dpkg-deb")
	if _, err := os.Stat("/etc/ssl/certs/ca-certificates.crt"); err != nil {
		t.Skip("needs ca-certificates: ", err)
	}
	dist := released(t)
	equalFolders(t, dist, released(t))
	deb, _ := filepath.Glob(filepath.Join(dist, "attune_1.2.3_*.deb"))
	if len(deb) != 1 {
		t.Fatalf("packages %q", deb)
	}
	files := t.TempDir()
	attunetest.Output(t, exec.Command("dpkg-deb", "-R", deb[0], files))

	t.Run("checked", func(t *testing.T) {
		settings, _ := os.ReadFile(filepath.Join(files, "etc/attune/config.ini"))
		for _, page := range regexp.MustCompile(`docs/[\w/-]+\.md`).FindAllString(string(settings), -1) {
			if _, err := os.Stat(filepath.Join(files, "usr/share/doc/attune", page)); err != nil {
				t.Error("config.ini cites a page that is missing: ", err)
			}
		}
		if _, err := os.Stat(filepath.Join(files, "usr/share/doc/attune/docs/design/admission.md")); err != nil {
			t.Error("the manual links to a page that is missing: ", err)
		}
		if _, err := exec.LookPath("lintian"); err == nil {
			if out, err := exec.Command("lintian", "--allow-root", "--fail-on", "error,warning", deb[0]).CombinedOutput(); err != nil {
				t.Errorf("lintian: %v\n%s", err, out)
			}
		}
		needs(t, "systemd-analyze")
		for _, name := range []string{"attune.service", "attune@.service", "attune-proxy.service"} {
			raw, err := os.ReadFile(filepath.Join(files, "lib/systemd/system", name))
			if err != nil {
				t.Fatal(err)
			}
			unit := filepath.Join(t.TempDir(), name)
			attunetest.WriteFile(t, unit, bytes.ReplaceAll(raw, []byte("/usr/bin/attune"), []byte(filepath.Join(files, "usr/bin/attune"))))
			if err := os.Chmod(unit, 0o644); err != nil {
				t.Fatal(err)
			}
			if out, err := exec.Command("systemd-analyze", "verify", strings.Replace(unit, "@", "@n1", 1)).CombinedOutput(); err != nil || strings.Contains(string(out), "attune") {
				t.Errorf("systemd-analyze verify %s: %v\n%s", name, err, out)
			}
		}
	})
	t.Run("needrestart", func(t *testing.T) { checkNeedrestart(t, files) })
	t.Run("installed", func(t *testing.T) { install(t, deb[0], files) })
	t.Run("rpm", func(t *testing.T) {
		folder := t.TempDir()
		for name, raw := range checkArchives(t, dist)["linux_"+runtime.GOARCH] {
			attunetest.WriteFile(t, filepath.Join(folder, name), raw)
		}
		installRPM(t, dist, folder)
	})
}

func equalFolders(t *testing.T, a, b string) {
	t.Helper()
	list, err := os.ReadDir(a)
	if err != nil || len(list) < 6 {
		t.Fatalf("%d files, %v", len(list), err)
	}
	for _, f := range list {
		one, err := os.ReadFile(filepath.Join(a, f.Name()))
		if err != nil {
			t.Fatal(err)
		}
		two, err := os.ReadFile(filepath.Join(b, f.Name()))
		if err != nil || !bytes.Equal(one, two) {
			t.Errorf("%s differs between two runs: %v", f.Name(), err)
		}
	}
}

// blockOf returns the first block of code that follows a text in a page.
func blockOf(t *testing.T, page, after string) string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(root, page))
	block := regexp.MustCompile("(?s)" + regexp.QuoteMeta(after) + ".*?```\\w+\n(.*?)```").FindSubmatch(raw)
	if block == nil {
		t.Fatalf("%s has no block after %q: %v", page, after, err)
	}
	return string(block[1])
}

// install tests the life cycle of a package. files is its content.
func install(t *testing.T, deb, files string) {
	attunetest.NeedDocker(t)
	dir := t.TempDir()
	programs := make(map[string]string)
	for _, p := range []string{"dpkg", "dpkg-deb", "dpkg-query", "dpkg-split", "tar", "diff", "rm", "install", "cat", "ls", "stat", "sed", "sleep", "getent", "useradd", "userdel", "ldconfig", "start-stop-daemon", "systemctl", "openssl", "setpriv"} {
		programs["/usr/bin/"+p] = p
	}
	programs["/bin/sh"], programs["/lib/systemd/systemd"] = "sh", "/lib/systemd/systemd"
	image := filepath.Join(dir, "root")
	attunetest.CopyPrograms(t, image, programs)
	targets, _ := filepath.Glob("/lib/systemd/system/*.target")
	for _, target := range targets {
		raw, err := os.ReadFile(target)
		if err != nil {
			t.Fatal(err)
		}
		attunetest.WriteFile(t, filepath.Join(image, target), raw)
	}
	for name, text := range map[string]string{
		"etc/passwd": "root:x:0:0:root:/root:/bin/sh\n", "etc/group": "root:x:0:\n", "etc/shadow": "root:*:1::::::\n", "etc/gshadow": "root:*::\n", "etc/login.defs": "",
		"var/lib/dpkg/status":      "Package: passwd\nStatus: install ok installed\nArchitecture: all\nVersion: 1\nMaintainer: none <none@localhost>\nDescription: programs of this image\n",
		"var/lib/dpkg/info/format": "1\n", "var/lib/dpkg/updates/.keep": "", "var/log/.keep": "", "tmp/.keep": "",
	} {
		attunetest.WriteFile(t, filepath.Join(image, name), []byte(text))
	}
	raw, err := os.ReadFile(deb)
	if err != nil {
		t.Fatal(err)
	}
	attunetest.WriteFile(t, filepath.Join(image, "old.deb"), raw)

	// The next release has another version, and other settings in its file.
	config := filepath.Join(files, "etc/attune/config.ini")
	settings, err := os.ReadFile(config)
	if err != nil {
		t.Fatal(err)
	}
	attunetest.WriteFile(t, config, append(settings, "# of the next release\n"...))
	control := filepath.Join(files, "DEBIAN/control")
	about, err := os.ReadFile(control)
	if err != nil {
		t.Fatal(err)
	}
	attunetest.WriteFile(t, control, bytes.Replace(about, []byte("Version: 1.2.3"), []byte("Version: 1.10.0"), 1))
	attunetest.Output(t, exec.Command("dpkg-deb", "-Znone", "--root-owner-group", "-b", files, filepath.Join(image, "new.deb")))

	attunetest.WriteFile(t, filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\nCOPY root /\nENV PATH=/usr/bin:/bin container=docker\n"))
	tag := fmt.Sprintf("attune-test-package:%d", os.Getpid())
	attunetest.BuildImage(t, tag, dir)
	container := attunetest.Docker(t, "run", "-d", "--network", "none", "--cap-add", "SYS_ADMIN", "--security-opt", "seccomp=unconfined", "--security-opt", "apparmor=unconfined",
		"--cgroupns", "private", "--tmpfs", "/run", "--tmpfs", "/tmp", tag, "/lib/systemd/systemd", "--unit=multi-user.target")
	defer attunetest.Docker(t, "rm", "-f", container)
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		out, err := exec.Command("docker", "exec", container, "systemctl", "is-active", "multi-user.target").CombinedOutput()
		if err == nil {
			break
		}
		if time.Since(start) > time.Minute {
			t.Skipf("systemd does not run in a container here: %v %s", err, out)
		}
	}
	run := func(command string) string {
		t.Helper()
		return attunetest.Docker(t, "exec", container, "sh", "-ec", command)
	}
	want := func(command, out string) {
		t.Helper()
		if have := run(command); have != out {
			t.Errorf("%s\nprints %q, want %q", command, have, out)
		}
	}

	run("dpkg -i /old.deb")
	if version := run("attune --version"); !strings.HasPrefix(version, "attune v1.2.3 ") {
		t.Errorf("the installed program says it is %q", version)
	}
	want("stat -c '%U %a' /var/lib/attune /var/log/attune", "attune 700\nattune 700")

	want(`systemctl start attune; until attune ready 2>/dev/null; do sleep 0.1; done; attune set greeting hello
		systemctl restart attune; until attune ready 2>/dev/null; do sleep 0.1; done; systemctl stop attune; systemctl is-active attune || :`, "ready\nSTORED\nready\ninactive")

	// The file for all machines, of which this is the only one. Root makes the secrets, and the service reads them.
	alone := strings.NewReplacer("10.0.0.1,10.0.0.2,10.0.0.3", "127.0.0.7", "10.0.0.1", "127.0.0.7", "until attune ready;", "until attune ready || [ $((i+=1)) = 120 ];")
	step := func(mark string) string {
		return alone.Replace(blockOf(t, "docs/topics/by-hand.md", "<!-- "+mark+" -->"))
	}
	shared := alone.Replace(blockOf(t, "docs/guide/install.md", "<!-- the file of all machines -->"))
	run("cat /etc/attune/config.ini >/shipped; cat >>/etc/attune/config.ini <<END\n" + shared + "expect = 1\nEND")
	if shown := run(step("the secrets") + step("on each machine")); !strings.Contains(shown, "tls:127.0.0.7:8000") {
		t.Errorf("attune show prints\n%s", shown)
	}
	want("systemctl reload attune; attune ready", "ready") // the image has no procps
	run("echo s3cret | {\n" + blockOf(t, "docs/topics/security.md", "adds a user") + "}")
	want(`echo s3cret >/shop.password
		until attune set shop:k v --user shop --password-file /shop.password 2>/dev/null || [ $((i+=1)) = 60 ]; do sleep 1; done`, "STORED")
	checkApplicationProxy(run, want)
	checkProxyAtThePort(t, run, want)
	run("attune certs n1\n" + blockOf(t, "docs/topics/security.md", "here on n1:") + blockOf(t, "docs/topics/security.md", "Tokens control access:"))
	run("setpriv --reuid attune --regid attune --clear-groups attune serve --check --tls-dir /etc/attune/certs --admin-token-file /etc/attune/certs/token")
	run("systemctl disable --now attune; cat /shipped >/etc/attune/config.ini; rm -r /etc/attune/certs /var/lib/attune/*")

	// The same by the commands of the guide.
	run("attune init 127.0.0.7 --memory-limit 256MiB; attune install <cluster/127.0.0.7.tar; until attune ready || [ $((i+=1)) = 120 ]; do sleep 1; done")
	want("stat -c '%U %G %a' /etc/attune/certs/users; attune set greeting hello", "root attune 640\nSTORED")
	run("systemctl disable --now attune; cat /shipped >/etc/attune/config.ini; rm -r /etc/attune/certs /var/lib/attune/*")

	// The cluster on one machine.
	_, block, _ := strings.Cut(blockOf(t, "docs/topics/other-installs.md", "<!-- three controllers by package -->"), "\n") // the package is installed
	run(block)
	want("attune set greeting hello", "STORED")
	run("systemctl restart attune@n2; until attune ready --admin 127.0.0.1:9092; do sleep 0.1; done")
	want("attune get greeting -s 127.0.0.1:8002", "hello")

	// A reload reports its outcome, and a client that connects while no proxy runs is served.
	run("echo controllers = 127.0.0.1:8000 >>/etc/attune/proxy.ini; systemctl enable --now attune-proxy.socket attune-proxy")
	want("attune get greeting -s 127.0.0.1:11211; systemctl reload attune-proxy", "hello")
	want("echo max-conns = many >>/etc/attune/proxy.ini; systemctl reload attune-proxy 2>/dev/null || echo failed; sed -i '$d' /etc/attune/proxy.ini", "failed")
	want("systemctl kill -s KILL attune-proxy; attune get greeting -s 127.0.0.1:11211", "hello")
	want("systemctl stop attune-proxy 2>/dev/null; attune get greeting -s 127.0.0.1:11211", "hello")
	want("cd /var/lib/attune-proxy; ls lock shop/lock", "lock\nshop/lock")

	// A mistake makes systemd give up the proxy, and its socket with it. Both return. A busy machine would never reach the unit's own limit.
	const overrides = "/run/systemd/system/attune-proxy.service.d"
	run("install -d " + overrides + `; printf '[Unit]\nStartLimitIntervalSec=1h\nStartLimitBurst=10\n' >` + overrides + "/limit.conf; systemctl daemon-reload")
	run("echo max-conns = many >>/etc/attune/proxy.ini; systemctl restart attune-proxy || :")
	run("until systemctl -q is-failed attune-proxy.socket || [ $((i+=1)) = 60 ]; do attune get greeting -s 127.0.0.1:11211 2>/dev/null || sleep 1; done")
	want("systemctl is-failed attune-proxy.socket", "failed")
	run("rm -r " + overrides + "; systemctl daemon-reload")
	run("sed -i '$d' /etc/attune/proxy.ini; systemctl reset-failed attune-proxy; systemctl restart attune-proxy")
	want("systemctl is-active attune-proxy.socket; attune get greeting -s 127.0.0.1:11211", "active\nhello")

	// The manual's upgrade keeps changed settings, asks no question, and does not stop the controller.
	manual, err := os.ReadFile(filepath.Join(root, "docs/guide/upgrade.md"))
	upgrade := regexp.MustCompile("`(dpkg [^`]*)FILE`").FindSubmatch(manual)
	if upgrade == nil {
		t.Fatal("docs/guide/upgrade.md has no command for dpkg: ", err)
	}
	run("sed -i 's/^#max-conns = .*/max-conns = 77/' /etc/attune/config.ini; " + string(upgrade[1]) + "/new.deb </dev/null")
	want("sed -n '/^max-conns = /p' /etc/attune/config.ini", "max-conns = 77")
	want("sed -n '$p' /etc/attune/config.ini.dpkg-dist", "# of the next release")
	want("attune get greeting", "hello")

	run("dpkg -r attune")
	want("ls /usr/bin/attune /etc/attune/config.ini /var/lib/attune 2>/dev/null || :", "/etc/attune/config.ini\n\n/var/lib/attune:\nn0\nn1\nn2")
	want("systemctl list-units --all --no-legend 'attune*'", "")
	run("dpkg -P attune")
	want("ls /etc/attune /var/lib/attune /var/log/attune 2>/dev/null || :; getent passwd attune || :", "/etc/attune:\nn0.ini\nn1.ini\nn2.ini\nproxy-shop.ini")
}

// checkApplicationProxy follows docs/topics/add-application.md for a new application with a group.
func checkApplicationProxy(run func(command string) string, want func(command, out string)) {
	run("useradd --user-group shop; useradd --user-group wiki; attune app add shop | attune install --group shop")
	run("attune set greeting hello -s unix:/run/attune-proxy-shop.sock")

	const get = " attune get greeting -s unix:/run/attune-proxy-shop.sock"
	as := func(user string) string { return "setpriv --reuid " + user + " --regid " + user + " --init-groups" }
	want(as("shop")+get+"; attune get shop:greeting", "hello\nhello")
	want(as("wiki")+get+" 2>&1 | sed -n 's/.*\\(permission denied\\).*/\\1/p'", "permission denied")
	want(as("shop")+" cat /etc/attune/certs/password /etc/attune/proxy-shop.ini 2>/dev/null || :", "")
	want("systemctl reload 'attune-proxy@*.service'; "+as("shop")+get, "hello")
	want("systemctl kill -s KILL attune-proxy@shop; "+as("shop")+get, "hello")
}

// checkProxyAtThePort installs a proxy at port 11211, at first while another server holds it, and then closes that port again.
func checkProxyAtThePort(t *testing.T, run func(command string) string, want func(command, out string)) {
	const units = " attune-proxy.socket attune-proxy"
	const files = "stat -c '%U %G %a %s' /etc/attune/proxy.ini"
	before := run("cat /etc/attune/proxy.ini >/shipped-proxy; " + files)
	run(`printf 'listen = 127.0.0.1:11211\nadmin = 127.0.0.1:9099\n' >/etc/attune/other.ini; systemctl start attune@other
		until attune ready --config /etc/attune/other.ini || [ $((i+=1)) = 120 ]; do sleep 1; done`)
	want("attune app add shop 2>/dev/null | attune install 2>&1 | sed -n 's/.*\\(may hold its address\\).*/\\1/p'", "may hold its address")
	want("systemctl is-enabled"+units+" || :; systemctl is-active"+units+" || :", "disabled\ndisabled\ninactive\ninactive")
	want(files, before)
	run("systemctl stop attune@other; rm -r /etc/attune/other.ini /var/lib/attune/other")

	want("attune app add shop 2>/dev/null | attune install 2>/dev/null", "shop is served at 127.0.0.1:11211")
	want("systemctl is-enabled"+units, "enabled\nenabled")
	run(blockOf(t, "docs/topics/namespaces.md", "<!-- closing the port -->"))
	want("attune get greeting -s 127.0.0.1:11211 2>&1 | sed -n 's/.*\\(connection refused\\).*/\\1/p'", "connection refused")
	run("install -m 644 /shipped-proxy /etc/attune/proxy.ini")
}

// TestVersions checks that package versions sort in the order of the commits.
func TestVersions(t *testing.T) {
	made := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	ordered := []string{"v0.4.0", "131d015", "v1.2.3-rc.1", "v1.2.3-rc.1-4-g0123abc", "v1.2.3", "v1.2.3-5-g0123abc", "v1.2.3-12-g0123abc-dirty", "v1.2.4", "v1.10.0"}
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("needs dpkg")
	}
	for i := 1; i < len(ordered); i++ {
		a, b := packageVersion(ordered[i-1], made), packageVersion(ordered[i], made)
		if out, err := exec.Command("dpkg", "--compare-versions", a, "lt", b).CombinedOutput(); err != nil {
			t.Errorf("%s (%s) is not before %s (%s): %v %s", a, ordered[i-1], b, ordered[i], err, out)
		}
	}
}
