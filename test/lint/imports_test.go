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
	"":                           {"internal/report/trace"}, // the central types: every package may import them
	"internal/report/trace":      {},
	"internal/report/failure":    {},
	"internal/transport/wire":    {},
	"internal/report/health":     {"internal/report/status", "internal/files/userinput"},
	"internal/report/status":     {},
	"internal/report/loss":       {},
	"internal/transport/address": {},
	"internal/transport/lookup":  {"internal/transport/address"},
	"internal/transport/network": {"internal/transport/lookup"},
	"internal/transport/pauses":  {},
	"internal/transport/mux":     {"internal/transport/rawio", "internal/resource/timeslice"},
	"internal/resource/pressure": {},
	"internal/resource/threads":  {},

	"internal/servers/serveraddr": {"internal/transport/lookup", "internal/transport/address"},
	"internal/servers/crawler":    {},

	// Behind kvadapter: the backends, and what they share.
	"kvadapter/internal/base":        {""},
	"kvadapter/internal/embedded":    {"", "internal/resource/prefetch", "kvadapter/internal/base"},
	"kvadapter/internal/pebble":      {"", "internal/resource/diskspace", "internal/resource/limits", "internal/files/userinput", "kvadapter/internal/base"},
	"kvadapter/internal/header":      {"", "kvadapter/internal/base"},
	"kvadapter/internal/serverurl":   {"internal/access/tlsfiles", "internal/files/userinput", "internal/transport/address"},
	"kvadapter/internal/serverstate": {"kvadapter/internal/base"},
	"kvadapter/internal/fleet":       {"", "internal/access/tlsfiles", "kvadapter/internal/base", "kvadapter/internal/header"},
	"kvadapter/internal/valkey":      {"", "internal/transport/rawio", "internal/servers/serveraddr", "internal/resource/spill", "internal/access/tlsfiles", "internal/files/userinput", "kvadapter/internal/base", "kvadapter/internal/fleet", "kvadapter/internal/header", "kvadapter/internal/serverstate", "kvadapter/internal/serverurl", "internal/transport/lookup", "internal/transport/address"},
	"kvadapter/internal/memcached":   {"", "internal/resource/budget", "internal/servers/crawler", "internal/resource/limits", "internal/transport/rawio", "internal/servers/serveraddr", "internal/resource/spill", "internal/access/tlsfiles", "internal/files/userinput", "kvadapter/internal/base", "kvadapter/internal/fleet", "kvadapter/internal/header", "kvadapter/internal/serverstate", "kvadapter/internal/serverurl", "internal/transport/lookup", "internal/transport/address"},
	"kvadapter/internal/kvtest":      {"", "test/attunetest", "test/simnet", "lab/testbed", "kvadapter", "test/fakedns"}, // for tests only

	"protocol":            {"", "internal/access/namespace"},
	"kvadapter":           {"", "internal/resource/diskspace", "internal/resource/spill", "internal/access/tlsfiles", "kvadapter/internal/base", "kvadapter/internal/embedded", "kvadapter/internal/fleet", "kvadapter/internal/memcached", "kvadapter/internal/pebble", "kvadapter/internal/serverurl", "kvadapter/internal/valkey", "internal/transport/address"},
	"kvadapter/storetest": {"", "kvadapter"},
	"replica":             {"", "kvadapter", "replica/policy", "replica/room", "replica/writebehind", "internal/report/failure", "internal/resource/budget", "internal/resource/spill", "internal/report/loss", "replica/index", "replica/values", "replica/transfer", "internal/resource/timeslice"},
	"replica/room":        {"", "kvadapter", "replica/index"},
	"replica/policy":      {"", "replica/index", "replica/room"},
	"replica/index":       {"", "internal/report/failure", "internal/resource/prefetch", "kvadapter", "internal/resource/timeslice"},
	"replica/values":      {"", "internal/resource/budget", "kvadapter", "replica/index", "replica/room", "replica/writebehind", "internal/resource/timeslice", "internal/resource/spill"},
	"replica/transfer":    {"", "internal/resource/budget", "internal/resource/spill", "kvadapter", "replica/index", "replica/room", "replica/values", "replica/writebehind"},
	"replica/writebehind": {"", "kvadapter", "internal/report/failure", "internal/resource/budget", "internal/resource/workers"},
	"cluster":             {"internal/transport/rawio", "internal/access/tlsfiles", "internal/resource/budget", "internal/transport/wire", "internal/resource/workers", "internal/transport/network", "internal/transport/lookup", "internal/transport/address", "internal/transport/pauses"}, // it does not depend on the content of its frames
	"consistency":         {"", "cluster", "consistency/disk", "consistency/gossip", "consistency/gossip/sim", "consistency/ordered", "consistency/repair", "replica", "internal/report/failure", "internal/resource/budget", "internal/resource/diskspace", "internal/resource/pressure", "replica/transfer", "internal/transport/loan"},

	// Each imports only those after it. The data path (server) and the control plane (sharding) meet only in route.
	"controller":              {"", "cluster", "consistency", "consistency/placement", "controller/admin", "controller/config", "controller/env", "controller/route", "controller/server", "controller/shard", "controller/sharding", "controller/warmfrom", "internal/resource/diskspace", "internal/resource/limits", "internal/files/snapshot", "internal/access/tlsfiles", "kvadapter", "protocol", "replica", "replica/room", "controller/httpkeys", "controller/telemetry", "controller/keylog", "controller/peers", "controller/readrule", "internal/report/failure", "controller/top", "internal/report/loss", "internal/report/health", "replica/policy", "controller/describe", "internal/report/status", "internal/access/namespace", "internal/transport/lookup", "internal/transport/address", "internal/transport/loan", "internal/resource/bootclock"},
	"controller/server":       {"", "internal/servers/oldfleet", "internal/transport/mux", "internal/resource/limits", "consistency", "consistency/placement", "controller/config", "controller/env", "controller/readrule", "controller/route", "controller/shard", "controller/warmfrom", "internal/resource/budget", "internal/report/failure", "internal/transport/rawio", "internal/access/users", "kvadapter", "protocol", "controller/keylog", "controller/top", "internal/resource/spill", "controller/telemetry", "controller/httpkeys", "controller/admission", "cluster", "internal/resource/timeslice", "internal/access/flushscope", "internal/access/namespace", "internal/transport/lookup", "internal/transport/address"},
	"controller/sharding":     {"", "cluster", "consistency", "consistency/disk", "consistency/keyspace", "consistency/placement", "consistency/repair", "controller/config", "controller/env", "controller/peers", "controller/readrule", "controller/route", "controller/shard", "internal/report/failure", "internal/transport/wire", "kvadapter", "replica", "replica/room", "internal/servers/clienthash", "internal/report/loss", "replica/index", "replica/policy", "internal/report/health", "internal/report/status", "internal/transport/lookup", "internal/files/userinput", "internal/transport/address", "internal/resource/budget"},
	"controller/describe":     {"cluster", "consistency", "consistency/gossip/roster", "consistency/keyspace", "consistency/placement", "controller/config", "controller/env", "controller/peers", "controller/route", "controller/shard", "controller/sharding", "controller/telemetry", "internal/resource/budget", "internal/report/health", "internal/resource/limits", "internal/report/status", "kvadapter", "replica/room"},
	"controller/warmfrom":     {"", "cluster", "controller/config", "controller/peers", "internal/transport/wire", "replica/values", "controller/env", "controller/shard", "internal/servers/oldfleet", "consistency/keyspace", "controller/telemetry", "internal/report/status", "internal/access/namespace"},
	"controller/route":        {"", "cluster", "consistency", "consistency/codec", "consistency/placement", "controller/config", "controller/env", "controller/peers", "controller/readrule", "controller/shard", "internal/report/failure", "internal/resource/prefetch", "internal/transport/wire", "kvadapter", "consistency/keyspace", "controller/warmfrom", "internal/resource/workers", "controller/admission"},
	"controller/shard":        {"", "internal/access/tlsfiles", "controller/backendcheck", "internal/resource/limits", "cluster", "consistency", "consistency/keyspace", "controller/config", "controller/env", "controller/readrule", "internal/resource/diskspace", "internal/report/failure", "kvadapter", "replica", "replica/writebehind", "controller/admission", "replica/index", "replica/room", "replica/values", "replica/policy", "internal/resource/budget"},
	"controller/keylog":       {"", "internal/resource/budget", "protocol", "replica/policy", "internal/access/namespace"},
	"controller/top":          {"", "cluster", "controller/peers", "controller/top/curve", "controller/top/sketch", "internal/resource/budget", "internal/transport/wire", "replica", "controller/telemetry", "replica/policy"},
	"controller/top/curve":    {"internal/transport/wire", "replica/policy"},
	"controller/top/sketch":   {},
	"controller/backendcheck": {"", "cluster", "controller/env", "controller/peers", "internal/transport/wire", "kvadapter", "internal/transport/lookup", "internal/transport/address"},
	"controller/peers":        {"cluster", "internal/report/status", "internal/transport/wire"},
	"controller/env":          {"", "cluster", "controller/config", "internal/resource/budget", "internal/files/filewatch", "internal/report/otlp", "internal/access/tlsfiles", "internal/files/userinput", "internal/report/loss", "controller/telemetry", "controller/admission", "replica/policy", "internal/report/status", "internal/transport/lookup", "internal/transport/address"},
	"controller/admission":    {"", "controller/telemetry", "internal/resource/budget", "internal/resource/pressure"},
	"controller/config":       {"internal/resource/bootclock", "internal/resource/limits", "cluster", "consistency", "consistency/disk", "consistency/keyspace", "consistency/placement", "controller/readrule", "internal/servers/oldfleet", "internal/access/tlsfiles", "internal/access/users", "kvadapter", "replica", "internal/servers/clienthash", "internal/transport/network", "internal/resource/diskspace", "internal/files/userinput", "internal/resource/heaplimit", "replica/index", "replica/policy", "internal/access/flushscope", "internal/access/namespace", "internal/transport/lookup", "internal/transport/address"},
	"controller/readrule":     {"consistency", "internal/access/flushscope", "internal/access/namespace"},
	"controller/admin":        {"", "consistency", "consistency/keyspace", "controller/admin/web", "controller/peers", "replica", "cluster", "internal/resource/diskspace", "internal/files/snapshot", "internal/resource/budget", "internal/transport/wire", "internal/report/health", "controller/config", "controller/httpkeys", "controller/telemetry", "replica/transfer", "controller/shard", "internal/report/status", "internal/access/flushscope"},
	"controller/admin/web":    {"internal/report/health", "internal/report/status"},
	"controller/telemetry":    {"kvadapter", "internal/report/status"},
	"controller/httpkeys":     {},
	"controller/enginetest":   {"", "consistency", "controller/config", "test/attunetest"}, // for tests only

	"consistency/codec":         {"", "internal/resource/budget", "internal/transport/wire"},
	"consistency/forward":       {"", "internal/resource/budget"},
	"consistency/usage":         {"cluster", "replica", "internal/transport/wire"},
	"consistency/repair":        {"", "kvadapter", "replica", "replica/writebehind", "cluster", "consistency/usage", "internal/report/failure", "internal/transport/wire", "replica/index", "replica/values", "replica/transfer", "internal/resource/timeslice", "internal/resource/budget"},
	"consistency/keyspace":      {"internal/files/userinput", "internal/servers/clienthash"},
	"consistency/placement":     {"consistency/keyspace", "internal/servers/clienthash", "internal/report/status"},
	"consistency/disk":          {"internal/resource/budget", "internal/resource/diskspace", "internal/report/loss"},
	"consistency/disk/disktest": {"consistency/disk"}, // for tests only

	"consistency/ordered":         {"", "internal/resource/bootclock", "cluster", "consistency/disk", "consistency/ordered/group", "consistency/ordered/machine", "consistency/ordered/raftlog", "consistency/ordered/relay", "consistency/ordered/rounds", "consistency/repair", "consistency/usage", "replica", "internal/resource/budget", "internal/transport/wire", "internal/resource/diskspace", "internal/report/loss", "internal/resource/pressure", "replica/transfer", "internal/transport/loan"},
	"consistency/ordered/group":   {"", "cluster", "consistency/codec", "consistency/disk", "consistency/forward", "consistency/ordered/machine", "consistency/ordered/raftlog", "consistency/ordered/relay", "consistency/repair", "replica", "internal/report/failure", "internal/resource/budget", "internal/transport/wire", "internal/resource/spill", "replica/index", "replica/transfer", "internal/transport/loan"},
	"consistency/ordered/machine": {"", "consistency/codec", "kvadapter", "replica", "internal/report/failure", "internal/transport/wire", "replica/index"},
	"consistency/ordered/raftlog": {"consistency/disk", "internal/transport/wire", "internal/resource/spill", "internal/resource/budget"},
	"consistency/ordered/relay":   {"cluster", "internal/transport/wire"},
	"consistency/ordered/rounds":  {"", "cluster", "internal/transport/wire"},

	"consistency/gossip":           {"", "cluster", "consistency/disk", "consistency/gossip/roster", "internal/transport/wire", "consistency/gossip/core", "consistency/gossip/hlc", "consistency/gossip/journal", "consistency/gossip/owner", "consistency/gossip/peers", "consistency/gossip/state", "consistency/gossip/wire", "consistency/repair", "consistency/usage", "kvadapter", "replica", "replica/writebehind", "internal/report/failure", "internal/resource/budget", "internal/resource/diskspace", "internal/report/loss", "internal/resource/pressure", "replica/index", "replica/room", "replica/transfer", "internal/resource/timeslice"},
	"consistency/gossip/collect":   {"", "cluster", "consistency/gossip/roster", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/sketch", "consistency/gossip/state", "consistency/gossip/wire", "internal/report/loss", "replica/index"},
	"consistency/gossip/roster":    {"cluster", "consistency/gossip/peers"},
	"consistency/gossip/core":      {"", "cluster", "consistency/disk", "consistency/gossip/collect", "consistency/gossip/hlc", "consistency/gossip/journal", "consistency/gossip/peers", "consistency/gossip/reconcile", "consistency/gossip/sketch", "consistency/gossip/spread", "consistency/gossip/state", "consistency/gossip/wire", "consistency/repair", "replica", "internal/report/failure", "internal/resource/budget", "internal/resource/pressure", "replica/room", "internal/resource/timeslice"},
	"consistency/gossip/hlc":       {""},
	"consistency/gossip/journal":   {"consistency/disk", "internal/transport/wire", "internal/resource/spill"},
	"consistency/gossip/owner":     {"", "cluster", "consistency/codec", "consistency/forward", "consistency/gossip/core", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/spread", "consistency/gossip/state", "consistency/gossip/wire", "kvadapter", "replica", "internal/report/failure", "internal/resource/budget", "replica/index"},
	"consistency/gossip/peers":     {"", "consistency/gossip/hlc", "consistency/gossip/sketch", "consistency/gossip/wire"},
	"consistency/gossip/reconcile": {"", "cluster", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/sketch", "consistency/gossip/state", "consistency/gossip/wire", "consistency/repair", "kvadapter", "replica", "internal/resource/spill", "internal/report/loss", "replica/index", "internal/resource/budget"},
	"consistency/gossip/sim":       {"", "cluster", "consistency/gossip/core", "consistency/gossip/hlc", "consistency/gossip/peers", "consistency/gossip/state", "consistency/gossip/wire", "kvadapter", "replica"},
	"consistency/gossip/sketch":    {"internal/resource/prefetch", "internal/transport/wire"},
	"consistency/gossip/spread":    {"cluster", "consistency/gossip/peers", "consistency/gossip/state", "consistency/gossip/wire", "internal/resource/budget", "internal/report/loss"},
	"consistency/gossip/state":     {"", "consistency/codec", "consistency/disk", "consistency/gossip/hlc", "consistency/gossip/journal", "consistency/gossip/sketch", "consistency/gossip/wire", "kvadapter", "replica", "internal/resource/budget", "internal/resource/spill", "internal/report/loss", "replica/index"},
	"consistency/gossip/wire":      {"", "cluster", "consistency/codec", "consistency/gossip/sketch", "replica", "internal/transport/wire", "replica/index"},

	// Clients share no code with the server, but for the catalogue of its errors and small helpers.
	"client":                      {"internal/report/failure", "internal/transport/lookup", "internal/transport/address"},
	"client/internal/memtest":     {},
	"client/admin":                {"internal/files/userinput", "internal/access/tlsfiles", "internal/transport/lookup", "internal/transport/address"},
	"client/shell":                {"client", "client/admin", "internal/servers/crawler", "internal/access/namespace", "internal/files/userinput", "internal/transport/lookup", "internal/transport/address"},
	"lab/bench":                   {"internal/transport/rawio", "internal/servers/clienthash", "internal/files/userinput", "internal/transport/lookup", "internal/transport/address"},
	"internal/files/userinput":    {},
	"internal/resource/prefetch":  {},
	"internal/resource/bootclock": {},
	"internal/files/snapshot":     {},
	"internal/access/flushscope":  {""},
	"internal/access/namespace":   {},
	"internal/files/filewatch":    {},
	"internal/access/tlsfiles":    {"internal/files/filewatch", "internal/files/userinput"},
	"internal/access/users":       {"internal/files/filewatch", "internal/files/userinput", "internal/access/flushscope"},
	"internal/report/otlp":        {"", "internal/transport/lookup"},
	"internal/resource/diskspace": {"internal/report/failure"},
	"internal/resource/spill":     {"internal/resource/diskspace"},
	"internal/resource/budget":    {"internal/resource/spill"},
	"internal/resource/heaplimit": {},
	"internal/resource/limits":    {},
	"internal/resource/workers":   {},
	"internal/servers/clienthash": {},
	"internal/servers/oldfleet":   {"", "kvadapter", "internal/servers/clienthash", "internal/servers/serveraddr", "internal/access/namespace", "internal/transport/lookup", "internal/transport/address"},
	"internal/resource/timeslice": {"internal/transport/rawio"},
	"internal/transport/rawio":    {},
	"lab/history":                 {"internal/transport/lookup"},
	"lab/history/broken":          {"lab/history"},
	"lab/testbed":                 {"consistency/disk"},
	"test/simnet":                 {"internal/transport/network", "test/attunetest"}, // for tests only
	"test/fakedns":                {},
	"test/fakestore":              {"", "kvadapter"},
	"test/indexaudit":             {"replica/index"},
	"test/simcache":               {"test/simnet"},
	"test/lint":                   {},
	"test/sim":                    {},
	"test/sim/overlay":            {},
	"lab/verify":                  {"lab/history", "lab/history/broken", "lab/testbed"},
	"test/attunetest":             {"lab/testbed"}, // for tests only
	"deploy/release":              {"internal/report/version"},
	"internal/report/version":     {},
	"proxy":                       {"", "internal/transport/mux", "client", "protocol", "internal/transport/pauses", "internal/report/failure", "internal/transport/network", "internal/transport/rawio", "internal/transport/lookup", "proxy/reload", "internal/transport/address", "proxy/retry", "proxy/cache", "internal/resource/bootclock"},
	"internal/transport/loan":     {"", "internal/transport/wire"},
	"proxy/cache":                 {"internal/transport/loan"},
	"proxy/retry":                 {"protocol", "internal/report/failure"},
	"proxy/reload":                {"proxy/reload/stopsignal", "internal/transport/address"},
	"proxy/reload/stopsignal":     {},

	"cmd/attune":                    {"internal/resource/threads", "client", "client/admin", "client/shell", "cmd/attune/internal/certs", "cmd/attune/internal/connect", "cmd/attune/internal/console", "cmd/attune/internal/lab", "cmd/attune/internal/memcached", "cmd/attune/internal/move", "cmd/attune/internal/settings", "cmd/attune/internal/view", "consistency/keyspace", "controller", "controller/config", "controller/env", "internal/servers/clienthash", "internal/files/filewatch", "internal/report/health", "internal/resource/heaplimit", "internal/resource/limits", "internal/transport/lookup", "proxy", "proxy/reload", "proxy/reload/stopsignal", "internal/report/status", "internal/resource/timeslice", "lab/bench", "lab/verify", "internal/files/userinput", "internal/report/version", "internal/transport/address"},
	"cmd/attune/internal/certs":     {"cmd/attune/internal/settings", "internal/access/tlsfiles", "internal/files/userinput", "internal/access/users"},
	"cmd/attune/internal/connect":   {"client", "client/admin", "client/shell", "cmd/attune/internal/console", "cmd/attune/internal/settings", "controller/config", "internal/report/health", "internal/access/namespace", "internal/report/status", "internal/access/tlsfiles", "internal/files/userinput", "internal/transport/lookup", "internal/transport/address"},
	"cmd/attune/internal/console":   {},
	"cmd/attune/internal/lab":       {"client", "client/admin", "cmd/attune/internal/certs", "cmd/attune/internal/connect", "cmd/attune/internal/console", "consistency", "consistency/keyspace", "lab/bench", "lab/verify", "internal/access/users"},
	"cmd/attune/internal/memcached": {"cmd/attune/internal/console", "cmd/attune/internal/settings", "consistency/disk", "controller/config", "internal/transport/lookup", "internal/files/userinput", "internal/transport/address"},
	"cmd/attune/internal/move":      {"client", "client/admin", "cmd/attune/internal/connect", "cmd/attune/internal/console", "controller", "internal/access/namespace", "internal/servers/oldfleet", "internal/files/snapshot", "internal/report/status", "internal/files/userinput"},
	"cmd/attune/internal/settings":  {"consistency", "consistency/keyspace", "controller", "controller/config", "internal/servers/clienthash", "internal/resource/heaplimit", "internal/resource/limits", "internal/servers/oldfleet", "proxy", "internal/files/userinput", "internal/transport/lookup", "internal/transport/address", "replica/policy", "internal/resource/bootclock"},
	"cmd/attune/internal/view":      {"client", "client/admin", "cmd/attune/internal/connect", "cmd/attune/internal/console", "cmd/attune/internal/settings", "controller/top", "controller/top/curve", "internal/report/health", "internal/report/status", "internal/files/userinput"},

	// Examples for users: they import only what users' programs can.
	"docs":                  {},
	"docs/examples/lock":    {"client"},
	"docs/examples/counter": {"client"},
	"docs/examples/session": {"client"},
	"docs/examples/feed":    {"client"},
}

// standardOnly are the packages that import only the standard library and packages of this
// module.
var standardOnly = []string{"", "protocol", "consistency/placement", "client/internal/memtest", "lab/testbed", "test/attunetest", "internal/files/snapshot", "internal/report/otlp", "internal/report/trace", "internal/report/failure", "deploy/release", "internal/report/status", "internal/report/health"}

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
