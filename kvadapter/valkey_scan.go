package kvadapter

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/valkey-io/valkey-go"
	"github.com/zeebo/xxh3"
)

// valkeyPage is about how many keys one SCAN returns.
const valkeyPage = 1000

// Scan implements Scanner.
func (v *valkeyStore) Scan(ctx context.Context, fn func(key []byte, stamp Stamp, size int) bool) error {
	return v.Sift(ctx, nil, fn)
}

// Sift implements Expirer. Only stamps and lengths are read, not values.
func (v *valkeyStore) Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp Stamp, size int) bool) error {
	s := v.site.Load()
	return s.list(ctx, func(c valkey.Client, names []string) (bool, error) {
		commands := make(valkey.Commands, 0, 2*len(names))
		kept := names[:0]
		for _, name := range names {
			if wanted == nil || wanted([]byte(name[len(s.options.prefix):])) {
				kept = append(kept, name)
				commands = append(commands, c.B().Getrange().Key(name).Start(0).End(memcachedStampSize-1).Build(), c.B().Strlen().Key(name).Build())
			}
		}
		if len(kept) == 0 {
			return true, nil
		}
		results, err := s.ask(ctx, c, commands...)
		if err != nil {
			return false, err
		}
		for i, name := range kept {
			head, err := results[2*i].AsBytes()
			size, failed := results[2*i+1].AsInt64()
			if isWrongType(err) {
				continue
			}
			err = cmp.Or(err, failed)
			if err != nil {
				return false, s.explain(ctx, err)
			}
			text, rec, ok := parseMemcachedRecord(head)
			if ok && text == nil && !fn([]byte(name[len(s.options.prefix):]), rec.Stamp, int(size)-memcachedStampSize) {
				return false, nil
			}
		}
		return true, nil
	})
}

// Keys implements Lister.
func (v *valkeyStore) Keys(ctx context.Context, fn func(key []byte) bool) error {
	s := v.site.Load()
	return s.list(ctx, func(_ valkey.Client, names []string) (bool, error) {
		for _, name := range names {
			if ctx.Err() != nil {
				return false, context.Cause(ctx)
			}
			if !fn([]byte(name[len(s.options.prefix):])) {
				return false, nil
			}
		}
		return true, nil
	})
}

// pageFunc receives names of records, and the client that reaches them wherever they are by now.
type pageFunc func(c valkey.Client, names []string) (more bool, err error)

// list calls fn with the names of all records, a page at a time, until it returns false. A server that resizes its
// table returns some names twice. To skip these duplicates, list keeps the hash of every name, which costs 8 bytes
// plus the map's overhead per name.
//
// A Cluster may move a key from a primary that is still to be listed to one that was already listed. So if slots
// moved, all primaries are listed once more.
func (s *valkeySite) list(ctx context.Context, fn pageFunc) error {
	seen := make(map[uint64]struct{})
	before, err := s.layout(ctx)
	if err != nil {
		return err
	}
	more, err := s.listOnce(ctx, before, seen, fn)
	if !more || err != nil || before.client.Mode() != valkey.ClientModeCluster {
		return err
	}
	after, err := s.layout(ctx)
	if err != nil {
		return err
	}
	if !before.moving && slices.Equal(before.slots, after.slots) {
		return nil
	}
	_, err = s.listOnce(ctx, after, seen, fn)
	return err
}

// listOnce passes fn the names on all primaries that are not in seen, and adds them to seen.
func (s *valkeySite) listOnce(ctx context.Context, l *valkeyLayout, seen map[uint64]struct{}, fn pageFunc) (more bool, err error) {
	for _, node := range l.primaries {
		for cursor := uint64(0); ; {
			scan := node.client.B().Scan().Cursor(cursor).Match(globEscape(s.options.prefix) + "*").Count(valkeyPage).Build()
			results, err := s.ask(ctx, node.client, scan)
			if err != nil {
				return false, err
			}
			page, err := results[0].AsScanEntry()
			if err != nil {
				return false, s.explain(ctx, err)
			}
			names := page.Elements[:0]
			for _, name := range page.Elements {
				h := xxh3.HashString(name)
				if _, again := seen[h]; !again {
					seen[h] = struct{}{}
					names = append(names, name)
				}
			}
			if more, err := fn(l.client, names); !more || err != nil {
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
