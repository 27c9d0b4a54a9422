package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestModule installs the program from a git URL, and builds a program of another module with
// the package client, as users do. Git maps that URL to the newest commit of this tree, without
// network access; the required modules come from the local cache.
func TestModule(t *testing.T) {
	needs(t, "git")
	tree, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	command := func(dir string, environ []string, args ...string) string {
		t.Helper()
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), environ...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	commit := command(tree, nil, "git", "rev-parse", "HEAD")
	modules := command(tree, nil, "go", "env", "GOMODCACHE")
	dir := t.TempDir()
	const module = "github.com/attunekv/attune"
	environ := []string{
		"GIT_CONFIG_COUNT=2", "GIT_CONFIG_KEY_0=url.file://" + tree + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + module,
		"GIT_CONFIG_KEY_1=safe.directory", "GIT_CONFIG_VALUE_1=*", "GIT_ALLOW_PROTOCOL=file",
		"GOPROXY=file://" + filepath.ToSlash(modules) + "/cache/download", "GONOPROXY=" + module, "GOSUMDB=off",
		"GOMODCACHE=" + filepath.Join(dir, "modules"), "GOBIN=" + dir, "GOFLAGS=-modcacherw " + os.Getenv("GOFLAGS"), "GOWORK=off", "CGO_ENABLED=0",
	}
	// The flags of libraries are those of the Makefile, so that they are in the cache. Each commit compiles this module again,
	// which is faster without optimization.
	const libraries, own = "-gcflags=all=-dwarf=false", "-gcflags=" + module + "/...=-dwarf=false -N -l"
	command(dir, environ, "go", "install", "-trimpath", libraries, own, module+"/cmd/attune@"+commit)
	if says := command(dir, nil, filepath.Join(dir, "attune"), "--version"); !strings.Contains(says, commit[:12]) || strings.Contains(says, "v0.0.0") {
		t.Errorf("the installed program says it is %q, want a number and commit %.12s", says, commit)
	}

	program := "package main\n\nimport \"" + module + "/client\"\n\nfunc main() { _ = client.New(\"127.0.0.1:8000\") }\n"
	for name, text := range map[string]string{"go.mod": "module example.com/other\n\ngo 1.27.0\n", "main.go": program} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	command(dir, environ, "go", "get", module+"/client@"+commit)
	command(dir, environ, "go", "build", "-trimpath", libraries, own, "-o", "other", ".")
}
