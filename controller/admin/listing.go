package admin

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/transport/wire"
)

// listing is a request to read shards.
type listing struct {
	What   string
	Shards []int  // exactly one, except for a watch
	Prefix []byte // the key prefix of a watch
}

const (
	listItems   = "items"   // a snapshot
	listKeys    = "keys"    // a stream of gob-encoded values of type listed
	listChanges = "changes" // a stream of gob-encoded values of type watchMessage
)

// errMoved ends a listing of a shard that this controller does not serve.
var errMoved = errors.New(errElsewhere)

// local returns the replica of a shard that clients use here, or nil. Shard 0 is the only shard of an unsharded
// cluster.
func (a *Server) local(number int) *shard.Shard {
	all, s := a.c.Shards(), a.c.Sharding()
	switch {
	case s == nil && number == 0 && all != nil:
		return all[0]
	case s == nil:
		return nil
	}
	return s.Local(number)
}

// serveListing writes the listing that request describes to w. It handles wire.StreamShards.
func (a *Server) serveListing(ctx context.Context, _ uint64, request []byte, w io.Writer) error {
	var l listing
	if err := json.Unmarshal(request, &l); err != nil || len(l.Shards) == 0 {
		return errors.New("malformed request for a listing")
	}
	sh := a.local(l.Shards[0])
	switch {
	case sh == nil:
		return errMoved
	case l.What == listItems:
		return a.saveShard(ctx, sh, func() io.Writer { return w })
	case l.What == listChanges:
		return a.sendChanges(ctx, &l, w)
	case l.What != listKeys:
		return fmt.Errorf("unknown listing %q: run the same release on all controllers", l.What)
	}
	out := gob.NewEncoder(w)
	var failed error
	err := a.scanShard(ctx, sh, func(key []byte, it attune.Item) bool {
		failed = out.Encode(listed{key, it})
		return failed == nil
	})
	return cmp.Or(failed, err)
}

// list requests a listing from a controller, which may be this one, and passes it to read.
func (a *Server) list(ctx context.Context, holder uint64, l listing, read func(*bufio.Reader) error) error {
	if c := a.c.Cluster(); holder != c.ID() {
		r, err := c.Stream(ctx, holder, wire.StreamShards, encode(l))
		if err != nil {
			return err
		}
		defer r.Close()
		return read(bufio.NewReader(r))
	}
	var writing sync.WaitGroup
	defer writing.Wait()
	r, w := io.Pipe()
	defer r.Close()
	writing.Go(func() {
		out := bufio.NewWriter(w)
		w.CloseWithError(cmp.Or(a.serveListing(ctx, holder, encode(l), out), out.Flush()))
	})
	return read(bufio.NewReader(r))
}

// eachShard passes a listing of each shard to read. It tries the holders of a shard in order, and uses the first holder
// that begins to send the listing.
func (a *Server) eachShard(ctx context.Context, s Sharding, what string, read func(io.Reader) error) error {
	all := s.Numbers()
	for _, shard := range all {
		err, begun := errors.New("no controller holds it"), false
		for _, holder := range s.Holders(shard) {
			err = a.list(ctx, holder, listing{What: what, Shards: []int{shard}}, func(r *bufio.Reader) error {
				if _, err := r.Peek(1); err != nil && err != io.EOF {
					return err
				}
				begun = true
				return read(r)
			})
			if begun {
				break
			}
		}
		if err != nil {
			return fmt.Errorf("shard %d: %w", shard, err)
		}
	}
	if !slices.Equal(all, s.Numbers()) {
		return errors.New("a keyspace has changed meanwhile: retry")
	}
	return nil
}

// hidden reports whether clients cannot reach an item of a replica: it is internal, or a copy made by
// a migration.
func (a *Server) hidden(sh *shard.Shard, key []byte) bool {
	return a.o.Internal(key) || (sh.Number > 0 && a.c.Sharding().Number(key) != sh.Number)
}

// listed is an item without its value.
type listed struct {
	Key  []byte
	Item attune.Item
}

// Scan calls fn for the live items of the whole cluster, without their values and in no particular order, until fn
// returns false. The key is valid only during the call. After an error, some shards have not been scanned.
func (a *Server) Scan(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	if sh := a.local(0); sh != nil {
		return a.scanShard(ctx, sh, fn)
	}
	enough := errors.New("fn has returned false")
	err := a.eachShard(ctx, a.c.Sharding(), listKeys, func(r io.Reader) error {
		for in := gob.NewDecoder(r); ; {
			var l listed
			switch err := in.Decode(&l); {
			case err == io.EOF:
				return nil
			case err != nil:
				return err
			case !fn(l.Key, l.Item):
				return enough
			}
		}
	})
	if errors.Is(err, enough) {
		return nil
	}
	return err
}

// scanShard calls fn for the live items of a local replica that clients can reach, until fn returns false.
func (a *Server) scanShard(ctx context.Context, sh *shard.Shard, fn func(key []byte, it attune.Item) bool) error {
	now := sh.Engine.Now()
	return sh.Replica.Scan(ctx, func(key []byte, it attune.Item) bool {
		return !it.Live(now) || a.hidden(sh, key) || fn(key, it)
	})
}
