package lint

import (
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/attunekv/attune"

// allowed is the set of packages of this module that each package may import. It is the tree of
// docs/design.md: imports go down only, and the two engines never import each other. A new line here
// is a design decision.
var allowed = map[string][]string{
	"":                  {"internal/trace"}, // the central types: every package may import them
	"internal/trace":    {},
	"internal/failure":  {},
	"internal/wire":     {},
	"internal/health":   {"internal/status", "internal/userinput"},
	"internal/status":   {},
	"internal/loss":     {},
	"internal/address":  {},
	"internal/lookup":   {"internal/address"},
	"internal/network":  {"internal/lookup"},
	"internal/pauses":   {},
	"internal/mux":      {"internal/rawio", "internal/timeslice"},
	"internal/pressure": {},
	"internal/threads":  {},

	"internal/serveraddr": {"internal/lookup", "internal/address"},
	"internal/crawler":    {},

	// Behind kvadapter: the backends, and what they share.
	"kvadapter/internal/base":        {""},
	"kvadapter/internal/embedded":    {"", "internal/prefetch", "kvadapter/internal/base"},
	"kvadapter/internal/pebble":      {"", "internal/diskspace", "internal/limits", "internal/userinput", "kvadapter/internal/base"},
	"kvadapter/internal/header":      {"", "kvadapter/internal/base"},
	"kvadapter/internal/serverurl":   {"internal/tlsfiles", "internal/userinput", "internal/address"},
	"kvadapter/internal/serverstate": {"kvadapter/internal/base"},
	"kvadapter/internal/fleet":       {"", "internal/tlsfiles", "kvadapter/internal/base", "kvadapter/internal/header"},
	"kvadapter/internal/valkey":      {"", "internal/rawio", "internal/serveraddr", "internal/spill", "internal/tlsfiles", "internal/userinput", "kvadapter/internal/base", "kvadapter/internal/fleet", "kvadapter/internal/header", "kvadapter/internal/serverstate", "kvadapter/internal/serverurl", "internal/lookup", "internal/address"},
	"kvadapter/internal/memcached":   {"", "internal/budget", "internal/crawler", "internal/limits", "internal/rawio", "internal/serveraddr", "internal/spill", "internal/tlsfiles", "internal/userinput", "kvadapter/internal/base", "kvadapter/internal/fleet", "kvadapter/internal/header", "kvadapter/internal/serverstate", "kvadapter/internal/serverurl", "internal/lookup", "internal/address"},
	"kvadapter/internal/kvtest":      {"", "test/attunetest", "test/simnet", "lab/testbed", "kvadapter", "test/fakedns"}, // for tests only

	"protocol":            {"", "internal/namespace"},
	"kvadapter":           {"", "internal/diskspace", "internal/spill", "internal/tlsfiles", "kvadapter/internal/base", "kvadapter/internal/embedded", "kvadapter/internal/fleet", "kvadapter/internal/memcached", "kvadapter/internal/pebble", "kvadapter/internal/serverurl", "kvadapter/internal/valkey", "internal/address"},
	"kvadapter/storetest": {"", "kvadapter"},
	"replica":             {"", "kvadapter", "replica/policy", "replica/room", "replica/writebehind", "internal/failure", "internal/budget", "internal/spill", "internal/loss", "replica/index", "replica/values", "replica/transfer", "internal/timeslice"},
	"replica/room":        {"", "kvadapter", "replica/index"},
	"replica/policy":      {"", "replica/index", "replica/room"},
	"replica/index":       {"", "internal/failure", "internal/prefetch", "kvadapter", "internal/timeslice"},
	"replica/values":      {"", "internal/budget", "kvadapter", "replica/index", "replica/room", "replica/writebehind", "internal/timeslice", "internal/spill"},
	"replica/transfer":    {"", "internal/budget", "internal/spill", "kvadapter", "replica/index", "replica/room", "replica/values", "replica/writebehind"},
	"replica/writebehind": {"", "kvadapter", "internal/failure", "internal/budget", "internal/workers"},
	"cluster":             {"internal/rawio", "internal/tlsfiles", "internal/budget", "internal/wire", "internal/workers", "internal/network", "internal/lookup", "internal/address", "internal/pauses"}, // it does not depend on the content of its frames
	"consistency":         {"", "cluster", "consistency/disk", "consistency/gossip", "consistency/gossip/sim", "consistency/ordered", "consistency/repair", "replica", "internal/failure", "internal/budget", "internal/diskspace", "internal/pressure", "replica/transfer", "internal/loan"},

	// Each imports only those after it. The data path (server) and the control plane (sharding) meet only in route.
	"controller":              {"", "cluster", "consistency", "consistency/placement", "controller/admin", "controller/config", "controller/env", "controller/route", "controller/server", "controller/shard", "controller/sharding", "controller/warmfrom", "internal/diskspace", "internal/limits", "internal/snapshot", "internal/tlsfiles", "kvadapter", "protocol", "replica", "replica/room", "controller/httpkeys", "controller/telemetry", "controller/keylog", "controller/peers", "controller/readrule", "internal/failure", "controller/top", "internal/loss", "internal/health", "replica/policy", "controller/describe", "internal/status", "internal/namespace", "internal/lookup", "internal/address", "internal/loan", "internal/bootclock"},
	"controller/server":       {"", "internal/oldfleet", "internal/mux", "internal/limits", "consistency", "consistency/placement", "controller/config", "controller/env", "controller/readrule", "controller/route", "controller/shard", "controller/warmfrom", "internal/budget", "internal/failure", "internal/rawio", "internal/users", "kvadapter", "protocol", "controller/keylog", "controller/top", "internal/spill", "controller/telemetry", "controller/httpkeys", "controller/admission", "cluster", "internal/timeslice", "internal/flushscope", "internal/namespace", "internal/lookup", "internal/address"},
	"controller/sharding":     {"", "cluster", "consistency", "consistency/disk", "consistency/keyspace", "consistency/placement", "consistency/repair", "controller/config", "controller/env", "controller/peers", "controller/readrule", "controller/route", "controller/shard", "internal/failure", "internal/wire", "kvadapter", "replica", "replica/room", "internal/clienthash", "internal/loss", "replica/index", "replica/policy", "internal/health", "internal/status", "internal/lookup", "internal/userinput", "internal/address", "internal/budget"},
	"controller/describe":     {"cluster", "consistency", "consistency/gossip/roster", "consistency/keyspace", "consistency/placement", "controller/config", "controller/env", "controller/peers", "controller/route", "controller/shard", "controller/sharding", "controller/telemetry", "internal/budget", "internal/health", "internal/limits", "internal/status", "kvadapter", "replica/room"},
	"controller/warmfrom":     {"", "cluster", "controller/config", "controller/peers", "internal/wire", "replica/values", "controller/env", "controller/shard", "internal/oldfleet", "consistency/keyspace", "controller/telemetry", "internal/status", "internal/namespace"},
	"controller/route":        {"", "cluster", "consistency", "consistency/codec", "consistency/placement", "controller/config", "controller/env", "controller/peers", "controller/readrule", "controller/shard", "internal/failure", "internal/prefetch", "internal/wire", "kvadapter", "consistency/keyspace", "controller/warmfrom", "internal/workers", "controller/admission"},
	"controller/shard":        {"", "internal/tlsfiles", "controller/backendcheck", "internal/limits", "cluster", "consistency", "consistency/keyspace", "controller/config", "controller/env", "controller/readrule", "internal/diskspace", "internal/failure", "kvadapter", "replica", "replica/writebehind", "controller/admission", "replica/index", "replica/room", "replica/values", "replica/policy", "internal/budget"},
	"controller/keylog":       {"", "internal/budget", "protocol", "replica/policy", "internal/namespace"},
	"controller/top":          {"", "cluster", "controller/peers", "controller/top/curve", "controller/top/sketch", "internal/budget", "internal/wire", "replica", "controller/telemetry", "replica/policy"},
	"controller/top/curve":    {"internal/wire", "replica/policy"},
	"controller/top/sketch":   {},
	"controller/backendcheck": {"", "cluster", "controller/env", "controller/peers", "internal/wire", "kvadapter", "internal/lookup", "internal/address"},
	"controller/peers":        {"cluster", "internal/status", "internal/wire"},
	"controller/env":          {"", "cluster", "controller/config", "internal/budget", "internal/filewatch", "internal/otlp", "internal/tlsfiles", "internal/userinput", "internal/loss", "controller/telemetry", "controller/admission", "replica/policy", "internal/status", "internal/lookup", "internal/address"},
	"controller/admission":    {"", "controller/telemetry", "internal/budget", "internal/pressure"},
	"controller/config":       {"internal/bootclock", "internal/limits", "cluster", "consistency", "consistency/disk", "consistency/keyspace", "consistency/placement", "controller/readrule", "internal/oldfleet", "internal/tlsfiles", "internal/users", "kvadapter", "replica", "internal/clienthash", "internal/network", "internal/diskspace", "internal/userinput", "internal/heaplimit", "replica/index", "replica/policy", "internal/flushscope", "internal/namespace", "internal/lookup", "internal/address"},
	"controller/readrule":     {"consistency", "internal/flushscope", "internal/namespace"},
	"controller/admin":        {"", "consistency", "consistency/keyspace", "controller/admin/web", "controller/peers", "replica", "cluster", "internal/diskspace", "internal/snapshot", "internal/budget", "internal/wire", "internal/health", "controller/config", "controller/httpkeys", "controller/telemetry", "replica/transfer", "controller/shard", "internal/status", "internal/flushscope"},
	"controller/admin/web":    {"internal/health", "internal/status"},
	"controller/telemetry":    {"kvadapter", "internal/status"},
	"controller/httpkeys":     {},
	"controller/enginetest":   {"", "consistency", "controller/config", "test/attunetest"}, // for tests only

	"consistency/codec":         {"", "internal/budget", "internal/wire"},
	"consistency/forward":       {"", "internal/budget"},
	"consistency/usage":         {"cluster", "replica", "internal/wire"},
	"consistency/repair":        {"", "kvadapter", "replica", "replica/writebehind", "cluster", "consistency/usage", "internal/failure", "internal/wire", "replica/index", "replica/values", "replica/transfer", "internal/timeslice", "internal/budget"},
	"consistency/keyspace":      {"internal/userinput", "internal/clienthash"},
	"consistency/placement":     {"consistency/keyspace", "internal/clienthash", "internal/status"},
	"consistency/disk":          {"internal/budget", "internal/diskspace", "internal/loss"},
	"consistency/disk/disktest": {"consistency/disk"}, // for tests only

	"consistency/ordered":         {"", "internal/bootclock", "cluster", "consistency/disk", "consistency/ordered/group", "consistency/ordered/machine", "consistency/ordered/raftlog", "consistency/ordered/relay", "consistency/ordered/rounds", "consistency/repair", "consistency/usage", "replica", "internal/budget", "internal/wire", "internal/diskspace", "internal/loss", "internal/pressure", "replica/transfer", "internal/loan"},
	"consistency/ordered/group":   {"", "cluster", "consistency/codec", "consistency/disk", "consistency/forward", "consistency/ordered/machine", "consistency/ordered/raftlog", "consistency/ordered/relay", "consistency/repair", "replica", "internal/failure", "internal/budget", "internal/wire", "internal/spill", "replica/index", "replica/transfer", "internal/loan"},
	"consistency/ordered/machine": {"", "consistency/codec", "kvadapter", "replica", "internal/failure", "internal/wire", "replica/index"},
	"consistency/ordered/raftlog": {"consistency/disk", "internal/wire", "internal/spill", "internal/budget"},
	"consistency/ordered/relay":   {"cluster", "internal/wire"},
	"consistency/ordered/rounds":  {"", "cluster", "internal/wire"},

	"consistency/gossip":           {"", "cluster", "consistency/disk", "consistency/gossip/roster", "internal/wire", "consistency/gossip/core", "consistency/gossip/hlc", "consistency/gossip/journal", "consistency/gossip/owner", "consistency/gossip/peers", "consistency/gossip/state", "consistency/gossip/wire", "consistency/repair", "consistency/usage", "kvadapter", "replica", "replica/writebehind", "internal/failure", "internal/budget", "internal/diskspace", "internal/loss", "internal/pressure", "replica/index", "replica/room", "replica/transfer", "internal/timeslice"},
	"consistency/gossip/collect":   {"", "cluster", "consistency/gossip/roster", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/sketch", "consistency/gossip/state", "consistency/gossip/wire", "internal/loss", "replica/index"},
	"consistency/gossip/roster":    {"cluster", "consistency/gossip/peers"},
	"consistency/gossip/core":      {"", "cluster", "consistency/disk", "consistency/gossip/collect", "consistency/gossip/hlc", "consistency/gossip/journal", "consistency/gossip/peers", "consistency/gossip/reconcile", "consistency/gossip/sketch", "consistency/gossip/spread", "consistency/gossip/state", "consistency/gossip/wire", "consistency/repair", "replica", "internal/failure", "internal/budget", "internal/pressure", "replica/room", "internal/timeslice"},
	"consistency/gossip/hlc":       {""},
	"consistency/gossip/journal":   {"consistency/disk", "internal/wire", "internal/spill"},
	"consistency/gossip/owner":     {"", "cluster", "consistency/codec", "consistency/forward", "consistency/gossip/core", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/spread", "consistency/gossip/state", "consistency/gossip/wire", "kvadapter", "replica", "internal/failure", "internal/budget", "replica/index"},
	"consistency/gossip/peers":     {"", "consistency/gossip/hlc", "consistency/gossip/sketch", "consistency/gossip/wire"},
	"consistency/gossip/reconcile": {"", "cluster", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/sketch", "consistency/gossip/state", "consistency/gossip/wire", "consistency/repair", "kvadapter", "replica", "internal/spill", "internal/loss", "replica/index", "internal/budget"},
	"consistency/gossip/sim":       {"", "cluster", "consistency/gossip/core", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/state", "consistency/gossip/wire", "kvadapter", "replica"},
	"consistency/gossip/sketch":    {"internal/prefetch", "internal/wire"},
	"consistency/gossip/spread":    {"cluster", "consistency/gossip/peers", "consistency/gossip/state", "consistency/gossip/wire", "internal/budget", "internal/loss"},
	"consistency/gossip/state":     {"", "consistency/codec", "consistency/disk", "consistency/gossip/hlc", "consistency/gossip/journal", "consistency/gossip/sketch", "consistency/gossip/wire", "kvadapter", "replica", "internal/budget", "internal/spill", "internal/loss", "replica/index"},
	"consistency/gossip/wire":      {"", "cluster", "consistency/codec", "consistency/gossip/sketch", "replica", "internal/wire", "replica/index"},

	// Clients share no code with the server, but for the catalogue of its errors and small helpers.
	"client":                  {"internal/failure", "internal/lookup", "internal/address"},
	"client/internal/memtest": {},
	"client/admin":            {"internal/userinput", "internal/tlsfiles", "internal/lookup", "internal/address"},
	"client/shell":            {"client", "client/admin", "internal/crawler", "internal/namespace", "internal/userinput", "internal/lookup", "internal/address"},
	"lab/bench":               {"internal/rawio", "internal/clienthash", "internal/userinput", "internal/lookup", "internal/address"},
	"internal/userinput":      {},
	"internal/prefetch":       {},
	"internal/bootclock":      {},
	"internal/snapshot":       {},
	"internal/flushscope":     {""},
	"internal/namespace":      {},
	"internal/filewatch":      {},
	"internal/tlsfiles":       {"internal/filewatch", "internal/userinput"},
	"internal/users":          {"internal/filewatch", "internal/userinput", "internal/flushscope"},
	"internal/otlp":           {"", "internal/lookup"},
	"internal/diskspace":      {"internal/failure"},
	"internal/spill":          {"internal/diskspace"},
	"internal/budget":         {"internal/spill"},
	"internal/heaplimit":      {},
	"internal/limits":         {},
	"internal/workers":        {},
	"internal/clienthash":     {},
	"internal/oldfleet":       {"", "kvadapter", "internal/clienthash", "internal/serveraddr", "internal/namespace", "internal/lookup", "internal/address"},
	"internal/timeslice":      {"internal/rawio"},
	"internal/rawio":          {},
	"lab/history":             {"internal/lookup"},
	"lab/history/broken":      {"lab/history"},
	"lab/testbed":             {"consistency/disk"},
	"test/simnet":             {"internal/network", "test/attunetest"}, // for tests only
	"test/fakedns":            {},
	"test/fakestore":          {"", "kvadapter"},
	"test/indexaudit":         {"replica/index"},
	"test/simcache":           {"test/simnet"},
	"test/lint":               {},
	"test/sim":                {},
	"test/sim/overlay":        {},
	"lab/verify":              {"lab/history", "lab/history/broken", "lab/testbed"},
	"test/attunetest":         {"lab/testbed"}, // for tests only
	"deploy/release":          {"internal/version"},
	"internal/version":        {},
	"proxy":                   {"", "internal/mux", "client", "protocol", "internal/pauses", "internal/failure", "internal/network", "internal/rawio", "internal/lookup", "proxy/reload", "internal/address", "proxy/retry", "proxy/cache", "internal/bootclock"},
	"internal/loan":           {"", "internal/wire"},
	"proxy/cache":             {"internal/loan"},
	"proxy/retry":             {"protocol", "internal/failure"},
	"proxy/reload":            {"proxy/reload/stopsignal", "internal/address"},
	"proxy/reload/stopsignal": {},

	"cmd/attune":                    {"internal/threads", "client", "client/admin", "client/shell", "cmd/attune/internal/certs", "cmd/attune/internal/connect", "cmd/attune/internal/console", "cmd/attune/internal/lab", "cmd/attune/internal/memcached", "cmd/attune/internal/move", "cmd/attune/internal/settings", "cmd/attune/internal/view", "consistency/keyspace", "controller", "controller/config", "controller/env", "internal/clienthash", "internal/filewatch", "internal/health", "internal/heaplimit", "internal/limits", "internal/lookup", "proxy", "proxy/reload", "proxy/reload/stopsignal", "internal/status", "internal/timeslice", "lab/bench", "lab/verify", "internal/userinput", "internal/version", "internal/address"},
	"cmd/attune/internal/certs":     {"cmd/attune/internal/settings", "internal/tlsfiles", "internal/userinput", "internal/users"},
	"cmd/attune/internal/connect":   {"client", "client/admin", "client/shell", "cmd/attune/internal/console", "cmd/attune/internal/settings", "controller/config", "internal/health", "internal/namespace", "internal/status", "internal/tlsfiles", "internal/userinput", "internal/lookup", "internal/address"},
	"cmd/attune/internal/console":   {},
	"cmd/attune/internal/lab":       {"client", "client/admin", "cmd/attune/internal/certs", "cmd/attune/internal/connect", "cmd/attune/internal/console", "consistency", "consistency/keyspace", "lab/bench", "lab/verify", "internal/users"},
	"cmd/attune/internal/memcached": {"cmd/attune/internal/console", "cmd/attune/internal/settings", "consistency/disk", "controller/config", "internal/lookup", "internal/userinput", "internal/address"},
	"cmd/attune/internal/move":      {"client", "client/admin", "cmd/attune/internal/connect", "cmd/attune/internal/console", "controller", "internal/namespace", "internal/oldfleet", "internal/snapshot", "internal/status", "internal/userinput"},
	"cmd/attune/internal/settings":  {"consistency", "consistency/keyspace", "controller", "controller/config", "internal/clienthash", "internal/heaplimit", "internal/limits", "internal/oldfleet", "proxy", "internal/userinput", "internal/lookup", "internal/address", "replica/policy", "internal/bootclock"},
	"cmd/attune/internal/view":      {"client", "client/admin", "cmd/attune/internal/connect", "cmd/attune/internal/console", "cmd/attune/internal/settings", "controller/top", "controller/top/curve", "internal/health", "internal/status", "internal/userinput"},

	// Examples for users: they import only what users' programs can.
	"docs":                  {},
	"docs/examples/lock":    {"client"},
	"docs/examples/counter": {"client"},
	"docs/examples/session": {"client"},
	"docs/examples/feed":    {"client"},
}

// standardOnly are the packages that import only the standard library and packages of this
// module.
var standardOnly = []string{"", "protocol", "consistency/placement", "client/internal/memtest", "lab/testbed", "test/attunetest", "internal/snapshot", "internal/otlp", "internal/trace", "internal/failure", "deploy/release", "internal/status", "internal/health"}

// TestImportsGoDownOnly checks every file that is not a test, for all platforms.
func TestImportsGoDownOnly(t *testing.T) {
	t.Chdir(root)
	seen := make(map[string]bool)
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
		pkg := path.Dir(filepath.ToSlash(file))
		if pkg == "." {
			pkg = ""
		}
		seen[pkg] = true
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range f.Imports {
			name, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			if why := refuse(pkg, name); why != "" {
				t.Errorf("%s imports %s: %s", file, name, why)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, pkg := range slices.Sorted(maps.Keys(allowed)) {
		if !seen[pkg] {
			t.Errorf("the table allows imports to %q, which is no package", pkg)
		}
	}
}

// refuse returns why pkg may not import name, or "".
func refuse(pkg, name string) string {
	first, _, _ := strings.Cut(name, "/")
	switch inside := strings.TrimPrefix(strings.TrimPrefix(name, module), "/"); {
	case name == "C":
		return "no package uses cgo"
	case name == module || strings.HasPrefix(name, module+"/"):
		may, ok := allowed[pkg]
		if !ok {
			return "the table of this test does not have package " + strconv.Quote(pkg)
		}
		if !slices.Contains(may, inside) {
			return "the table of this test does not allow it"
		}
	case strings.Contains(first, ".") && slices.Contains(standardOnly, pkg):
		return "this package has no dependencies"
	}
	return ""
}

// The table must not lead from the data path or the shards to the admin API, not even through other packages.
func TestDataPathDoesNotImportAdmin(t *testing.T) {
	reached := []string{"controller/server", "controller/shard", "controller/route", "controller/sharding", "controller/describe"}
	for i := 0; i < len(reached); i++ {
		for _, next := range allowed[reached[i]] {
			if strings.HasPrefix(next+"/", "controller/admin/") {
				t.Errorf("%s is below the admin API, and may import %s", reached[i], next)
			} else if !slices.Contains(reached, next) {
				reached = append(reached, next)
			}
		}
	}
}

func TestRefuse(t *testing.T) {
	for _, c := range []struct {
		pkg, name string
		ok        bool
	}{
		{"controller", module + "/protocol", true},
		{"protocol", module, true},
		{"client", "github.com/bradfitz/gomemcache/memcache", true},
		{"protocol", "bytes", true},
		{"protocol", module + "/controller", false},            // up
		{"protocol", module + "/kvadapter", false},             // a sibling
		{"consistency/gossip", module + "/consistency", false}, // its interface, which it implements without the import
		{"", module + "/protocol", false},
		{"", "golang.org/x/sys/unix", false},
		{"newcomer", module, false},
		{"replica", "C", false},
	} {
		if why := refuse(c.pkg, c.name); (why == "") != c.ok {
			t.Errorf("%q imports %q: refused %q, want allowed %v", c.pkg, c.name, why, c.ok)
		}
	}
}

// TestDesignPageDrawsThePackages checks that the tree in docs/design.md is complete.
func TestDesignPageDrawsThePackages(t *testing.T) {
	t.Chdir(root)
	page, err := os.ReadFile("docs/design.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, pkg := range slices.Sorted(maps.Keys(allowed)) {
		name := path.Base(pkg)
		switch pkg {
		case "":
			name = "attune"
		case "client/internal/memtest": // a helper of tests
			continue
		case "client/shell", "kvadapter/storetest", "consistency/disk/disktest", "lab/history/broken": // in the line of their parent
			name = path.Base(path.Dir(pkg))
		}
		if strings.HasPrefix(pkg, "docs/examples/") {
			name = "docs/examples"
		}
		if !strings.Contains(string(page), name+"/ ") {
			t.Errorf("the tree of docs/design.md does not have %s/", name)
		}
	}
}
