package lint

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// link is a target in Markdown, or a URL of a file in this repository.
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)|https://github\.com/attunekv/attune/blob/HEAD/([^\s"')]+)`)
	code    = regexp.MustCompile("(?ms)^```.*?^```$|`[^`\n]*`")
	heading = regexp.MustCompile(`(?m)^#+ +(.*)$|id="([^"]+)"`)
	dropped = regexp.MustCompile(`[^\pL\pN _-]`)
)

// TestLinks checks every link to a file of this repository, and to a heading in it, from all
// pages and from deployed files.
func TestLinks(t *testing.T) {
	t.Chdir(root)
	anchors := make(map[string]map[string]bool) // by page
	found := 0
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err != nil || (d.IsDir() && strings.HasPrefix(d.Name(), ".") && file != ".") || d.Name() == "testdata" {
			if err == nil {
				err = fs.SkipDir
			}
			return err
		}
		if ext := path.Ext(file); d.IsDir() || (ext != ".md" && !strings.HasPrefix(filepath.ToSlash(file), "deploy/")) {
			return nil
		}
		raw, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(string(raw), ""), -1) {
			target, base := m[1], path.Dir(filepath.ToSlash(file))
			if m[2] != "" {
				target, base = m[2], "."
			}
			if strings.Contains(target, "://") {
				continue
			}
			found++
			name, anchor, _ := strings.Cut(target, "#")
			if name == "" {
				name = filepath.ToSlash(file)
			} else {
				name = path.Join(base, name)
			}
			there, ok := anchors[name]
			if !ok {
				there = anchorsOf(name)
				anchors[name] = there
			}
			if there == nil || (anchor != "" && !there[anchor]) {
				t.Errorf("%s links to %s, which is not there", file, target)
			}
		}
		return nil
	})
	if err != nil || found < 100 {
		t.Errorf("followed %d links: %v", found, err)
	}
}

// TestCitedPages checks the pages that messages, help texts, comments and scripts name.
func TestCitedPages(t *testing.T) {
	t.Chdir(root)
	cited := regexp.MustCompile(`docs/[a-z/-]+\.md(#[a-z0-9-]+)?`)
	source := regexp.MustCompile(`^Makefile$|\.(go|sh|py|ini|ya?ml|service)$`)
	found := 0
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if (file == ".git" || file == "bin") && d.IsDir() {
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || !source.MatchString(file) {
			return err
		}
		raw, err := os.ReadFile(file)
		for _, target := range cited.FindAllString(string(raw), -1) {
			found++
			if !exists(strings.TrimSuffix(target, "#alert-")) { // code appends the name of an alert
				t.Errorf("%s names %s, which is not there", file, target)
			}
		}
		return err
	})
	if err != nil || found < 50 {
		t.Errorf("found %d names of pages: %v", found, err)
	}
}

// exists reports whether the repository has the page of target, and its anchor if it names one.
func exists(target string) bool {
	name, anchor, _ := strings.Cut(target, "#")
	there := anchorsOf(name)
	return there != nil && (anchor == "" || there[anchor])
}

// anchorsOf returns the anchors that GitHub generates for the headings of a page; nil if the
// file does not exist.
func anchorsOf(name string) map[string]bool {
	raw, err := os.ReadFile(name)
	if info, e := os.Stat(name); e == nil && info.IsDir() {
		return map[string]bool{}
	}
	if err != nil {
		return nil
	}
	there := make(map[string]bool)
	for _, m := range heading.FindAllStringSubmatch(string(raw), -1) {
		slug := dropped.ReplaceAllString(strings.ToLower(strings.TrimSpace(m[1])), "")
		there[strings.ReplaceAll(slug, " ", "-")] = true
		there[m[2]] = true
	}
	return there
}

// TestFormatVersions compares the versions in docs/reference/formats.md, which matter for upgrades, with
// the code.
func TestFormatVersions(t *testing.T) {
	t.Chdir(root)
	page, err := os.ReadFile("docs/reference/formats.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ format, file, version string }{
		{"peer protocol", "cluster/wire.go", `protoVersion = (\d+)`},
		{"data directory, linearizable and sequential", "consistency/disk/identity.go", `Raft +Format = (\d+)`},
		{"data directory, causal and eventual", "consistency/disk/identity.go", `Journal +Format = 0x8(\d)`},
		{"files of `pebble://`", "kvadapter/internal/pebble/pebble.go", `pebbleFiles = pebble\.Format(\w+)`},
		{"snapshot", "internal/files/snapshot/snapshot.go", `firstLine = magic \+ "(\d+)`},
	} {
		raw, err := os.ReadFile(c.file)
		if err != nil {
			t.Fatal(err)
		}
		version := regexp.MustCompile(c.version).FindSubmatch(raw)
		if version == nil {
			t.Errorf("%s has no %s", c.file, c.version)
		} else if row := "\n| " + c.format + " | " + string(version[1]) + " | "; !strings.Contains(string(page), row) {
			t.Errorf("docs/reference/formats.md has no row %q", row)
		}
	}
}
