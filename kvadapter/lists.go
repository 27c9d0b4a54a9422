package kvadapter

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tlsfiles"
)

// serverList is the servers of one URL.
type serverList interface {
	// These are the methods of kvadapter.Managed, for the servers of this list alone.
	GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []Record, errs []error)
	WriteMulti(ctx context.Context, writes []Write, errs []error)
	Server(key attune.Key) int
	Probe(ctx context.Context, wanted []Expected, errs []error)

	// scan lists the records, as kvadapter.Scanner describes.
	scan(ctx context.Context, l *listing) error
	// measure asks the servers what they can hold. The result is valid after an error, too.
	measure(ctx context.Context) (room, error)
	// placement is equal for two lists that differ only in options.
	placement() string
	// place names where the list keeps a key's record, and reports whether that server counts as down. Different names
	// may stand for the same server.
	place(key attune.Key) (name string, down bool)
	// hasPlace reports whether place returns that name for some keys.
	hasPlace(name string) bool
	// members returns the servers, which the list may share with other lists.
	members() []listMember
}

// listMember is a server of a serverList.
type listMember interface {
	Status() Server
	WatchWith(fn func(addr string, why error))
	// tlsFiles returns the names of its TLS files, and whether it uses TLS.
	tlsFiles() (tlsfiles.Names, bool)
	close()
}

// maxFormerLists bounds the round trips of a read, which may ask a server of each list.
const maxFormerLists = 8

// lists is the part that the memcached and Valkey backends share: the current list of servers, and the former ones that
// are pinned. This file decides which lists are in use; lists_records.go reads and writes through them.
type lists[L serverList] struct {
	state atomic.Pointer[listState[L]]
	meter meter
	gens  sync.Map // the generations that callers of Probe expect; keys are uint32

	mu    sync.Mutex // held while state is replaced; guards the following fields
	pins  []int      // the epoch of each pin, ascending
	watch func(addr string, why error)
}

// listState is the lists that are in use at one time. It is immutable. No two of them have the same placement.
type listState[L serverList] struct {
	current L
	epoch   int             // counts the changes of placement under a pin
	former  []formerList[L] // oldest first
}

// formerList is in use while a pin has its epoch, or an earlier one.
type formerList[L serverList] struct {
	list  L
	epoch int
}

// members returns each server of all lists once. s may be nil.
func (s *listState[L]) members() []listMember {
	if s == nil {
		return nil
	}
	all := s.current.members()
	for _, f := range s.former {
		all = append(all, without(f.list.members(), all)...)
	}
	return all
}

// without removes some servers from all, in place.
func without(all, some []listMember) []listMember {
	return slices.DeleteFunc(all, func(m listMember) bool { return slices.Contains(some, m) })
}

// Moving reports whether a former list is in use.
func (s *listState[L]) Moving() bool { return len(s.former) > 0 }

// State returns the lists that are in use now. It returns another pointer after each change.
func (l *lists[L]) State() *listState[L] { return l.state.Load() }

// current returns the list of the latest URL.
func (l *lists[L]) current() L { return l.state.Load().current }

// change calls fn under mu, and then closes the servers that fn has taken out of use. That may wait for the network.
func (l *lists[L]) change(fn func(old *listState[L])) {
	l.mu.Lock()
	old := l.state.Load()
	fn(old)
	removed := without(old.members(), l.state.Load().members())
	l.mu.Unlock()
	for _, m := range removed {
		m.close()
	}
}

// replace makes the result of build the current list. build receives the servers in use, those of the current list
// first, and may reuse them. It must not start anything, because its result may be refused.
func (l *lists[L]) replace(build func(inUse []listMember) (L, error)) (err error) {
	l.change(func(old *listState[L]) {
		var list L
		list, err = build(old.members())
		if err == nil {
			err = l.replaceLocked(old, list)
		}
	})
	return err
}

func (l *lists[L]) replaceLocked(old *listState[L], list L) error {
	next := &listState[L]{current: list}
	if old != nil {
		next.epoch, next.former = old.epoch, old.former
	}
	moved := old != nil && old.current.placement() != list.placement()
	if moved && len(l.pins) > 0 {
		isBack := func(f formerList[L]) bool { return f.list.placement() == list.placement() }
		next.former = append(slices.DeleteFunc(slices.Clone(old.former), isBack), formerList[L]{old.current, old.epoch})
		next.epoch++
	}
	if len(next.former) > maxFormerLists {
		return fmt.Errorf("backend: records are still being moved from %d former lists of servers; change the list again when that has finished", maxFormerLists)
	}
	for _, m := range list.members() {
		m.WatchWith(l.watch)
	}
	l.state.Store(next)
	l.meter.outdated.Store(true)
	if moved {
		l.meter.resets.Add(1) // last, so that a caller that sees the reset pins and probes the new list
	}
	return nil
}

// Pin implements Managed.
func (l *lists[L]) Pin() (release func()) {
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

func (l *lists[L]) unpin(epoch int) {
	l.change(func(old *listState[L]) {
		i := slices.Index(l.pins, epoch)
		l.pins = slices.Delete(l.pins, i, i+1)
		unpinned := func(f formerList[L]) bool { return len(l.pins) == 0 || f.epoch < l.pins[0] }
		if slices.ContainsFunc(old.former, unpinned) {
			l.state.Store(&listState[L]{old.current, old.epoch, slices.DeleteFunc(slices.Clone(old.former), unpinned)})
		}
	})
}

// Close implements Backend. A pin may be released afterwards.
func (l *lists[L]) Close() error {
	l.change(func(old *listState[L]) { l.state.Store(&listState[L]{current: old.current, epoch: old.epoch}) })
	for _, m := range l.current().members() {
		m.close()
	}
	return nil
}

// Watch implements Fleet.
func (l *lists[L]) Watch(fn func(addr string, why error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watch = fn
	for _, m := range l.state.Load().members() {
		m.WatchWith(fn)
	}
}

// Servers implements Fleet, for the current list.
func (l *lists[L]) Servers() (all []Server) {
	for _, m := range l.current().members() {
		all = append(all, m.Status())
	}
	return all
}

// tlsFilesInUse returns the TLS files of the current list and of the former ones.
func (l *lists[L]) tlsFilesInUse() (all []tlsfiles.Names) {
	for _, m := range l.state.Load().members() {
		if names, ok := m.tlsFiles(); ok && !slices.Contains(all, names) {
			all = append(all, names)
		}
	}
	return all
}

// Measure implements Managed, for the current list.
func (l *lists[L]) Measure(ctx context.Context, maxAge time.Duration) (Measurement, error) {
	err := l.meter.refresh(ctx, maxAge, func(ctx context.Context) (room, error) { return l.current().measure(ctx) })
	return l.Measured(), err
}

// Measured implements Managed.
func (l *lists[L]) Measured() Measurement {
	m := l.meter.measurement()
	m.Moving = l.state.Load().Moving()
	return m
}

// Cost implements Managed.
func (l *lists[L]) Cost() Cost { return l.meter.room.Load().cost }
