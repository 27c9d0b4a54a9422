package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/docs"
	"github.com/attunekv/attune/lab/history"
)

// recommendedClusters returns the clusters that the manual tells its readers to run.
func recommendedClusters() []plan {
	readme := func(level consistency.Level, servers int) plan {
		return plan{advice: "README.md", level: level, controllers: 3, serversEach: servers}
	}
	regions := planOfPage("topics/recipes.md", regionsRecipe)
	regions.regionSize = 2
	mixed := planOfPage("topics/recipes.md", sessionsRecipe)
	mixed.level = eventual // the recipe mentions eventual pages, and a seed has no other way to get them
	return []plan{
		readme(linearizable, 0),
		readme(linearizable, 1),
		readme(eventual, 0),
		readme(eventual, 1),
		planOfPage("guide/install.md", "On three machines"),
		planOfPage("topics/recipes.md", twoMachinesRecipe),
		regions,
		planOfPage("topics/recipes.md", sessionsRecipe),
		mixed,
	}
}

// planOfPage reads the first file below a heading of the manual. It panics at a setting that it does not know, so that
// the seeds cannot drift from the page.
func planOfPage(page, heading string) plan {
	text, err := docs.Pages.ReadFile(page)
	file := regexp.MustCompile("(?s)## " + heading + "\n.*?```ini\n(.*?)```").FindSubmatch(text)
	if file == nil {
		panic(fmt.Sprintf("%s has no file below %q: %v", page, heading, err))
	}
	p := plan{advice: heading}
	for line := range strings.Lines(string(file[1])) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " = "); key {
		case "join":
			p.controllers = strings.Count(value, ",") + 1
		case "consistency":
			p.level = allLevels[slices.IndexFunc(allLevels, func(l consistency.Level) bool { return l.String() == value })]
		case "data-dir":
			p.durable = true
		case "keyspaces":
			p.keyspaces = value
		case "memory-limit": // a flood must be able to fill the cache
		case "tls-dir", "admin-token-file", "auth-file", "client-user", "client-password-file": // these are not simulated
		default:
			panic(page + " has a setting that seeds lack: " + line)
		}
	}
	return p
}

// recommendedPlan returns a recommended cluster, with the load of a seed and the options that levels.md advises.
func recommendedPlan(seed uint64) plan {
	r, all := rand.New(rand.NewPCG(seed, 2)), recommendedClusters()
	p := all[seed%uint64(len(all))]
	p.seed = seed
	p.replicas = config.Default().Replicas
	p.hotCache = 1 << 20 // the default would hold the whole cache
	p.chooseLoad(r)
	p.slowRepair = p.external() && r.IntN(2) == 0
	p.checkpoints = p.durable && r.IntN(2) == 0
	p.strongerReads = r.IntN(2) == 0
	if p.gossips() && r.IntN(2) == 0 {
		p.writeAcks = 2
	}
	return p
}

// keyspaceOf returns the keyspace that the cluster begins with for a key, or the zero value.
func (s shape) keyspaceOf(key string) (longest keyspace.Keyspace) {
	table, _ := keyspace.ParseTable(s.keyspaces) // the controllers would not have started
	for _, k := range table {
		if strings.HasPrefix(key, k.Prefix) && len(k.Prefix) >= len(longest.Prefix) {
			longest = k
		}
	}
	return longest
}

// levelOf returns the name of the level that the cluster begins with for a key.
func (s shape) levelOf(key string) string { return cmp.Or(s.keyspaceOf(key).Level, s.level.String()) }

// keyspaceWorkloads returns the clients for the keyspaces of the recipe for sessions and locks, if the plan has these.
func (p plan) keyspaceWorkloads() []history.Workload {
	locks, sessions := history.Locks, history.Removals
	locks.Prefix = "lock:"
	sessions.Prefix = "session:"
	return slices.DeleteFunc([]history.Workload{locks, sessions}, func(w history.Workload) bool { return p.keyspaceOf(w.Prefix).Prefix == "" })
}

func TestHalfOfTheSeedsRunRecommendedClusters(t *testing.T) {
	var plans []plan
	for seed := range uint64(quickSeeds) {
		if p := planOf(seed); p.advice != "" {
			plans = append(plans, p)
		}
	}
	if 2*len(plans) < quickSeeds+quickHashingSeeds {
		t.Errorf("only %d seeds do", len(plans))
	}
	wanted := map[string]func(plan) bool{
		"write-acks":         func(p plan) bool { return p.writeAcks == 2 },
		"sessions and locks": func(p plan) bool { return len(p.keyspaceWorkloads()) == 2 },
		"the default sync":   func(p plan) bool { return p.durable && p.sync == "" },
		"stronger reads":     func(p plan) bool { return p.strongerReads && p.gossips() },
	}
	for _, c := range recommendedClusters() {
		wanted[fmt.Sprint(c.advice, c.level, c.serversEach)] = func(p plan) bool {
			return p.advice == c.advice && p.level == c.level && p.serversEach == c.serversEach
		}
	}
	for name, has := range wanted {
		if !slices.ContainsFunc(plans, has) {
			t.Errorf("no seed has %s", name)
		}
	}
}
