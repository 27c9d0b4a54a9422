package verify

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
)

// Fault is an injected fault.
type Fault struct {
	// Kind is one of [Faults].
	Kind string `json:"kind"`
	// At and Until are its beginning and end, relative to the start of the clients. Until is 0
	// while it lasts.
	At    time.Duration `json:"at_ns"`
	Until time.Duration `json:"until_ns"`
	What  string        `json:"what"`
	// Node is the affected controller; network faults may affect all.
	Node string `json:"-"`
}

// opTimeout is the op-timeout of the controllers in a [Local] cluster: the default.
const opTimeout = time.Second

// LocalOptions configure a local cluster.
type LocalOptions struct {
	Binary string // the path of attune
	Nodes  int
	Level  string
	// Store is embedded, memcached (a separate one for each controller), pebble, or the URL of
	// a backend in which {dir} is a directory of the controller, and {memcached} the address of
	// its own memcached.
	Store   string
	Durable bool // controllers have a data directory
	// Faults are the kinds of faults to inject, see [Faults]; "all" means all that are possible
	// in this cluster. If empty, there are none.
	Faults []string
	Seed   uint64      // of the network's random numbers
	Args   []string    // further flags of all controllers
	TLS    *tls.Config // for the network between them, if their peer ports use TLS
	// Access connects clients, which then use TLS; nil: plain TCP without login.
	Access history.Dialer
	// Login is the user of Access, for keys over HTTP; nil without Access.
	Login *url.Userinfo
	// AdminToken is the content of the admin-token-file that Args name, if they do.
	AdminToken string
	// Memcached are the arguments of the controllers' own memcacheds.
	Memcached []string
}

// Local is a cluster of processes on this machine, started for a test.
type Local struct {
	*testbed.Cluster
	o     LocalOptions
	kinds []kind
	kills []kill
}

// kind is a kind of fault. It begins the fault, waits and ends it.
type kind struct {
	name string
	can  func(o *LocalOptions) string // why it is impossible; empty if it is possible
	do   func(b *injector, ctx context.Context) error
}

func always(*LocalOptions) string { return "" }

// kinds are in the order of [Faults].
var kinds = []kind{
	{"kill", always, (*injector).kill},
	{"restart", always, (*injector).restart},
	{"pause", always, (*injector).pause},
	{"partition", always, (*injector).partition},
	{"slow", always, (*injector).slow},
	{"lossy", always, (*injector).lossy},
	{"clock", always, (*injector).clock},
	{"backend", func(o *LocalOptions) string {
		if o.Store != "memcached" && o.Store != "valkey" && !strings.Contains(o.Store, "{memcached}") {
			return "only --store memcached and valkey have backends that can be lost"
		}
		return ""
	}, (*injector).backend},
}

// Faults returns the kinds of faults.
func Faults() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}

// Start starts a cluster and waits until it is ready. The caller closes it.
func Start(ctx context.Context, o LocalOptions) (*Local, error) {
	l := &Local{o: o}
	for _, name := range o.Faults {
		if i := slices.IndexFunc(kinds, func(k kind) bool { return k.name == name }); i < 0 && name != "all" {
			return nil, fmt.Errorf("no fault is called %q; there are all, %s", name, strings.Join(Faults(), ", "))
		}
	}
	for _, k := range kinds {
		why := k.can(&o)
		switch {
		case slices.Contains(o.Faults, k.name) && why != "":
			return nil, fmt.Errorf("%s: %s", k.name, why)
		case slices.Contains(o.Faults, k.name), slices.Contains(o.Faults, "all") && why == "":
			l.kinds = append(l.kinds, k)
		}
	}
	if len(l.kinds) > 0 && o.Nodes < 3 {
		return nil, fmt.Errorf("faults require at least three controllers, so that one may fail; have %d", o.Nodes)
	}
	store := o.Store
	if store == "pebble" {
		store = "pebble://{dir}"
	}
	options := testbed.Options{
		Binary: o.Binary, Nodes: o.Nodes, Level: o.Level, Durable: o.Durable, Backend: store, MemoryLimit: "256MiB", Seed: o.Seed, TLS: o.TLS,
		AdminToken: o.AdminToken,
		Args:       append([]string{"--enable-faults"}, o.Args...), Memcached: o.Memcached,
	}
	if o.Access != nil {
		options.Dial = o.Access.Dial
	}
	var err error
	l.Cluster, err = testbed.Start(ctx, options)
	if err != nil {
		return nil, err
	}
	if err := l.waitRecovered(ctx); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Targets returns the controllers for clients.
func (l *Local) Targets() (targets []history.Target) {
	for _, n := range l.Nodes {
		targets = append(targets, history.Target{Name: n.Name, Addr: n.Listen, Dialer: l.o.Access})
	}
	return targets
}

// Close stops the cluster and returns the errors of its processes. Without errors its files are
// removed; otherwise data and logs are kept.
func (l *Local) Close() error {
	err := l.Cluster.Close()
	if err == nil {
		err = os.RemoveAll(l.Dir())
	}
	return err
}

// planned is a future fault.
type planned struct {
	kind, node  int
	rest, lasts time.Duration // pause before it, and its duration
	dice        uint64        // for its other random choices
}

// plan returns the infinite sequence of faults for a seed: each kind once per cycle, in an
// order that differs between cycles.
func plan(seed uint64, kinds, nodes int, span time.Duration) iter.Seq[planned] {
	return func(yield func(planned) bool) {
		r := rand.New(rand.NewPCG(seed, 3))
		random := func(least, most time.Duration) time.Duration {
			return least + time.Duration(r.Int64N(int64(most-least)+1))
		}
		for kinds > 0 {
			for _, kind := range r.Perm(kinds) {
				p := planned{kind: kind, node: r.IntN(nodes), rest: random(span/4, span*3/4), lasts: random(span/3, span), dice: r.Uint64()}
				if !yield(p) {
					return
				}
			}
		}
	}
}

// injector injects faults one after the other.
type injector struct {
	*Local
	planned // the current fault
	one     *testbed.Controller
	jobs    []*job
	note    func(Fault)
	done    []Fault
}

// injectFaults injects one fault after the other until ctx ends, ends the last one, and returns all of them.
// It returns an error if the cluster did not recover from a fault, or if a process exited unexpectedly.
func (l *Local) injectFaults(ctx context.Context, seed uint64, jobs []*job, note func(Fault)) ([]Fault, error) {
	b := &injector{Local: l, jobs: jobs, note: note}
	span := 3 * time.Second
	if end, ok := ctx.Deadline(); ok { // a short run should have more than one fault
		span = min(span, time.Until(end)/6)
	}
	for b.planned = range plan(seed, len(l.kinds), len(l.Nodes), span) {
		sleep.For(ctx, b.rest)
		if ctx.Err() != nil {
			break
		}
		k := l.kinds[b.kind]
		b.one = l.Nodes[b.node]
		if err := errors.Join(k.do(b, ctx), b.finish(context.WithoutCancel(ctx))); err != nil {
			return b.done, fmt.Errorf("%s: %w", k.name, err)
		}
	}
	return b.done, nil
}

func (b *injector) now() int64 { return b.jobs[0].rec.Now() }

// begin records a fault.
func (b *injector) begin(format string, args ...any) {
	b.done = append(b.done, Fault{Kind: b.kinds[b.kind].name, Node: b.one.Name, At: time.Duration(b.now()), What: fmt.Sprintf(format, args...)})
	if b.note != nil {
		b.note(b.done[len(b.done)-1])
	}
}

// finish waits until the cluster has recovered, and records the end of the fault.
func (b *injector) finish(ctx context.Context) error {
	b.Net.HealAll()
	err := b.WaitReady(ctx, b.Nodes...)
	if err == nil {
		err = b.waitRecovered(ctx)
	}
	last := &b.done[len(b.done)-1]
	last.Until = time.Duration(b.now())
	if b.note != nil {
		b.note(*last)
	}
	return err
}

// waitRecovered waits until all controllers report each other as ready, as only then they agree on
// the owners of keys; have a leader if their level needs one; and have filled their backends and
// their replicas of shards.
func (l *Local) waitRecovered(ctx context.Context) (err error) {
	filled := make(map[string]bool)
	for began := time.Now(); ; time.Sleep(testbed.Backoff(began)) {
		err = l.incomplete(filled)
		if err == nil || ctx.Err() != nil || time.Since(began) > testbed.Patience {
			return err
		}
	}
}

// maxQueued is how many bytes may be queued for a backend that counts as filled: clients
// continue to write, and each value takes some milliseconds.
const maxQueued = 64 << 10

// incomplete returns an error that says why the cluster has not recovered yet, or nil. filled records the
// backends that were complete in an earlier call, as there may be no moment at which all are complete.
func (l *Local) incomplete(filled map[string]bool) error {
	if !history.Leaderless(l.o.Level) && l.Leader() == nil {
		return errors.New("all controllers are ready, but do not agree on a leader")
	}
	for _, n := range l.Nodes {
		stats, err := n.Stats("attune")
		if err != nil {
			return err
		}
		if from := stats["fill_from"]; from != "" && !filled[n.Name] {
			waiting, err := strconv.Atoi(stats["store_waiting_bytes"])
			if err != nil || from != "-" || stats["fill_pending"] != "" || waiting > maxQueued {
				return fmt.Errorf("the backend of %s is not filled yet: from %s, %s bytes are queued for it", n.Name, from, stats["store_waiting_bytes"])
			}
			if why := stats["fill_blocked"]; why != "" {
				return fmt.Errorf("the backend of %s is not filled yet: %s", n.Name, why)
			}
			filled[n.Name] = true
		}
	}
	if err := l.Agree(); err != nil {
		return err
	}
	return l.Replicated()
}

// kill kills a controller and starts it again.
func (b *injector) kill(ctx context.Context) error {
	b.begin("kill %s", b.one.Name)
	placement, err := b.Placement()
	if err != nil {
		return err
	}
	err = b.one.Kill()
	b.kills = append(b.kills, kill{b.one.Name, b.now(), placement})
	sleep.For(ctx, b.lasts)
	return errors.Join(err, b.one.Start())
}

// restart stops a controller gracefully and starts it again.
func (b *injector) restart(ctx context.Context) error {
	b.begin("restart %s", b.one.Name)
	_, err := b.one.Stop()
	return errors.Join(err, b.one.Start())
}

// pause suspends a process and resumes it.
func (b *injector) pause(ctx context.Context) error {
	b.begin("pause %s", b.one.Name)
	if err := b.one.Pause(); err != nil {
		return err
	}
	sleep.For(ctx, b.lasts)
	return b.one.Resume()
}

// partition partitions a controller from all others: in both directions, in one, or by breaking
// connections.
func (b *injector) partition(ctx context.Context) error {
	one, others := b.one.Name, b.Names(b.one.Name)
	switch b.dice % 4 {
	case 0:
		b.begin("partition %s from its peers", one)
		b.Net.Partition([]string{one}, others)
	case 1:
		b.begin("break the connections of %s", one)
		for _, other := range others {
			b.Net.Break(one, other)
			b.Net.Break(other, one)
		}
	case 2:
		b.begin("drop all frames from %s", one)
		for _, other := range others {
			b.Net.Cut(one, other)
		}
	default:
		b.begin("drop all frames to %s", one)
		for _, other := range others {
			b.Net.Cut(other, one)
		}
	}
	sleep.For(ctx, b.lasts)
	return nil
}

// slow delays all frames between controllers.
func (b *injector) slow(ctx context.Context) error {
	delay := time.Duration(5+b.dice%50) * time.Millisecond
	b.begin("delay frames by about %v", delay)
	b.Net.All(b.Names(), testbed.Rule{Delay: delay / 2, Jitter: delay})
	sleep.For(ctx, b.lasts)
	return nil
}

// lossy drops, duplicates and reorders frames.
func (b *injector) lossy(ctx context.Context) error {
	share := 0.05 + float64(b.dice%20)/100
	b.begin("drop %.0f %% of the frames, duplicate and reorder as many", share*100)
	b.Net.All(b.Names(), testbed.Rule{Drop: share, Duplicate: share, Reorder: share, Jitter: 10 * time.Millisecond})
	sleep.For(ctx, b.lasts)
	return nil
}

// clock shifts the clock of a controller: so far that it must reject writes once it notices, or
// by less than its peers must tolerate.
func (b *injector) clock(ctx context.Context) error {
	off, way := time.Hour, "ahead"
	if b.dice%2 == 0 {
		off = time.Duration(100+b.dice/4%300) * time.Millisecond
	}
	sign := time.Duration(1)
	if b.dice/2%2 == 0 {
		sign, way = -1, "behind"
	}
	b.begin("the clock of %s is %v %s", b.one.Name, off, way)
	err := b.one.Fault(url.Values{"kind": {"clock"}, "offset": {(sign * off).String()}, "for": {"1h"}})
	sleep.For(ctx, b.lasts)
	return errors.Join(err, b.one.Fault(nil))
}

// lossNoticedAfter is how long a controller may still report its backend as filled after the backend has lost
// its items: the controller checks it every second. The next fault must not begin before the backfill, or a
// controller that is cut off would miss items that still exist.
const lossNoticedAfter = 2500 * time.Millisecond

// backend suspends the backend process of a controller, or kills and restarts it, which loses its
// items.
func (b *injector) backend(ctx context.Context) error {
	m, from := b.one.Store, b.now()
	var err error
	if b.dice%2 == 0 {
		b.begin("the backend of %s hangs", b.one.Name)
		err = m.Pause()
		if err == nil {
			sleep.For(ctx, b.lasts)
			err = m.Resume()
		}
	} else {
		b.begin("kill and restart the backend of %s, which loses its items", b.one.Name)
		err = m.Kill()
		noticed := time.Now().Add(lossNoticedAfter)
		sleep.For(ctx, b.lasts)
		err = errors.Join(err, m.Start())
		sleep.For(ctx, time.Until(noticed))
	}
	// A set that failed in this backend may have been read before it was undone.
	for _, j := range b.jobs {
		if history.Leaderless(j.space.Level) {
			j.rec.Removed(from)
		}
	}
	return err
}
