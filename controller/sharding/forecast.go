package sharding

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
)

// An eviction cannot be undone, so a change is first made on figures alone: package room divides each resource of each
// controller as it would at the end of the copy. Keys are taken to be spread evenly over the shards of a keyspace.

// A source that evicts leaves 1/copyMargin of the room free, as shards differ in size.
const copyMargin = 16

// change is a step from one map to another.
type change struct {
	before, after *placement.Map // after has no Migration
	// The keys with prefix are copied from a keyspace of before to one of after. Both are nil if no key is copied.
	prefix   string
	from, to *placement.Space
}

// changeTo returns the change that storing next would begin.
func changeTo(m, next *placement.Map) change {
	if next.Migration == nil {
		return change{before: m, after: next}
	}
	return copying(m, next.End(nil), next.Migration.Prefix)
}

func copying(before, after *placement.Map, prefix string) change {
	return change{before, after, prefix, before.Spaces.Of([]byte(prefix)), after.Spaces.Of([]byte(prefix))}
}

// adds reports whether the keys go to a new keyspace, and replaces whether they stay in theirs.
func (ch *change) adds() bool     { return ch.from != nil && ch.from.Prefix != ch.prefix }
func (ch *change) replaces() bool { return ch.from != nil && ch.from.Prefix == ch.to.Prefix }

// affectsRoom reports whether the change may take room from any item. A new limit for TTLs, for example, takes none.
func (ch *change) affectsRoom() bool {
	sameRoom := func(a, b placement.Space) bool {
		return a.Prefix == b.Prefix && a.Memory == b.Memory && a.Eviction == b.Eviction && a.Replicas == b.Replicas
	}
	return ch.from != nil || ch.before.Replicas != ch.after.Replicas || !slices.EqualFunc(ch.before.Spaces, ch.after.Spaces, sameRoom)
}

// forecast is a change, and the state of the cluster that it meets.
type forecast struct {
	change
	conf        *config.Config
	controllers map[string]status.Inventory // by name
	stocks      map[string]status.Stock     // of the keyspaces before the change, by prefix
	copies      status.Stock
	partial     bool // some of this is a guess
	inPieces    bool // only one piece of the keys exists twice at a time
}

// demand is what a keyspace needs of one resource of one controller, in bytes. It is a [room.Member].
type demand struct {
	space      *placement.Space
	controller string
	kind       room.Kind
	lasting    bool // the keyspace evicts nothing
	inPieces   bool // the source shrinks while the copies grow

	items  float64 // those that it has now and keeps
	copies float64
	source float64 // the originals of the copies, if their shards end with the change
	slack  float64 // what the indexes of new shards may take besides their items
	fixed  sizes   // in pieces: the parts of source and copies that the shards take however few items they have
	limit  float64 // what the division gives it
	size   float64 // of the resource
	free   float64 // what all demands leave of that; it may be negative
}

// bytes returns the most that the keyspace takes at any time.
func (d *demand) bytes() float64 {
	if d.inPieces {
		return sizes{d.source, d.copies}.peak()
	}
	return d.items + d.copies + d.source
}

// roomForCopy returns the bytes that the source and its copies can have together.
func (d *demand) roomForCopy() float64 {
	all := max(d.limit-d.items, d.source+d.copies+d.free)
	return all - min(d.slack, all/4)
}

// keptBesideCopies returns the fraction of its items that a source keeps if it evicts for its copies.
func (d *demand) keptBesideCopies() float64 {
	kept := d.roomForCopy() / max(d.source+d.copies, 1)
	if d.lasting { // it borrows nothing
		kept = min(kept, (d.limit-d.items)/max(d.copies, 1))
	}
	return kept * (1 - 1.0/copyMargin)
}

func (d *demand) Usage() room.Usage  { return room.Usage{Used: d.bytes() / d.size} }
func (d *demand) Grant(g room.Grant) { d.limit = g.Most * d.size }

func (f *forecast) lasting(s *placement.Space) bool {
	return f.conf.EvictionOf(&s.Keyspace) == policy.None
}

// demands returns those of all keyspaces on all limited resources.
func (f *forecast) demands() (all []*demand) {
	for _, name := range slices.Sorted(maps.Keys(f.controllers)) {
		limits := f.controllers[name]
		all = append(all, f.divide(name, resource{kind: room.Memory}, limits.MemoryLimit)...)
		for _, backend := range slices.Sorted(maps.Keys(limits.Capacities)) {
			kind := room.Servers
			if kvadapter.PebbleSize(f.conf.Backends()[backend]) > 0 {
				kind = room.Disk
			}
			all = append(all, f.divide(name, resource{kind, backend}, limits.Capacities[backend])...)
		}
	}
	return all
}

// divide returns the demands on one resource, with their limits.
func (f *forecast) divide(controller string, of resource, size int64) (all []*demand) {
	if size == 0 {
		return nil
	}
	var users []room.Keyspace
	table, free := f.after.Spaces.Table(), float64(size)
	for i := range f.after.Spaces {
		space := &f.after.Spaces[i]
		d, held := f.demandOf(space, controller, of), f.after.HeldOf(space, controller)
		inOtherBackend := of.kind != room.Memory && space.Backend != of.backend
		if inOtherBackend || (held == 0 && d.bytes() == 0) {
			continue
		}
		d.size = float64(size)
		k, share := room.Keyspace{Lasting: d.lasting}, config.DiskShare(table, &space.Keyspace)
		if of.kind == room.Memory {
			share = float64(table.Share(&space.Keyspace)) / 100
		}
		switch memory := int64(share * d.size); {
		case of.kind != room.Memory:
		case d.inPieces: // the pieces fill the shards evenly, so these need no reserve
			d.fixed = f.fixedMemory(controller, memory)
			d.source += d.fixed.source
			d.copies += d.fixed.copies
		default:
			k.Overhead = share - float64(room.PoolCapacity(memory, held))/d.size
		}
		free -= d.bytes()
		if space == f.to && f.adds() { // as in expectCopies
			k.Expected = min(copiesAhead*f.local(f.stocks[f.from.Prefix], f.before, f.from, controller, of)/d.size, share)
		}
		k.Shards = []room.Shard{{Member: d, Share: share}}
		all, users = append(all, d), append(users, k)
	}
	new(room.Pool).Set(room.Resource{Kind: of.kind, Size: 1}, users)
	for _, d := range all {
		d.free = free
	}
	return all
}

// fixedMemory returns what the shards of a change in pieces take on a controller besides their items. share is that of their keyspace, in bytes.
func (f *forecast) fixedMemory(controller string, share int64) sizes {
	slackOf := func(held int, s *placement.Space) float64 {
		return float64(held) * indexSlack(f.copies.Items/float64(s.ShardCount()))
	}
	former, held := f.before.HeldOf(f.from, controller), f.after.HeldOf(f.to, controller)
	emptied := max(slackOf(former, f.from)-float64(share)/mostAdvanced, 0) // what the source still takes in the end
	return sizes{
		source: float64(room.MembersCost(share, former)), // its stock includes its indexes
		copies: float64(room.MembersCost(share, held)) + slackOf(held, f.to) + emptied,
	}
}

func (f *forecast) demandOf(space *placement.Space, controller string, of resource) *demand {
	d := &demand{space: space, controller: controller, kind: of.kind, lasting: f.lasting(space)}
	if space != f.to || !f.replaces() {
		d.items = f.local(f.stocks[space.Prefix], f.after, space, controller, of)
	}
	if space != f.to {
		return d
	}
	d.copies = f.local(f.copies, f.after, space, controller, of)
	if f.inPieces && of.kind != room.Disk {
		d.source, d.inPieces = f.local(f.stocks[f.from.Prefix], f.before, f.from, controller, of), true
		return d
	}
	if f.replaces() && of.kind == room.Memory {
		d.slack = float64(index.Slack) * float64(f.after.HeldOf(space, controller))
	}
	if !f.adds() && of.kind != room.Disk { // a disk may exceed its size during a migration
		keys := status.Stock{Memory: f.copies.Keys + keyOverhead*f.copies.Items} // in the copier
		d.source = f.local(f.stocks[f.from.Prefix].Plus(keys), f.before, f.from, controller, of)
	}
	return d
}

// local returns the bytes of a resource that a controller needs for its part of the stock of a keyspace.
func (f *forecast) local(s status.Stock, m *placement.Map, space *placement.Space, controller string, of resource) float64 {
	part := float64(m.HeldOf(space, controller)) / float64(space.ShardCount())
	if wanted := m.Wanted(space.First); wanted > len(m.Shards[space.First-1].Assignments) { // the planner will add replicas
		part = max(part, min(float64(wanted)/float64(len(f.controllers)), 1))
	}
	switch {
	case of.kind == room.Memory:
		return part * s.Memory
	case of.backend == space.Backend:
		return part * s.Backend
	}
	return 0
}

// kept returns the fraction of its items that each keyspace of f.after keeps, by prefix.
func (f *forecast) kept() map[string]float64 {
	kept := make(map[string]float64)
	for _, space := range f.after.Spaces {
		kept[space.Prefix] = 1
	}
	for _, d := range f.demands() {
		kept[d.space.Prefix] = min(kept[d.space.Prefix], f.keptIn(d))
	}
	return kept
}

// needsPieces reports whether a keyspace gets new shards, and would evict if all its items were copied at once.
func (f *forecast) needsPieces() bool {
	if !f.replaces() || !sourceEvicts(f.conf, f.from, f.to) {
		return false
	}
	if f.from.ShardCount() == 1 && f.to.ShardCount() == 1 { // its clients rely on the order between keys, which two shards lack
		return false
	}
	evicts := func(d *demand) bool { return d.space == f.to && d.source > 0 && d.keptBesideCopies() < 1 }
	return f.conf.Hooks.AlwaysInPieces || slices.ContainsFunc(f.demands(), evicts)
}

// keptIn returns the fraction of the items that one demand leaves. It exceeds 1 if there is room to spare.
func (f *forecast) keptIn(d *demand) float64 {
	replaced := d.space == f.to && f.replaces()
	switch {
	case d.bytes() == 0, replaced && !sourceEvicts(f.conf, f.from, f.to), !replaced && d.lasting:
		return 1
	case replaced && f.inPieces: // a source that is a little above its limit has no need to evict for that
		return sizes{d.source, d.copies}.keptWithin(max(d.limit, min(d.source, d.limit*(1+1.0/roomTolerance))), d.fixed)
	case replaced:
		return d.keptBesideCopies()
	case d.kind == room.Servers: // a keyspace that is removed keeps its room there until the end
		return max(d.limit-d.source, 0) / max(d.items+d.copies, 1)
	}
	return d.limit / d.bytes()
}

// evictions returns the number of items in the cluster, and about how many of them the change evicts. A full cache is
// often a little above its limits, which is not the doing of the change.
func (f *forecast) evictions() (items, evicted float64) {
	unchanged := *f
	unchanged.change = change{before: f.before, after: f.before}
	unchanged.inPieces = false
	kept, keptAnyway := f.kept(), unchanged.kept()
	if f.inPieces { // keptIn has allowed for that
		keptAnyway[f.prefix] = 1
	}
	for _, space := range f.before.Spaces {
		n, successor := f.stocks[space.Prefix].Items, f.after.Spaces.Of([]byte(space.Prefix))
		items += n
		evicted += n * max(keptAnyway[space.Prefix]-kept[successor.Prefix], 0)
	}
	return items, evicted
}

// misfit returns a demand of the target for which the copy would fail, and the bytes that it needs. It returns nil if
// there is none.
func (f *forecast) misfit() (_ *demand, need float64) {
	if f.from == nil {
		return nil, 0
	}
	evicts, copied := sourceEvicts(f.conf, f.from, f.to), 1.0
	switch {
	case gainsProtection(f.conf, f.from, f.to): // all items must fit
	case f.adds(): // the source may evict all its other items first
		copied = min(f.kept()[f.from.Prefix]*f.stocks[f.from.Prefix].Data/max(f.copies.Data, 1), 1)
	case f.replaces() && evicts && f.from.Backend == f.to.Backend, !f.replaces() && !f.lasting(f.to):
		return nil, 0 // the items are evicted until they fit
	}
	demands := f.demands()
	for _, d := range demands {
		if d.space == f.to && evicts && f.replaces() && d.kind == room.Memory { // it evicts for the memory, not for another backend
			copied = min(copied, d.limit/max(d.bytes(), 1))
		}
	}
	for _, d := range demands {
		switch {
		case d.space != f.to || d.copies == 0:
		case math.Floor(d.items+copied*d.copies) > d.limit: // copies that are evicted to the limit may be rounded up
			return d, d.items + copied*d.copies
		case f.replaces() && !evicts && d.bytes() > d.roomForCopy():
			return d, d.bytes() + d.slack
		}
	}
	return nil, 0
}

// checkProtected returns an error if the source of a new keyspace cannot keep the items that this one is to protect.
func (f *forecast) checkProtected() error {
	if !f.adds() || !gainsProtection(f.conf, f.from, f.to) {
		return nil
	}
	all, kept := f.stocks[f.from.Prefix], f.kept()[f.from.Prefix]
	protected := max(f.copies.Data/max(all.Data, 1), f.copies.Items/max(all.Items, 1))
	if kept >= 1 || protected <= kept*(1-1.0/copyMargin) {
		return nil
	}
	return fmt.Errorf("the items do not fit twice: those of keyspace %s must not be evicted, and are %.0f%% of keyspace %s, which can keep only %.0f%% of its items during the copy; "+
		"lower the option memory, or give the cache more room", f.to.Name(), 100*protected, f.from.Name(), 100*kept)
}

// check returns an error with the remedy if the change can be seen to fail.
func (f *forecast) check() error {
	d, need := f.misfit()
	if d == nil {
		return f.checkProtected()
	}
	where, remedy := "memory", "raise memory-limit"
	switch d.kind {
	case room.Servers:
		where, remedy = "backend", "give the servers of the backend more memory"
	case room.Disk:
		where, remedy = "backend", "raise the size of the backend"
	}
	if share := f.shareThatFits(); share > 0 {
		remedy = fmt.Sprintf("add the option memory=%d%%, or %s", share, remedy)
	}
	return fmt.Errorf("the items do not fit: keyspace %s would need about %.1f MiB of the %v of %s, and get %.1f MiB; %s",
		f.to.Name(), need/(1<<20), where, d.controller, d.limit/(1<<20), remedy)
}

// shareThatFits returns a percentage for the option memory with which the copies fit with a margin, or 0.
func (f *forecast) shareThatFits() int {
	if f.prefix == "" || f.to.Prefix != f.prefix {
		return 0
	}
	after, trial := *f.after, *f
	after.Spaces = slices.Clone(after.Spaces)
	trial.change, trial.copies = copying(f.before, &after, f.prefix), f.copies.Times(1+1.0/copyMargin)
	const step = 5
	for trial.to.Memory = step; trial.to.Memory < 100 && after.Spaces.Table().Check() == nil; trial.to.Memory += step {
		if d, _ := trial.misfit(); d == nil && trial.checkProtected() == nil {
			return trial.to.Memory
		}
	}
	return 0
}
