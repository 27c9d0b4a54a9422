package sharding

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
)

// The keyspace k: has half of 100 MiB of memory, and of 100 MiB of servers. The backend small has 30 MiB.
func TestForecastRefusesCopiesThatCannotFit(t *testing.T) {
	const mib = 1 << 20
	conf := &config.Config{Backend: "memcached://a:1", KeyspaceBackends: map[string]string{"small": "memcached://b:1"}}
	limits := status.Inventory{MemoryLimit: 100 * mib, Capacities: map[string]int64{"": 100 * mib, "small": 30 * mib}}
	cs := []placement.Controller{{Name: "n1", ID: 1, Alive: true, AcceptsReplicas: true}}
	mapWith := func(options string) *placement.Map {
		k := keyspace.Keyspace{Prefix: "k:", Memory: 50}
		if err := k.Apply(strings.Fields(options)...); err != nil {
			t.Fatal(err)
		}
		return placement.New(keyspace.Table{k}.Complete("eventual", 1), 1, false, cs, 0)
	}
	for _, c := range []struct {
		before, after string
		mibs          float64
		fits          bool
	}{
		{"", "shards=2", 90, true},
		{"eviction=none", "eviction=none shards=2", 45, true},
		{"eviction=none", "eviction=none shards=2", 55, false},
		{"", "backend=small", 25, true},
		{"", "backend=small", 35, false},
		{"", "backend=embedded eviction=none", 45, true},
		{"", "backend=embedded eviction=none", 55, false},
	} {
		items := status.Stock{Items: 1000, Data: c.mibs * mib, Memory: mib, Backend: c.mibs * mib}
		f := forecast{
			change: copying(mapWith(c.before), mapWith(c.after), "k:"), conf: conf,
			controllers: map[string]status.Inventory{"n1": limits}, stocks: map[string]status.Stock{"k:": items}, copies: items,
		}
		if !external(conf, f.to) {
			f.copies.Memory += items.Data
		}
		if err := f.check(); (err == nil) != c.fits {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
