package oldfleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// This file tries what an import does, before the takeover that cannot be undone.

// provenKeys is how many keys of a server are tried. Some may be gone by the time that they are read.
const provenKeys = 100

// errUnreadable means that a server responds, and no item could be fetched from it.
var errUnreadable = errors.New("its items cannot be read")

// ProveImport lists keys at each server, and reads an item as an import would. With partial, a server may fail to respond
// or to list its keys, as the items that clients use can still be fetched from the others, or from itself. But at least one
// server must respond, and none may refuse the reads.
func (f *Fleet) ProveImport(ctx context.Context, partial bool) error {
	reads, listings := make([]error, len(f.Servers)), make([]error, len(f.Servers))
	var proving sync.WaitGroup
	for i, s := range f.Servers {
		proving.Go(func() {
			reads[i] = s.readOneOf(ctx, [][]byte{[]byte(TakeOverKey)}) // the server may be empty
			if reads[i] != nil {
				return
			}
			var keys [][]byte
			keys, listings[i] = s.someKeys(ctx, provenKeys)
			if listings[i] == nil {
				reads[i] = s.readOneOf(ctx, keys)
			}
		})
	}
	proving.Wait()
	isUnreadable := func(err error) bool { return errors.Is(err, errUnreadable) }
	if !slices.Contains(reads, nil) || slices.ContainsFunc(reads, isUnreadable) {
		return fmt.Errorf("no import is possible: %w", errors.Join(reads...))
	}
	if err := errors.Join(slices.Concat(reads, listings)...); err != nil && !partial {
		return fmt.Errorf("not all items can be copied: %w", err)
	}
	return nil
}

// readOneOf reads the first of some keys that exists.
func (s *Server) readOneOf(ctx context.Context, keys [][]byte) error {
	return s.inspect(ctx, func(c *conn) error {
		if err := c.learnRelease(inspectTimeout); err != nil {
			return err
		}
		missing := 0
		for _, key := range keys {
			if c.release.checkKey(key) != nil { // the import names such keys
				continue
			}
			look, get := Request{Verb: Look, Key: key}, Request{Verb: Get, Key: key}
			if _, err := c.exchange([]*Request{&look, &get}, inspectTimeout); err != nil {
				return err
			}
			if err := cmp.Or(look.Err, get.Err); err != nil {
				return fmt.Errorf("%w: %w", errUnreadable, err)
			}
			if look.Found {
				return nil
			}
			missing++
		}
		if missing == provenKeys {
			return fmt.Errorf("%w: it has listed %d keys, and finds none of them", errUnreadable, missing)
		}
		return nil
	})
}
