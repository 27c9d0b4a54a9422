package lint

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/attunekv/attune"

// central is the package at the top of the module, which has the types that all layers share.
const central = "."

// layers gives, for each folder, the other folders that its packages may import. The deepest folder that contains a
// package applies. Any package may import those of its own folder, the central package and internal.
var layers = map[string][]string{
	"cmd":              {"client", "proxy", "controller", "consistency", "replica", "lab"},
	"proxy":            {"client", "protocol"},
	"controller":       {"consistency", "replica", "kvadapter", "cluster", "protocol"},
	"consistency":      {"replica", "kvadapter", "cluster"},
	"replica":          {"kvadapter"},
	"internal/servers": {"kvadapter"},
	"lab":              {"consistency/disk"}, // it judges a cluster from outside, but damages data directories
	"lab/simulate":     {"consistency/gossip/sim"},
	"test":             {"lab", "replica", "kvadapter"},
	"docs":             {"client"},
}

// apart lists folders whose packages must not depend on another folder, not even through other packages.
var apart = []struct {
	from []string
	to   string
}{
	{[]string{"cluster/members"}, "internal/transport/network"}, // it does no I/O
	{[]string{"consistency/gossip"}, "consistency/ordered"},
	{[]string{"consistency/ordered"}, "consistency/gossip"},
	{[]string{"proxy/debt"}, "proxy/upstream"},
	{[]string{"proxy/upstream"}, "proxy/debt"},
	{[]string{"controller/server", "controller/session"}, "controller/sharding"},
	{[]string{"controller/sharding"}, "controller/server"},
	{[]string{"controller/sharding"}, "controller/session"},
	{[]string{"controller/server", "controller/session", "controller/shard", "controller/route", "controller/sharding", "controller/describe"}, "controller/admin"},
	{[]string{"client", "lab/bench", "lab/history", "lab/testbed", "lab/verify", "proxy", "cluster", "protocol"}, "kvadapter"},
}

// standardOnly are the packages that import only the standard library and packages of this module.
var standardOnly = []string{
	central, "protocol", "consistency/placement", "client/internal/memtest", "lab/testbed", "test/attunetest", "deploy/release",
	"internal/files/snapshot", "internal/report/otlp", "internal/report/trace", "internal/report/failure",
	"internal/report/status", "internal/report/health",
}

// within reports whether pkg is folder, or lies below it.
func within(pkg, folder string) bool { return strings.HasPrefix(pkg+"/", folder+"/") }

// withinAny reports whether pkg is within one of folders.
func withinAny(pkg string, folders ...string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool { return within(pkg, folder) })
}

// inModule returns the folder of an import path, and whether it belongs to this module.
func inModule(name string) (pkg string, ok bool) {
	rest, ok := strings.CutPrefix(name+"/", module+"/")
	return path.Clean(rest), ok
}

// importsByPackage returns the imports of every file that is not a test, for all platforms.
func importsByPackage(t *testing.T) map[string][]string {
	t.Chdir(root)
	imports := make(map[string][]string)
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && file != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata") {
			return filepath.SkipDir
		}
		if filepath.ToSlash(file) == "deploy/kubernetes" { // another module, which does not require this one
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		pkg := path.Dir(filepath.ToSlash(file))
		for _, spec := range f.Imports {
			name, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			if !slices.Contains(imports[pkg], name) {
				imports[pkg] = append(imports[pkg], name)
			}
		}
		return nil
	})
	if err != nil || len(imports) < 100 {
		t.Fatalf("found %d packages: %v", len(imports), err)
	}
	return imports
}

func TestImportsGoDownOnly(t *testing.T) {
	for pkg, names := range importsByPackage(t) {
		for _, name := range names {
			if why := refuse(pkg, name); why != "" {
				t.Errorf("%s imports %s: %s", pkg, name, why)
			}
		}
	}
}

// refuse returns why pkg may not import name, or "".
func refuse(pkg, name string) string {
	host, _, _ := strings.Cut(name, "/")
	switch target, inside := inModule(name); {
	case name == "C":
		return "no package uses cgo"
	case inside && !mayImport(pkg, target):
		return "imports go down the layers only"
	case !inside && strings.Contains(host, ".") && slices.Contains(standardOnly, pkg):
		return "this package has no dependencies"
	}
	return ""
}

// mayImport reports whether the layers let pkg import target, a package of this module.
func mayImport(pkg, target string) bool {
	top, _, _ := strings.Cut(pkg, "/")
	if within(pkg, "docs") && within(target, "internal") { // the examples import only what users' programs can
		return false
	}
	helpsTests := strings.HasSuffix(pkg, "test")
	if helpsTests && withinAny(target, "test", "lab") {
		return true
	}
	folder := pkg
	for layers[folder] == nil && folder != top {
		folder = path.Dir(folder)
	}
	return withinAny(target, top, central, "internal") || withinAny(target, layers[folder]...)
}

func TestRefuse(t *testing.T) {
	for _, c := range []struct {
		pkg, name string
		ok        bool
	}{
		{"controller", module + "/protocol", true},
		{"controller/enginetest", module + "/test/attunetest", true},
		{"internal/servers/oldfleet", module + "/kvadapter", true},
		{"protocol", module, true},
		{"protocol", "bytes", true},
		{"client", "github.com/bradfitz/gomemcache/memcache", true},
		{"protocol", module + "/controller", false},
		{"protocol", module + "/kvadapter", false},
		{"proxy/cache", module + "/consistency", false},
		{"controller", module + "/test/attunetest", false},
		{"internal/report/status", module + "/kvadapter", false},
		{"docs/examples/lock", module + "/internal/report/failure", false},
		{"newcomer", module + "/replica", false},
		{central, module + "/protocol", false},
		{central, "golang.org/x/sys/unix", false},
		{"replica", "C", false},
	} {
		if why := refuse(c.pkg, c.name); (why == "") != c.ok {
			t.Errorf("%q imports %q: refused %q, want allowed %v", c.pkg, c.name, why, c.ok)
		}
	}
}

func TestPartsStayApart(t *testing.T) {
	imports := importsByPackage(t)
	for _, rule := range apart {
		for pkg := range imports {
			if withinAny(pkg, rule.from...) && dependsOn(imports, pkg, rule.to) {
				t.Errorf("%s depends on %s", pkg, rule.to)
			}
		}
	}
	if !dependsOn(imports, "cmd/attune", "kvadapter/internal/pebble") {
		t.Error("an indirect dependency goes unnoticed")
	}
}

// dependsOn reports whether pkg imports a package within folder, directly or through others.
func dependsOn(imports map[string][]string, pkg, folder string) bool {
	reached := []string{pkg}
	for i := 0; i < len(reached); i++ {
		for _, name := range imports[reached[i]] {
			if next, inside := inModule(name); inside && !slices.Contains(reached, next) {
				reached = append(reached, next)
			}
		}
	}
	return slices.ContainsFunc(reached, func(other string) bool { return within(other, folder) })
}
