package attunetest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/lab/testbed"
)

// NeedDocker skips the test if no Docker Engine is accessible.
func NeedDocker(t testing.TB) {
	t.Helper()
	if err := exec.Command("docker", "info").Run(); err != nil {
		t.Skip("requires access to Docker: ", err)
	}
}

// Docker runs a docker command, even at the end of a test, and returns its output. If it fails,
// so does the test.
func Docker(t testing.TB, args ...string) string {
	t.Helper()
	return Output(t, exec.Command("docker", args...))
}

// Compose returns the command docker-compose, or the plugin that replaced it. The test is
// skipped if neither exists.
func Compose(t testing.TB) []string {
	t.Helper()
	if _, err := exec.LookPath("docker-compose"); err == nil {
		return []string{"docker-compose"}
	}
	if err := exec.Command("docker", "compose", "version").Run(); err != nil {
		t.Skip("needs docker-compose: ", err)
	}
	return []string{"docker", "compose"}
}

// Output runs a command and returns its output. If it fails, so does the test.
func Output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("%q: %v\n%s", cmd.Args, err, &errs)
	}
	return strings.TrimSpace(string(out))
}

// BuildImage builds an image from a directory with a Dockerfile. It is removed at the end of
// the test.
func BuildImage(t testing.TB, tag, dir string) {
	t.Helper()
	Docker(t, "build", "-q", "-t", tag, dir)
	t.Cleanup(func() { Docker(t, "rmi", "-f", tag) })
}

// ImageFiles returns a directory with the last stage of this repository's Dockerfile, which
// needs no registry, and the files that it copies, with binary as attune.
func ImageFiles(t testing.TB, binary string) string {
	t.Helper()
	tree, err := root()
	if err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(filepath.Join(tree, "Dockerfile"))
	if err != nil {
		t.Fatal(err)
	}
	_, stage, ok := strings.Cut(string(raw), "FROM scratch\n")
	if !ok {
		t.Fatal("the Dockerfile has no last stage FROM scratch")
	}
	stage = strings.ReplaceAll(strings.ReplaceAll(stage, "--from=build ", ""), "/src/", "")
	program, err := os.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	WriteFile(t, filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\n"+stage))
	WriteFile(t, filepath.Join(dir, "bin", "attune"), program)
	WriteFile(t, filepath.Join(dir, "etc/ssl/certs/ca-certificates.crt"), []byte("# those of the build stage\n"))
	if err := os.Mkdir(filepath.Join(dir, "data"), 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// library matches a file in the output of ldd.
var library = regexp.MustCompile(`/\S+`)

// CopyPrograms copies programs of this machine, and the libraries they need, into a directory
// for an image. programs has their names on this machine, by path in the image. It skips the
// test if one is missing.
func CopyPrograms(t testing.TB, dir string, programs map[string]string) {
	t.Helper()
	files := make(map[string]string)
	for to, program := range programs {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Skip("needs " + program)
		}
		files[to] = path
		libraries, err := exec.Command("ldd", path).Output()
		if err != nil {
			t.Skipf("requires the libraries of %s: ldd: %v", path, err)
		}
		for _, l := range library.FindAllString(string(libraries), -1) {
			files[l] = l
		}
	}
	for to, path := range files {
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		WriteFile(t, filepath.Join(dir, to), raw)
	}
}

// MemcachedImage builds an image, without a registry, of this machine's memcached and the
// programs of its health check in docker-compose.yml. It skips the test if one of them is
// missing.
func MemcachedImage(t testing.TB) (tag string) {
	t.Helper()
	memcached, err := testbed.FindMemcached()
	if err != nil {
		t.Skip("needs memcached: ", err)
	}
	dir := t.TempDir()
	CopyPrograms(t, filepath.Join(dir, "root"), map[string]string{"/bin/memcached": memcached, "/bin/bash": "bash", "/bin/sh": "bash", "/bin/grep": "grep"})
	WriteFile(t, filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\nCOPY root /\nUSER 65532\nENV PATH=/bin\n"))
	tag = fmt.Sprintf("attune-test-memcached:%d", os.Getpid())
	BuildImage(t, tag, dir)
	return tag
}

// ValkeyImage is MemcachedImage of this machine's Valkey or Redis. Arguments are its options, as
// with the official images.
func ValkeyImage(t testing.TB) (tag string) {
	t.Helper()
	valkey, err := testbed.FindValkey()
	if err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	CopyPrograms(t, filepath.Join(dir, "root"), map[string]string{"/bin/valkey-server": valkey})
	WriteFile(t, filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\nCOPY root /\nUSER 65532\nENTRYPOINT [\"/bin/valkey-server\"]\n"))
	tag = fmt.Sprintf("attune-test-valkey:%d", os.Getpid())
	BuildImage(t, tag, dir)
	return tag
}

// WriteFile writes an executable file, and creates the folders above it.
func WriteFile(t testing.TB, path string, data []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	// A child that is forked meanwhile would keep the file open for writing, and so from being executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, data, 0o755); err != nil {
		t.Fatal(err)
	}
}
