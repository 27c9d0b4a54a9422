package sharding

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
)

// A controller judges which items a change copies by sampleKeys keys of the source, or by those that it lists within sampleTime.
const (
	sampleKeys = 1 << 16
	sampleTime = 2 * time.Second
)

// stock is an amount of items. All figures but Items are bytes.
type stock struct {
	Items   float64 `json:"items"`
	Data    float64 `json:"data"` // keys and values
	Keys    float64 `json:"keys"` // known only of copies
	Memory  float64 `json:"memory"`
	Backend float64 `json:"backend"`
}

func (s stock) plus(t stock) stock {
	return stock{s.Items + t.Items, s.Data + t.Data, s.Keys + t.Keys, s.Memory + t.Memory, s.Backend + t.Backend}
}

func (s stock) times(f float64) stock {
	return stock{s.Items * f, s.Data * f, s.Keys * f, s.Memory * f, s.Backend * f}
}

// memoryIn returns the memory that copies of the items take, with their values in a backend. Each keeps the cas of its item.
func (s stock) memoryIn(external, servers bool) float64 {
	entries := s.Items * float64(replica.ItemOverhead+index.OriginBytes)
	switch {
	case servers:
		return entries + s.Keys
	case external:
		return entries
	}
	return entries + s.Data
}

// inventoryRequest is the request of wire.CallInventory. It describes the copy of a change, if there is one.
type inventoryRequest struct {
	Source  []int  `json:"source"` // numbers of shards; the only shard of a cluster is 1
	Prefix  []byte `json:"prefix"`
	Backend string `json:"backend"` // of the target
}

// inventory is the response of wire.CallInventory. A limit of 0 means none.
type inventory struct {
	MemoryLimit int64            `json:"memory_limit"`
	Capacities  map[string]int64 `json:"capacities"` // by the name of the backend
	Shards      map[int]stock    `json:"shards"`
	Copies      map[int]stock    `json:"copies"` // what the copies of a source shard would take in the target
	Listen      []string         `json:"listen"` // the same as report.Listen
}

// stocktaker makes and collects inventories, with one shard and with several.
type stocktaker struct {
	env     *env.Env
	gate    *route.Gate
	storage *shardStorage
}

// shards returns the local shards that have the keys of clients.
func (t stocktaker) shards() []*shard.Shard {
	table := t.gate.Table()
	if table.Map == nil {
		return []*shard.Shard{table.Root}
	}
	return slices.Collect(table.Serving())
}

// stocks returns [inventory.Shards].
func (t stocktaker) stocks() map[int]stock {
	all := make(map[int]stock)
	for _, sh := range t.shards() {
		st := sh.Replica.Stats()
		all[max(sh.Number, 1)] = stock{Items: float64(st.Items), Data: float64(st.Bytes), Memory: float64(st.UsedBytes), Backend: float64(st.BackendBytes)}
	}
	return all
}

// serve returns the inventory of this controller.
func (t stocktaker) serve(ctx context.Context, q inventoryRequest) (inventory, error) {
	if !t.env.Opened.Load() {
		return inventory{}, env.ErrOpening
	}
	conf := t.env.InUse()
	own := inventory{
		MemoryLimit: conf.MemoryLimit, Capacities: make(map[string]int64), Shards: t.stocks(), Copies: make(map[int]stock),
		Listen: clientAddrs(conf.Listen, t.env.Cluster.Load().PeerAddr()),
	}
	for name, b := range t.storage.Backends {
		own.Capacities[name] = kvadapter.PebbleCapacity(conf.Backends()[name], 1)
		if servers, ok := b.Fleet().(kvadapter.Managed); ok {
			own.Capacities[name] = servers.Measured().Capacity
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTime)
	defer cancel()
	for _, sh := range t.shards() {
		number := max(sh.Number, 1)
		if target := t.storage.Backends[q.Backend]; target != nil && slices.Contains(q.Source, number) {
			if copies, known := sampleCopies(ctx, sh.Replica, q, target); known {
				own.Copies[number] = copies
			}
		}
	}
	return own, nil
}

// sampleCopies estimates the copies of one replica. known is false if its keys cannot be listed.
func sampleCopies(ctx context.Context, r *replica.Replica, q inventoryRequest, target *kvadapter.Shards) (copies stock, known bool) {
	cost := func(key, value int) int64 { return kvadapter.DiskOverhead + int64(key+value) }
	if servers, ok := target.Fleet().(kvadapter.Managed); ok {
		cost = servers.Cost()
	}
	seen := 0
	err := r.Scan(ctx, func(key []byte, it attune.Item) bool {
		seen++
		if bytes.HasPrefix(key, q.Prefix) {
			copies = copies.plus(stock{Items: 1, Data: float64(len(key) + it.Size), Keys: float64(len(key)), Backend: float64(cost(len(key), it.Size))})
		}
		return seen < sampleKeys/len(q.Source)
	})
	copies.Memory = copies.memoryIn(target.External(), target.Fleet() != nil)
	return copies.times(float64(r.Len()) / float64(max(seen, 1))), seen > 0 || err == nil
}

// forecast asks all controllers for their inventories. One that does not send its own, as none of release 9097e16 does,
// is taken to be like this one.
func (t stocktaker) forecast(ctx context.Context, ch change) (*forecast, error) {
	var q inventoryRequest
	if ch.from != nil {
		q = inventoryRequest{ch.from.Numbers(), []byte(ch.prefix), ch.to.Backend}
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTime+reportTimeout)
	defer cancel()
	c := t.env.Cluster.Load()
	members := peers.LiveMembers(c)
	all, err := peers.CallAll(ctx, c, members, wire.CallInventory, t.serve, q)
	if _, ok := all[c.ID()]; !ok {
		return nil, cmp.Or(err, env.ErrOpening)
	}
	f := &forecast{change: ch, conf: t.env.InUse(), controllers: make(map[string]inventory), partial: err != nil}
	shards, copies := make(map[int]stock), make(map[int]stock)
	for _, m := range members {
		of, responds := all[m.ID]
		if !responds {
			of = inventory{MemoryLimit: all[c.ID()].MemoryLimit, Capacities: all[c.ID()].Capacities}
		}
		f.controllers[m.Name] = of
		maps.Copy(shards, of.Shards)
		maps.Copy(copies, of.Copies)
	}
	f.setStocks(shards)
	if ch.from != nil {
		f.copies = f.total(ch.from, copies)
	}
	return f, nil
}

// setStocks sets the stocks of the keyspaces from those of their shards.
func (f *forecast) setStocks(shards map[int]stock) {
	f.stocks = make(map[string]stock)
	for _, space := range f.before.Spaces {
		f.stocks[space.Prefix] = f.total(&space, shards)
	}
}

// total adds up the shards of a keyspace. Those that are not known count like the others, and make the forecast partial.
func (f *forecast) total(space *placement.Space, shards map[int]stock) (sum stock) {
	known := 0
	for _, number := range space.Numbers() {
		if s, ok := shards[number]; ok {
			sum = sum.plus(s)
			known++
		}
	}
	f.partial = f.partial || known < space.ShardCount()
	return sum.times(float64(space.ShardCount()) / float64(max(known, 1)))
}
