package fleet

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Get implements Backend.
func (l *Lists[L]) Get(ctx context.Context, key attune.Key, buf []byte) (base.Record, error) {
	var rec [1]base.Record
	var err [1]error
	l.GetMulti(ctx, []attune.Key{key}, false, rec[:], err[:])
	if value := rec[0].Value; err[0] == nil && len(value) < base.Large {
		if buf == nil {
			buf = make([]byte, 0, len(value))
		}
		rec[0].Value = append(buf[:0], value...)
	}
	return rec[0], err[0]
}

// Put implements Backend.
func (l *Lists[L]) Put(ctx context.Context, key attune.Key, rec base.Record) error {
	return l.writeOne(ctx, base.Write{Kind: base.Put, Key: key, Record: rec})
}

// Delete implements Backend. Servers find records only by the key's text. Without the text, the record stays until it
// expires or is evicted, and its stamp matches no entry.
func (l *Lists[L]) Delete(ctx context.Context, key attune.Key) error {
	return l.writeOne(ctx, base.Write{Kind: base.Delete, Key: key})
}

func (l *Lists[L]) writeOne(ctx context.Context, w base.Write) error {
	var err [1]error
	l.WriteMulti(ctx, []base.Write{w}, err[:])
	return err[0]
}

// Server implements Batcher.
func (l *Lists[L]) Server(key attune.Key) int { return l.Current().Server(key) }

// Probe implements Managed.
func (l *Lists[L]) Probe(ctx context.Context, wanted []base.Expected, errs []error) {
	if len(wanted) > 0 {
		l.gens.LoadOrStore(wanted[0].Stamp.Gen, nil)
	}
	l.Current().Probe(ctx, wanted, errs)
}

// GetMulti implements Batcher. It reads again if the lists have changed meanwhile: a record may have moved to a server
// that was not asked, or a former server may have been closed.
func (l *Lists[L]) GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []base.Record, errs []error) {
	for again := true; again; {
		s := l.state.Load()
		if len(s.former) == 0 {
			s.Current.GetMulti(ctx, keys, large, recs, errs)
		} else {
			l.getMoving(ctx, s, keys, large, recs, errs)
		}
		now := l.state.Load()
		again = now.epoch != s.epoch || len(now.former) != len(s.former)
	}
}

// getMoving reads the current place of a key last. A move writes there before it deletes at the former place, so in
// this order one of the reads finds the record.
func (l *Lists[L]) getMoving(ctx context.Context, s *State[L], keys []attune.Key, large bool, recs []base.Record, errs []error) {
	all := make([]int, len(keys))
	for i := range keys {
		all[i], recs[i], errs[i] = i, base.Record{}, base.ErrNotFound
	}
	found, failed := make([]base.Record, len(keys)), make([]error, len(keys))
	read := func(list L, idx []int, former bool) {
		list.GetMulti(ctx, PickAll(keys, idx), large, found[:len(idx)], failed[:len(idx)])
		for n, i := range idx {
			switch err := failed[n]; {
			case err == nil && (errs[i] != nil || l.supersedes(found[n].Stamp, recs[i].Stamp)):
				recs[i], errs[i] = found[n], nil
			case errs[i] == nil, errors.Is(err, base.ErrNotFound), former && s.isGone(list, keys[i]):
			default:
				errs[i] = err
			}
		}
	}
	for n, idx := range s.elsewhere(keys) {
		read(s.former[n].list, idx, true)
	}
	read(s.Current, all, false)
}

// supersedes reports whether a read prefers the record with stamp a to that with b. A server that was added may have
// records of an earlier cluster, whose versions say nothing, so a generation that is in use comes first.
func (l *Lists[L]) supersedes(a, b base.Stamp) bool {
	_, usesA := l.gens.Load(a.Gen)
	_, usesB := l.gens.Load(b.Gen)
	if usesA != usesB {
		return usesA
	}
	return a.Version >= b.Version
}

// isGone reports whether the server of a key in a former list was removed, and is down. Its records count as lost, so
// that a dead server can be replaced. One that is still listed is expected back.
func (s *State[L]) isGone(former List, key attune.Key) bool {
	place, down := former.Place(key)
	return down && !s.Current.HasPlace(place)
}

// elsewhere returns, for each former list, the indexes of the keys that it keeps at a place where no later list does.
func (s *State[L]) elsewhere(keys []attune.Key) [][]int {
	idx := make([][]int, len(s.former))
	var places []string
	for i, key := range keys {
		place, _ := s.Current.Place(key)
		places = append(places[:0], place)
		for n, f := range slices.Backward(s.former) {
			if place, _ := f.list.Place(key); !slices.Contains(places, place) {
				places, idx[n] = append(places, place), append(idx[n], i)
			}
		}
	}
	return idx
}

// PickAll returns all[i] for each i of idx.
func PickAll[T any](all []T, idx []int) []T {
	some := make([]T, len(idx))
	for n, i := range idx {
		some[n] = all[i]
	}
	return some
}

// WriteMulti implements Batcher. It writes again if the list has changed meanwhile, because the pass that moves the
// records of the former list may be over before these arrive there.
func (l *Lists[L]) WriteMulti(ctx context.Context, writes []base.Write, errs []error) {
	for again := true; again; {
		s := l.state.Load()
		if len(s.former) == 0 {
			s.Current.WriteMulti(ctx, writes, errs)
		} else {
			s.writeMoving(ctx, writes, errs)
		}
		again = l.state.Load().epoch != s.epoch
	}
}

// writeMoving writes while former lists are in use. A former server may be the current one under another name, where a
// deletion after the put would remove the new record. So deletions come first, except at the source of a move.
func (s *State[L]) writeMoving(ctx context.Context, writes []base.Write, errs []error) {
	keys := make([]attune.Key, len(writes))
	for i := range writes {
		keys[i] = writes[i].Key
	}
	renewals := make(map[int]error) // the outcomes at the former servers that have the record, or may have it
	sources := make([][]int, len(s.former))
	for n, idx := range s.elsewhere(keys) {
		list := s.former[n].list
		var moves, others []int
		for _, i := range idx {
			if writes[i].Kind == base.Move {
				moves = append(moves, i)
			} else {
				others = append(others, i)
			}
		}
		for n, err := range writeFormer(ctx, list, writes, others) {
			i := others[n]
			if writes[i].Kind == base.Renew && !errors.Is(err, base.ErrNotFound) && !s.isGone(list, keys[i]) {
				renewals[i] = cmp.Or(renewals[i], err)
			}
		}
		// A server that has a record which the current one lacks is certainly another server.
		sources[n] = probed(ctx, list, writes, probed(ctx, s.Current, writes, moves, base.ErrNotFound), nil)
	}
	s.Current.WriteMulti(ctx, writes, errs)
	for i, outcome := range renewals {
		if errors.Is(errs[i], base.ErrNotFound) {
			errs[i] = outcome
		}
	}
	for n, idx := range sources {
		writeFormer(ctx, s.former[n].list, writes, slices.DeleteFunc(idx, func(i int) bool { return errs[i] != nil }))
	}
}

// probed returns each i of idx for which a probe for the record of writes[i] has that outcome.
func probed(ctx context.Context, list List, writes []base.Write, idx []int, outcome error) (matching []int) {
	wanted, errs := make([]base.Expected, len(idx)), make([]error, len(idx))
	for n, i := range idx {
		w := &writes[i]
		wanted[n] = base.Expected{Key: w.Key, Stamp: w.Record.Stamp, Size: len(w.Record.Value)}
	}
	list.Probe(ctx, wanted, errs)
	for n, i := range idx {
		if errors.Is(errs[n], outcome) {
			matching = append(matching, i)
		}
	}
	return matching
}

// writeFormer executes writes[i] on a former list for each i of idx: a renewal as it is, any other as a deletion. It
// returns their outcomes, in the order of idx.
func writeFormer(ctx context.Context, list List, writes []base.Write, idx []int) []error {
	some, errs := PickAll(writes, idx), make([]error, len(idx))
	for n := range some {
		if some[n].Kind.Stores() {
			some[n].Kind = base.Delete
		}
	}
	list.WriteMulti(ctx, some, errs)
	return errs
}
