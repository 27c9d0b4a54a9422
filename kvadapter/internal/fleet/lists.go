package fleet

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// List is the servers of one URL.
type List interface {
	// These are the methods of kvadapter.Managed, for the servers of this list alone.
	GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []base.Record, errs []error)
	WriteMulti(ctx context.Context, writes []base.Write, errs []error)
	Server(key attune.Key) int
	Probe(ctx context.Context, wanted []base.Expected, errs []error)

	// Scan lists the records, as kvadapter.Scanner describes.
	Scan(ctx context.Context, l *Listing) error
	// Measure asks the servers what they can hold. The result is valid after an error, too.
	Measure(ctx context.Context) (Room, error)
	// Placement is equal for two lists that differ only in options.
	Placement() string
	// Place names where the list keeps a key's record, and reports whether that server counts as down. Different names
	// may stand for the same server.
	Place(key attune.Key) (name string, down bool)
	// HasPlace reports whether Place returns that name for some keys.
	HasPlace(name string) bool
	// Members returns the servers, which the list may share with other lists.
	Members() []Member
}

// Member is a server of a List.
type Member interface {
	Status() base.Server
	WatchWith(fn func(addr string, why error))
	// TLSFiles returns the names of its TLS files, and whether it uses TLS.
	TLSFiles() (tlsfiles.Names, bool)
	Close()
}

// maxFormerLists bounds the round trips of a read, which may ask a server of each list.
const maxFormerLists = 8

// Lists is the part that the memcached and Valkey backends share: the current list of servers, and the former ones that
// are pinned. lists.go decides which lists are in use; records.go reads and writes through them.
type Lists[L List] struct {
	state atomic.Pointer[State[L]]
	Meter Meter
	gens  sync.Map // the generations that callers of Probe expect; keys are uint32

	mu    sync.Mutex // held while state is replaced; guards the following fields
	pins  []int      // the epoch of each pin, ascending
	watch func(addr string, why error)
}

// State is the lists that are in use at one time. It is immutable. No two of them have the same placement.
type State[L List] struct {
	Current L
	epoch   int             // counts the changes of placement under a pin
	former  []formerList[L] // oldest first
}

// formerList is in use while a pin has its epoch, or an earlier one.
type formerList[L List] struct {
	list  L
	epoch int
}

// Members returns each server of all lists once. s may be nil.
func (s *State[L]) Members() []Member {
	if s == nil {
		return nil
	}
	all := s.Current.Members()
	for _, f := range s.former {
		all = append(all, without(f.list.Members(), all)...)
	}
	return all
}

// without removes some servers from all, in place.
func without(all, some []Member) []Member {
	return slices.DeleteFunc(all, func(m Member) bool { return slices.Contains(some, m) })
}

// Moving reports whether a former list is in use.
func (s *State[L]) Moving() bool { return len(s.former) > 0 }

// State returns the lists that are in use now. It returns another pointer after each change.
func (l *Lists[L]) State() *State[L] { return l.state.Load() }

// Current returns the list of the latest URL.
func (l *Lists[L]) Current() L { return l.state.Load().Current }

// change calls fn under mu, and then closes the servers that fn has taken out of use. That may wait for the network.
func (l *Lists[L]) change(fn func(old *State[L])) {
	l.mu.Lock()
	old := l.state.Load()
	fn(old)
	removed := without(old.Members(), l.state.Load().Members())
	l.mu.Unlock()
	for _, m := range removed {
		m.Close()
	}
}

// Replace makes the result of build the current list. build receives the servers in use, those of the current list
// first, and may reuse them. It must not start anything, because its result may be refused.
func (l *Lists[L]) Replace(build func(inUse []Member) (L, error)) (err error) {
	l.change(func(old *State[L]) {
		var list L
		list, err = build(old.Members())
		if err == nil {
			err = l.replaceLocked(old, list)
		}
	})
	return err
}

func (l *Lists[L]) replaceLocked(old *State[L], list L) error {
	next := &State[L]{Current: list}
	if old != nil {
		next.epoch, next.former = old.epoch, old.former
	}
	moved := old != nil && old.Current.Placement() != list.Placement()
	if moved && len(l.pins) > 0 {
		isBack := func(f formerList[L]) bool { return f.list.Placement() == list.Placement() }
		next.former = append(slices.DeleteFunc(slices.Clone(old.former), isBack), formerList[L]{old.Current, old.epoch})
		next.epoch++
	}
	if len(next.former) > maxFormerLists {
		return fmt.Errorf("backend: records are still being moved from %d former lists of servers; change the list again when that has finished", maxFormerLists)
	}
	for _, m := range list.Members() {
		m.WatchWith(l.watch)
	}
	l.state.Store(next)
	l.Meter.outdated.Store(true)
	if moved {
		l.Meter.Resets.Add(1) // last, so that a caller that sees the reset pins and probes the new list
	}
	return nil
}

// Pin implements Managed.
func (l *Lists[L]) Pin() (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	epoch := l.state.Load().epoch
	l.pins = append(l.pins, epoch)
	var released atomic.Bool
	return func() {
		if !released.Swap(true) {
			l.unpin(epoch)
		}
	}
}

func (l *Lists[L]) unpin(epoch int) {
	l.change(func(old *State[L]) {
		i := slices.Index(l.pins, epoch)
		l.pins = slices.Delete(l.pins, i, i+1)
		unpinned := func(f formerList[L]) bool { return len(l.pins) == 0 || f.epoch < l.pins[0] }
		if slices.ContainsFunc(old.former, unpinned) {
			l.state.Store(&State[L]{old.Current, old.epoch, slices.DeleteFunc(slices.Clone(old.former), unpinned)})
		}
	})
}

// Close implements Backend. A pin may be released afterwards.
func (l *Lists[L]) Close() error {
	l.change(func(old *State[L]) { l.state.Store(&State[L]{Current: old.Current, epoch: old.epoch}) })
	for _, m := range l.Current().Members() {
		m.Close()
	}
	return nil
}

// Watch implements Fleet.
func (l *Lists[L]) Watch(fn func(addr string, why error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watch = fn
	for _, m := range l.state.Load().Members() {
		m.WatchWith(fn)
	}
}

// Servers implements Fleet, for the current list.
func (l *Lists[L]) Servers() (all []base.Server) {
	for _, m := range l.Current().Members() {
		all = append(all, m.Status())
	}
	return all
}

// TLSFilesInUse returns the TLS files of the current list and of the former ones.
func (l *Lists[L]) TLSFilesInUse() (all []tlsfiles.Names) {
	for _, m := range l.state.Load().Members() {
		if names, ok := m.TLSFiles(); ok && !slices.Contains(all, names) {
			all = append(all, names)
		}
	}
	return all
}

// Measure implements Managed, for the current list.
func (l *Lists[L]) Measure(ctx context.Context, maxAge time.Duration) (base.Measurement, error) {
	err := l.Meter.refresh(ctx, maxAge, func(ctx context.Context) (Room, error) { return l.Current().Measure(ctx) })
	return l.Measured(), err
}

// Measured implements Managed.
func (l *Lists[L]) Measured() base.Measurement {
	m := l.Meter.measurement()
	m.Moving = l.state.Load().Moving()
	return m
}

// Cost implements Managed.
func (l *Lists[L]) Cost() base.Cost { return l.Meter.room.Load().Cost }
