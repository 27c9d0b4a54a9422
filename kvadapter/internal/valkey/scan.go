package valkey

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// valkeyPage is about how many keys one SCAN returns.
const valkeyPage = 1000

// Scan implements fleet.List.
func (s *valkeySite) Scan(ctx context.Context, l *fleet.Listing) error {
	switch {
	case l.Former && s.IsDown():
		return nil
	case l.KeysOnly:
		return s.scanKeys(ctx, l)
	}
	return s.scanRecords(ctx, l)
}

// scanRecords reads only stamps and lengths, not values.
func (s *valkeySite) scanRecords(ctx context.Context, l *fleet.Listing) error {
	return s.list(ctx, l.Wanted, func(c valkey.Client, names []string) (bool, error) {
		commands := make(valkey.Commands, 0, 2*len(names))
		for _, name := range names {
			commands = appendDescribe(commands, c.B(), name)
		}
		if len(names) == 0 {
			return true, nil
		}
		results, err := s.ask(ctx, c, commands...)
		if err != nil {
			return false, err
		}
		for i, name := range names {
			stamp, size, err := s.described(ctx, results[2*i:])
			if errors.Is(err, base.ErrNotFound) {
				continue
			}
			if err != nil || !l.Each(attune.Key{Text: []byte(name[len(s.options.prefix):])}, stamp, size) {
				return false, err
			}
		}
		return true, nil
	})
}

func (s *valkeySite) scanKeys(ctx context.Context, l *fleet.Listing) error {
	return s.list(ctx, l.Wanted, func(_ valkey.Client, names []string) (bool, error) {
		for _, name := range names {
			if ctx.Err() != nil {
				return false, context.Cause(ctx)
			}
			if !l.Each(attune.Key{Text: []byte(name[len(s.options.prefix):])}, base.Stamp{}, 0) {
				return false, nil
			}
		}
		return true, nil
	})
}

// pageFunc receives names of records, and the client that reaches them wherever they are by now.
type pageFunc func(c valkey.Client, names []string) (more bool, err error)

// list calls fn with the names of the records that wanted selects, or of all if it is nil, a page at a time, until fn
// returns false.
//
// A Cluster may move a key from a primary that is still to be listed to one that was already listed. So if slots
// moved, all primaries are listed once more.
func (s *valkeySite) list(ctx context.Context, wanted func(key []byte) bool, fn pageFunc) error {
	before, err := s.layout(ctx)
	if err != nil {
		return err
	}
	pass := func(l *valkeyLayout, isNew func(primary int, name string) bool) (more bool, err error) {
		return s.listOnce(ctx, l, s.options.prefix, func(primary int, name string) bool {
			unwanted := wanted != nil && !wanted([]byte(name[len(s.options.prefix):]))
			return unwanted || !isNew(primary, name)
		}, fn)
	}
	if before.client.Mode() != valkey.ClientModeCluster {
		var seen seenNames
		_, err := pass(before, func(_ int, name string) bool { return seen.add(name) })
		return err
	}
	first := firstPass{file: s.spill}
	defer first.hashes.Free()
	more, err := pass(before, func(primary int, name string) bool {
		get := before.client.B().Get().Key(name).Build() // the library tells only the slot of a command
		return first.add(primary, get.Slot(), name)
	})
	if !more || err != nil {
		return err
	}
	after, err := s.layout(ctx)
	if err != nil {
		return err
	}
	if !first.postponed && !before.moving && slices.Equal(before.slots, after.slots) {
		return nil
	}
	second, err := first.next()
	if err != nil {
		return err
	}
	_, err = pass(after, func(_ int, name string) bool { return second.add(name) })
	return err
}

// listOnce passes fn the names with a prefix on all primaries, except those for which skip returns true. skip
// gets the position of the primary in l.
func (s *valkeySite) listOnce(ctx context.Context, l *valkeyLayout, prefix string, skip func(primary int, name string) bool, fn pageFunc) (more bool, err error) {
	for i, node := range l.primaries {
		skipped := func(name string) bool { return skip(i, name) }
		for cursor := uint64(0); ; {
			scan := node.client.B().Scan().Cursor(cursor).Match(globEscape(prefix) + "*").Count(valkeyPage).Build()
			results, err := s.ask(ctx, node.client, scan)
			if err != nil {
				return false, err
			}
			page, err := results[0].AsScanEntry()
			if err != nil {
				return false, s.explain(ctx, err)
			}
			if more, err := fn(l.client, slices.DeleteFunc(page.Elements, skipped)); !more || err != nil {
				return false, err
			}
			cursor = page.Cursor
			if cursor == 0 {
				break
			}
		}
	}
	return true, nil
}

// globEscape returns a glob pattern that matches only text itself.
func globEscape(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`).Replace(text)
}
