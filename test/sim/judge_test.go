package sim

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simcache"
)

// judge compares the cause of each eviction with the state of the whole world, at the moment of the decision. Only a full
// cache or a proven loss may remove an item.
type judge struct {
	ledger
	outages outages
	plan    plan
	journal *journal

	// The mutex of the ledger guards the rest.
	objections []objection
	evictions  []eviction
	rejections []eviction             // without a cause, in a cache that may reject sets
	losses     []time.Time            // when an alarm for a lost value is due
	misses     map[string][]time.Time // by key: when its value was out of reach
	causes     map[replica.Cause][]time.Time
	migrations []migration
	metadata   map[*process]*replica.Replica
}

// objection is a decision that the state of the world does not justify.
type objection struct {
	rule   string
	at     time.Time
	detail string
	// writes is set if the objection is void provided that a crash or an expulsion may have cost one of these versions.
	writes []attune.Version
	key    string
	level  consistency.Level
	// orphan is set if the objection is void provided that the map has given up this shard.
	orphan *shardLedger
}

// The rules that a controller can break.
const (
	noCause       = "an item is evicted without a cause"
	notFull       = "an item is evicted from a cache with room"
	tooYoung      = "an item is evicted before its least age, while older ones stay"
	notCrowded    = "an item is evicted for servers that have room"
	notLost       = "an item is evicted as lost, while a member has its value"
	notDestroyed  = "an item is evicted as lost, although no fault has destroyed a copy"
	noMajority    = "an item is evicted by a majority that may not decide"
	notMissed     = "an item is evicted by a correction, although it can have missed nothing"
	needlessMiss  = "an item is missed, while a peer can serve it"
	needlessAlarm = "data_loss is logged, although nothing can be lost"
)

// eviction is one that has taken effect.
type eviction struct {
	key      string
	version  attune.Version
	proposed time.Time
}

func newJudge(p plan) *judge {
	return &judge{
		plan:   p,
		shards: make(map[int]*shardLedger), byName: make(map[string]*itemLedger),
		misses:   make(map[string][]time.Time),
		causes:   make(map[replica.Cause][]time.Time),
		metadata: make(map[*process]*replica.Replica),
	}
}

// hook returns [config.Hooks.Observe] for the process that has just started on a machine.
func (j *judge) hook(m *machine) func(int, consistency.Level, *replica.Replica) func() {
	p, servers := m.process, m.servers
	return func(number int, level consistency.Level, r *replica.Replica) func() {
		if number == config.MetadataGroup {
			j.noteMetadata(p, r)
			return func() { j.noteMetadata(p, nil) }
		}
		h := &holder{machine: m, process: p, servers: servers, number: number, level: level, replica: r}
		j.open(h)
		r.Observe(witness{j, h})
		r.Queue().ObserveDrops(witness{j, h}.noteDrop)
		return func() { j.close(h) }
	}
}

// witness observes one replica for the judge. It ignores what a killed controller does until its goroutines have ended.
type witness struct {
	*judge
	*holder
}

var _ replica.Observer = witness{}

func (w witness) objection(rule string, v *versionLedger, format string, args ...any) objection {
	detail := fmt.Sprintf("%v at %v, written %v ago: ", v, w.machine, time.Since(v.written)) + fmt.Sprintf(format, args...)
	return objection{rule: rule, at: time.Now(), detail: detail, key: string(v.key.Text), level: w.level}
}

func (j *judge) object(o objection) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.objections = append(j.objections, o)
}

func (w witness) Changed(ev replica.Event) {
	if w.process.killed.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch ev.Verb {
	case replica.VerbSet, replica.VerbTouch, replica.VerbDelete:
		w.recordLocked(w.holder, &ev)
		first := len(w.shard.items[ev.Hash].spreads[ev.Version].holders) == 1
		mayReject := w.level < causal && w.rejectsSets()
		if first && mayReject && ev.Verb == replica.VerbDelete {
			w.rejections = append(w.rejections, eviction{ev.Key, ev.Version - 1, time.Now()})
		}
	case replica.VerbFlush:
		w.shard.flushes[ev.Key] = max(w.shard.flushes[ev.Key], ev.Version)
	case replica.VerbEvict:
		w.evictedLocked(&ev)
	}
	if it := w.shard.items[ev.Hash]; it != nil && string(it.key.Text) == tracedKey {
		fmt.Printf("%8.3f\t%s %s@%d at %v\n", time.Since(runBegins).Seconds(), ev.Verb, it.names[0], ev.Version, w.machine)
	}
}

// tracedKey is a key whose changes are printed.
var tracedKey = os.Getenv("ATTUNE_SIM_KEY")

// aboutToExpire allows for the clocks of the engines.
func (v *versionLedger) aboutToExpire() bool {
	return !v.expires.IsZero() && time.Until(v.expires) < history.ReplicationDelay
}

// rejectsSets reports whether a set may find no room. It then removes the stale value: by a delete at linearizable and
// sequential, and else by an eviction. The excuse matches that with the client's error.
func (j *judge) rejectsSets() bool { return j.plan.capacity > 0 && j.plan.policy == policy.None }

// evictedLocked judges an eviction when it first takes effect.
func (w witness) evictedLocked(ev *replica.Event) {
	v := w.shard.wantedLocked(ev.Hash, ev.Version)
	if v == nil || v.evicted || v.aboutToExpire() {
		return
	}
	v.evicted = true
	switch {
	case !v.proposed.IsZero():
		w.evictions = append(w.evictions, eviction{string(v.key.Text), v.version, v.proposed})
	case w.rejectsSets():
		w.rejections = append(w.rejections, eviction{string(v.key.Text), v.version, time.Now()})
	case v.newest > v.version: // this replica has missed the newer version, and sees only its removal
	default:
		o := w.objection(noCause, v, "no replica has proposed it")
		o.writes = []attune.Version{v.version}
		w.objections = append(w.objections, o)
	}
}

// sawLossAt reports whether an eviction for a loss was judged at a time.
func (j *judge) sawLossAt(t time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.ContainsFunc(j.losses, t.Equal)
}

// noteLoss permits an alarm now, if the eviction of a version is judged by itself, or if a server has lost its value.
func (w witness) noteLoss(hash attune.KeyHash, version attune.Version, judged bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	it := w.shard.items[hash]
	destroyed := it != nil && it.versions[version] != nil && len(it.versions[version].lostBy) > 0
	if judged || destroyed {
		w.losses = append(w.losses, time.Now())
	}
}

// expiryClock returns the time by which the items of the replica expire, in unix milliseconds.
func (h *holder) expiryClock() int64 {
	return int64(h.replica.Index.ExpiryClock(h.replica.Index.Now())) + index.Epoch
}

// find returns a version that the replica has and that its client still wants, or nil.
func (w witness) find(hash attune.KeyHash, version attune.Version) *versionLedger {
	if w.process.killed.Load() {
		return nil
	}
	it := w.replica.InspectIndex(attune.Key{Hash: hash})
	if it.State != replica.Present || it.Item.Version != version {
		return nil
	}
	// The expiry in the ledger is too late if the write has waited for a quorum, as it counts from the first application.
	if !it.Item.Live(w.expiryClock()) {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if v := w.shard.wantedLocked(hash, version); v != nil && !v.aboutToExpire() {
		return v
	}
	return nil
}

func (w witness) Evicting(hash attune.KeyHash, version attune.Version, cause replica.Cause) {
	if cause == replica.MissedRemoval || cause == replica.BelowHorizon {
		w.correcting(hash, version, cause)
		return
	}
	v := w.find(hash, version)
	if cause == replica.LostEverywhere || cause == replica.LostByMajority {
		w.noteLoss(hash, version, v != nil)
	}
	if v == nil {
		return
	}
	switch cause {
	case replica.CacheFull:
		w.requireFull(v)
		w.requireLeastAge(v)
	case replica.ServersCrowded:
		if w.plan.policy == policy.None || !w.serversEvict() {
			w.object(w.objection(notCrowded, v, "the policy is %v", w.plan.policy))
		}
	case replica.LostEverywhere:
		w.requireNoCopy(v)
		w.requireDestroyed(v)
	case replica.LostByMajority:
		w.requireMajority(v)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.causes[cause] = append(w.causes[cause], time.Now())
	if v.proposed.IsZero() {
		v.proposed = time.Now()
	}
}

// correcting judges the eviction of a conditional change, which the replica need not have applied. If that has missed a
// delete, the checkers get no excuse for it.
func (w witness) correcting(hash attune.KeyHash, version attune.Version, cause replica.Cause) {
	disturbed := w.outages.recent(func(outage) bool { return true })
	w.mu.Lock()
	defer w.mu.Unlock()
	v := w.shard.wantedLocked(hash, version)
	if v == nil || w.process.killed.Load() {
		return
	}
	w.causes[cause] = append(w.causes[cause], time.Now())
	// A revocation leaves a tombstone, so a replica reports the next touch of that value as one that has missed a removal.
	byHorizon := cause == replica.BelowHorizon || v.followsLateChange()
	switch {
	case cause == replica.MissedRemoval && len(v.deleted) > 0 && slices.Min(v.deleted) < version:
		v.evicted = true
	case byHorizon && (disturbed || w.plan.capacity > 0):
		v.tooLate = append(v.tooLate, v)
		v.proposed = time.Now()
	default:
		w.objections = append(w.objections, w.objection(notMissed, v, "it says that %s", cause))
	}
}

// serversEvict reports whether a server of the replica has ever had to evict by itself.
func (h *holder) serversEvict() bool {
	return slices.ContainsFunc(h.servers, func(s *simcache.Server) bool { return s.Evictions() > 0 })
}

// bytes returns what the items of the replica take of the resource that a flood fills.
func (h *holder) bytes() int64 { return max(h.replica.Index.BackendBytes(), h.replica.Room.Usage()) }

func (w witness) requireFull(v *versionLedger) {
	if !w.plan.mayEvict(string(v.key.Text)) || !slices.ContainsFunc(w.replicasOf(w.holder), w.nearlyFull) {
		w.object(w.objection(notFull, v, "the replica has %d bytes, and an excess of %d", w.bytes(), w.replica.Room.Excess()))
	}
}

// offeredWithin is how long peers may take to use the memory of a closed replica. They ask for offers every 100 ms, and both
// sides divide their memory every 50 ms; the rest is for the network.
const offeredWithin = 300 * time.Millisecond

// nearlyFull reports whether a replica has most of an equal share of the capacity. The controller with the most replicas
// may set the size of its shard.
func (j *judge) nearlyFull(h *holder) bool {
	held, most := make(map[*process]int), 1
	replicas := append(j.running(func(*holder) bool { return true }), j.closedWithin(offeredWithin)...)
	merged := j.mergedInto(h, replicas)
	for _, other := range replicas {
		held[other.process] += max(merged[other.mapNumber()], 1)
		most = max(most, held[other.process])
	}
	return h.bytes() > int64(j.plan.capacity/most)/2 || h.serversEvict() || j.fullOfPieces(h, replicas)
}

// fullOfPieces reports whether the keyspace of a replica moves in pieces, and takes most of the capacity at its controller. The shares of
// its shards are not equal then.
func (j *judge) fullOfPieces(h *holder, replicas []*holder) bool {
	m := j.mapAt(h.process)
	if m == nil || m.Pieces == nil {
		return false
	}
	from, to := m.Changing()
	changing := slices.Concat(from.Numbers(), to.Numbers())
	var together int64
	for _, other := range replicas {
		if other.process == h.process && slices.Contains(changing, other.mapNumber()) {
			together += other.bytes()
		}
	}
	return slices.Contains(changing, h.mapNumber()) && together > int64(j.plan.capacity)*3/4
}

// mapKey is the key of the map of shards in the metadata group.
const mapKey = shard.Reserved + "shards"

// mapAt returns the map of shards that a controller has, or nil.
func (j *judge) mapAt(p *process) *placement.Map {
	j.mu.Lock()
	r := j.metadata[p]
	j.mu.Unlock()
	if r == nil {
		return nil
	}
	it, err := r.Get(context.Background(), attune.Key{Text: []byte(mapKey), Hash: r.Hash([]byte(mapKey))}, nil, false)
	if err != nil {
		return nil
	}
	m, _ := placement.Decode(it.Value, "") // there is no item before the first map
	return m
}

// noteMetadata sets the replica of the metadata group at a controller. It is nil once that is closed.
func (j *judge) noteMetadata(p *process, r *replica.Replica) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.metadata[p] = r
}

// requireLeastAge objects if less than half of the replica was written since the last use of an item, unless that is among
// the oldest. The bounds allow for the policy's samples, and for what a backend adds to the size of a value.
func (w witness) requireLeastAge(v *versionLedger) {
	used := lastUse(w.replica, v.key.Hash)
	size := w.bytes() - max(w.replica.Room.Excess(), 0)
	w.mu.Lock()
	written := max(w.writes.since(used), w.shard.writes.since(used))
	w.mu.Unlock()
	if written >= size/3 {
		return
	}
	older, all := w.countOlder(used)
	if older > all/3+8 {
		w.object(w.objection(tooYoung, v, "%d of %d bytes were written in the %v since its use, and %d of %d items are older", written, size, time.Since(used), older, all))
	}
}

// countOlder counts the items of the replica that were last used before a time, and all. It leaves out those whose eviction is under way.
func (w witness) countOlder(than time.Time) (older, all int) {
	w.mu.Lock()
	items := slices.DeleteFunc(slices.Collect(maps.Values(w.shard.items)), func(it *itemLedger) bool {
		v := it.versions[it.newest]
		return v == nil || !v.proposed.IsZero()
	})
	w.mu.Unlock()
	for _, it := range items {
		used := lastUse(w.replica, it.key.Hash)
		if used.IsZero() {
			continue
		}
		all++
		if used.Before(than) {
			older++
		}
	}
	return older, all
}

// has reports whether the index of a running replica names a value, and its queue, its hot cache or its backend has it.
func (h *holder) has(v *versionLedger) bool {
	info := h.replica.InspectIndex(v.key)
	switch {
	case info.State != replica.Present || info.Item.Version != v.version:
		return false
	case info.Bytes != replica.Nowhere:
		return true
	case h.replica.Values.Forgets():
		return v.serverWith(h.servers) != nil
	}
	return h.replica.Inspect(context.Background(), v.key).Bytes != replica.Missing
}

// mayBeReplaced reports whether a replica may be no member any more, as it was out of reach for too long.
func (w witness) mayBeReplaced(h *holder) bool {
	if w.level < causal {
		removed := w.journal.lastRemoval(w.journal.numberOf(w.holder), h.machine)
		return w.outages.recent(func(o outage) bool { return o.machine != nil && removed.After(o.from) })
	}
	limit := w.plan.tombstoneMaxAge
	if w.journal.numberOf(w.holder) > 0 && w.plan.replaceAfter != 0 {
		limit = w.plan.replaceAfter
	}
	return limit != 0 && w.outages.recent(func(o outage) bool { return o.machine == h.machine && time.Since(o.from) > limit })
}

func (w witness) requireNoCopy(v *versionLedger) {
	for _, h := range w.replicasOf(w.holder) {
		if h.has(v) && !w.mayBeReplaced(h) {
			w.object(w.objection(notLost, v, "%v has it", h.machine))
		}
	}
	for _, h := range w.resting(w.holder) {
		if w.plan.durable && v.serverWith(h.servers) != nil && !w.mayBeReplaced(h) {
			w.object(w.objection(notLost, v, "a server of %v, which is down, has it", h.machine))
		}
	}
}

// requireDestroyed objects to a loss that controllers have caused themselves, by overwriting or deleting the last copy.
func (w witness) requireDestroyed(v *versionLedger) {
	// After a migration, peers delete the records of the needless shard. A replica that is cut off cannot know that.
	mayBeSwept := w.plan.sharers > 0 && w.outages.recent(func(o outage) bool { return o.machine != nil })
	w.mu.Lock()
	defer w.mu.Unlock()
	if v.wasLeftToKilledLocked() { // a server was down, and the other replica has ended with the only copy
		return
	}
	// A client's newer write or delete replaces the record on a server, which may be the only one, even if a crash then loses that change.
	replacedByItsClient := w.plan.serversEach > 0 && v.newest > v.version
	if len(v.lostBy) == 0 && !v.keepsReplacedValue() {
		o := w.objection(notDestroyed, v, "the newest version is %d", v.newest)
		o.writes = []attune.Version{v.version}
		if replacedByItsClient {
			o.writes = v.laterChanges()
		}
		if mayBeSwept {
			o.orphan = w.shard
		}
		w.objections = append(w.objections, o)
	}
}

func (w witness) requireMajority(v *versionLedger) {
	w.mu.Lock()
	lostBy := v.lostBy
	w.mu.Unlock()
	lost, keep := 0, 0
	for _, h := range w.replicasOf(w.holder) {
		switch has := h.has(v); {
		case has && !w.outages.between(w.holder, h):
			w.object(w.objection(notLost, v, "%v can serve it", h.machine))
		case has && w.outages.lasting(w.machine, h.machine): // reads do not wait for it
		case has:
			keep++
		case slices.ContainsFunc(h.servers, func(s *simcache.Server) bool { return slices.Contains(lostBy, s) }):
			lost++
		}
	}
	mayDecide := w.level < causal && w.plan.policy != policy.None
	onlyAbsentHaveIt := keep == 0 && w.outages.lasting()
	if !mayDecide || (lost <= keep && !onlyAbsentHaveIt) {
		w.object(w.objection(noMajority, v, "at %v with the policy %v, %d have lost it and %d have it", w.level, w.plan.policy, lost, keep))
	}
}

func (w witness) Missed(hash attune.KeyHash, version attune.Version) {
	v := w.find(hash, version)
	if v == nil {
		return
	}
	for _, h := range w.replicasOf(w.holder) {
		if h != w.holder && h.has(v) && !w.outages.between(w.holder, h) {
			w.object(w.objection(needlessMiss, v, "%v has it", h.machine))
		}
	}
	disturbed := w.outages.recent(func(outage) bool { return true })
	w.mu.Lock()
	defer w.mu.Unlock()
	if key := string(v.key.Text); disturbed || len(v.lostBy) > 0 {
		w.misses[key] = append(w.misses[key], time.Now())
	}
}

// lastUse returns when an item was last used, or the zero time if there is no item.
func lastUse(r *replica.Replica, h attune.KeyHash) time.Time {
	s := r.Index.Segment(h)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(h)
	if e == nil || e.Bare() {
		return time.Time{}
	}
	return time.UnixMilli(int64(e.UsedAt()) + index.Epoch)
}
