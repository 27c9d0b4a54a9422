package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// installRPM tests the life cycle of the package for Red Hat in a folder that is the root of its
// scripts. folder is the unpacked archive of the same release, from which the next one is made.
func installRPM(t *testing.T, dist, folder string) {
	needs(t, "rpm")
	if os.Getuid() != 0 {
		t.Skip("needs root, for chroot")
	}
	old, _ := filepath.Glob(filepath.Join(dist, "attune-1.2.3-1.*.rpm"))
	if len(old) != 1 {
		t.Fatalf("packages %q", old)
	}

	// The next release has another version, and other settings in its file.
	shared := t.TempDir()
	if err := os.CopyFS(shared, os.DirFS(folder)); err != nil {
		t.Fatal(err)
	}
	settings, err := os.ReadFile(filepath.Join(shared, "config.ini"))
	if err != nil {
		t.Fatal(err)
	}
	attunetest.WriteFile(t, filepath.Join(shared, "config.ini"), append(settings, "# of the next release\n"...))
	attunetest.WriteFile(t, filepath.Join(shared, "package/man/attune.1.gz"), compress(nil))
	nfpm := exec.Command("make", "-s", "--eval", "next: ; $(NFPM) package --config deploy/package/nfpm.yaml --packager rpm --target "+shared, "next")
	nfpm.Dir = root
	nfpm.Env = append(os.Environ(), "SHARED="+shared, "PROGRAM="+filepath.Join(folder, "attune"), "VERSION=1.10.0", "MAINTAINER="+maintainer,
		"ARCH="+map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[strings.Split(filepath.Base(old[0]), ".")[3]])
	attunetest.Output(t, nfpm)
	next, _ := filepath.Glob(filepath.Join(shared, "attune-1.10.0-1.*.rpm"))
	if len(next) != 1 {
		t.Fatalf("packages of the next release %q", next)
	}

	system := t.TempDir()
	programs := make(map[string]string)
	for _, p := range []string{"sh", "rm", "install", "getent", "useradd", "userdel"} {
		programs["/usr/bin/"+p] = p
	}
	programs["/bin/sh"] = "sh"
	attunetest.CopyPrograms(t, system, programs)
	for name, text := range map[string]string{
		"etc/passwd": "root:x:0:0:root:/root:/bin/sh\n", "etc/group": "root:x:0:\n", "etc/shadow": "root:*:1::::::\n", "etc/gshadow": "root:*::\n",
		"etc/login.defs": "", "etc/nsswitch.conf": "passwd: files\ngroup: files\n", "var/log/.keep": "", "tmp/.keep": "", "dev/null": "",
	} {
		attunetest.WriteFile(t, filepath.Join(system, name), []byte(text))
	}
	rpm := func(args ...string) string {
		t.Helper()
		return attunetest.Output(t, exec.Command("rpm", append([]string{"--root", system}, args...)...))
	}
	read := func(name string) string {
		raw, _ := os.ReadFile(filepath.Join(system, name)) // empty if it is not there
		return string(raw)
	}

	rpm("--initdb")
	rpm("-i", "--nodeps", old[0])
	if out, err := exec.Command(filepath.Join(system, "usr/bin/attune"), "--version").Output(); !strings.HasPrefix(string(out), "attune v1.2.3 ") {
		t.Errorf("the installed program says it is %q, %v", out, err)
	}
	for _, name := range []string{"usr/lib/systemd/system/attune@.service", "usr/share/man/man1/attune.1.gz", "usr/share/bash-completion/completions/attune"} {
		if read(name) == "" {
			t.Errorf("no %s is installed", name)
		}
	}
	if !strings.Contains(read("etc/passwd"), "\nattune:") {
		t.Error("there is no user attune")
	}
	for _, name := range []string{"var/lib/attune", "var/log/attune"} {
		if info, err := os.Stat(filepath.Join(system, name)); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}

	const config = "etc/attune/config.ini"
	changed := read(config) + "max-conns = 77\n"
	attunetest.WriteFile(t, filepath.Join(system, config), []byte(changed))
	attunetest.WriteFile(t, filepath.Join(system, "var/lib/attune/data"), []byte("data"))
	rpm("-U", "--nodeps", next[0])
	if read(config) != changed || !strings.HasSuffix(read(config+".rpmnew"), "# of the next release\n") {
		t.Error("an upgrade does not keep changed settings, with those of the release beside them")
	}
	if version := rpm("-q", "--queryformat", "%{VERSION}", "attune"); version != "1.10.0" || read("usr/bin/attune") == "" {
		t.Errorf("after the upgrade, version %s is installed", version)
	}
	rpm("-e", "attune")
	if read("usr/bin/attune") != "" || read(config+".rpmsave") != changed || read("var/lib/attune/data") != "data" {
		t.Error("removal keeps the program, or loses settings or data")
	}
}
