package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"debug/elf"
	"debug/macho"
	"debug/pe"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// TestArchives checks the folder that ATTUNE_TEST_DIST names, such as dist after make release.
// TestRelease does the same with the files for this platform alone, as others take minutes.
func TestArchives(t *testing.T) {
	dist := os.Getenv("ATTUNE_TEST_DIST")
	if dist == "" {
		t.Skip("ATTUNE_TEST_DIST names no folder")
	}
	if n := len(checkArchives(t, dist)); n != len(strings.Split(targets, ",")) {
		t.Errorf("%d archives", n)
	}
}

// checkArchives checks the archives of a release, and that the Homebrew formula refers to them.
// It returns the files of each, by its platform.
func checkArchives(t *testing.T, dist string) map[string]map[string][]byte {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(dist, "attune.rb"))
	if err != nil {
		t.Fatal(err)
	}
	formula := string(raw)
	if _, err := exec.LookPath("ruby"); err == nil {
		attunetest.Output(t, exec.Command("ruby", "-c", filepath.Join(dist, "attune.rb")))
	}
	all := make(map[string]map[string][]byte)
	list, err := os.ReadDir(dist)
	if err != nil {
		t.Fatal(err)
	}
	brewed := 0
	for _, f := range list {
		m := regexp.MustCompile(`^(attune_.*_((linux|darwin|windows)_(amd64|arm64)))\.(tar\.gz|zip)$`).FindStringSubmatch(f.Name())
		if m == nil {
			continue
		}
		raw, err := os.ReadFile(filepath.Join(dist, f.Name()))
		if err != nil {
			t.Fatal(err)
		}
		files, err := unpack(raw, m[1]+"/")
		if err != nil {
			t.Fatalf("%s: %v", f.Name(), err)
		}
		all[m[2]] = files
		want := []string{"COPYRIGHT", "config.ini"}
		program := "attune.exe"
		if m[3] != "windows" {
			program = "attune"
			want = append(want, "completions/attune.bash", "completions/_attune", "completions/attune.fish", "man/attune.1", "man/attune-serve.1")
			brewed++
			if entry := fmt.Sprintf("/%s\"\n      sha256 \"%x\"\n", f.Name(), sha256.Sum256(raw)); !strings.Contains(formula, entry) {
				t.Errorf("the formula has no %s", entry)
			}
		}
		for _, name := range want {
			if len(files[name]) == 0 {
				t.Errorf("%s has no %s", f.Name(), name)
			}
		}
		if kind, err := platform(files[program]); kind != m[2] {
			t.Errorf("the program of %s is for %s, %v", f.Name(), kind, err)
		}
	}
	if n := strings.Count(formula, "sha256"); n != brewed || n == 0 {
		t.Errorf("the formula has %d archives, and there are %d", n, brewed)
	}
	return all
}

// unpack returns the files of an archive, all of which must be in one folder.
func unpack(raw []byte, folder string) (map[string][]byte, error) {
	files := make(map[string][]byte)
	keep := func(name string, r io.Reader) error {
		short, ok := strings.CutPrefix(name, folder)
		if !ok {
			return fmt.Errorf("%s is not in %s", name, folder)
		}
		b, err := io.ReadAll(r)
		files[short] = b
		return err
	}
	if z, err := zip.NewReader(bytes.NewReader(raw), int64(len(raw))); err == nil {
		for _, f := range z.File {
			r, err := f.Open()
			if err == nil {
				err = keep(f.Name, r)
			}
			if err != nil {
				return nil, err
			}
		}
		return files, nil
	}
	gz, err := gzip.NewReader(bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}
	for r := tar.NewReader(gz); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err == nil && h.Typeflag == tar.TypeReg {
			err = keep(h.Name, r)
		}
		if err != nil {
			return nil, err
		}
	}
}

// platform returns for which system and processor a program is.
func platform(program []byte) (string, error) {
	r := bytes.NewReader(program)
	e, err := elf.NewFile(r)
	if err == nil {
		return "linux_" + map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64"}[e.Machine], nil
	}
	if m, err := macho.NewFile(r); err == nil {
		return "darwin_" + map[macho.Cpu]string{macho.CpuAmd64: "amd64", macho.CpuArm64: "arm64"}[m.Cpu], nil
	}
	if p, err := pe.NewFile(r); err == nil {
		return "windows_" + map[uint16]string{pe.IMAGE_FILE_MACHINE_AMD64: "amd64", pe.IMAGE_FILE_MACHINE_ARM64: "arm64"}[p.Machine], nil
	}
	return "", err
}
