package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// libraries are the modules in the binaries, by path, and the files with their licenses.
type libraries struct {
	versions map[string]string
	terms    map[string]map[string]string // by module and name of the file
}

// terms matches the names of files with a license, or with notices that it requires. Some
// folders of a module have their own.
var terms = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|copyright|patents)([.-].*)?$`)

// librariesOf lists the modules of a program of the module in dir, on all platforms.
func librariesOf(dir, program string, targets []string) (*libraries, error) {
	goRoot, err := output(nil, "go", "env", "GOROOT", "GOVERSION")
	if err != nil {
		return nil, err
	}
	std := strings.Fields(goRoot)
	l := &libraries{versions: map[string]string{"std": std[1]}, terms: make(map[string]map[string]string)}
	if err := l.read("std", std[0], std[0]); err != nil {
		return nil, err
	}
	for _, target := range targets {
		system, arch, _ := strings.Cut(target, "/")
		out, err := output([]string{"GOOS=" + system, "GOARCH=" + arch, "CGO_ENABLED=0"}, "go", "-C", dir, "list", "-deps", "-json=Dir,Module", program)
		if err != nil {
			return nil, err
		}
		for in := json.NewDecoder(strings.NewReader(out)); ; {
			var p struct {
				Dir    string
				Module *struct {
					Path, Version, Dir string
					Main               bool
					Replace            *struct{ Version string }
				}
			}
			if err := in.Decode(&p); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return nil, err
			}
			if p.Module == nil || p.Module.Main {
				continue
			}
			if p.Module.Replace != nil {
				p.Module.Version = p.Module.Replace.Version
			}
			l.versions[p.Module.Path] = p.Module.Version
			if err := l.read(p.Module.Path, p.Module.Dir, p.Dir); err != nil {
				return nil, err
			}
		}
	}
	for module := range l.versions {
		if len(l.terms[module]) == 0 {
			return nil, fmt.Errorf("%s has no file with its licence", module)
		}
	}
	return l, nil
}

// read adds the license files in dir and in the folders above it, up to root.
func (l *libraries) read(module, root, dir string) error {
	for {
		list, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, f := range list {
			if !f.Type().IsRegular() || !terms.MatchString(f.Name()) || strings.HasSuffix(f.Name(), ".go") {
				continue
			}
			path := filepath.Join(dir, f.Name())
			raw, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			if l.terms[module] == nil {
				l.terms[module] = make(map[string]string)
			}
			name, _ := filepath.Rel(root, path) // dir is root or below it
			l.terms[module][filepath.ToSlash(name)] = string(raw)
		}
		if dir == root {
			return nil
		}
		dir = filepath.Dir(dir)
	}
}

// notices returns the licenses of all libraries, in full.
func (l *libraries) notices() ([]byte, error) {
	var b strings.Builder
	for _, module := range slices.Sorted(maps.Keys(l.terms)) {
		for _, name := range slices.Sorted(maps.Keys(l.terms[module])) {
			title := module + " " + l.versions[module] + ", " + name
			fmt.Fprintf(&b, "\n%s\n%s\n\n%s\n", title, strings.Repeat("-", len(title)), strings.TrimSpace(strings.ReplaceAll(l.terms[module][name], "\r", "")))
		}
	}
	return []byte(b.String()), nil
}

// bom returns the list of libraries in the format CycloneDX.
func (l *libraries) bom(r *release) ([]byte, error) {
	type component struct {
		Type    string `json:"type"`
		Name    string `json:"name"`
		Version string `json:"version"`
		PURL    string `json:"purl"`
	}
	of := func(kind, module, version string) component {
		return component{kind, module, version, "pkg:golang/" + module + "@" + version}
	}
	var all []component
	for _, module := range slices.Sorted(maps.Keys(l.versions)) {
		all = append(all, of("library", module, l.versions[module]))
	}
	out, err := json.MarshalIndent(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
		"metadata":   map[string]any{"timestamp": r.made.Format(time.RFC3339), "component": of("application", "github.com/attunekv/attune", r.tag)},
		"components": all,
	}, "", "  ")
	return append(out, '\n'), err
}
