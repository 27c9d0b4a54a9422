package kvadapter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/pebble"
)

// servers is the interface that the memcached and Valkey backends both implement.
type servers interface {
	Fleet
	Managed
	Inheritor
	Statter
	// SiftKeys is Keys for the keys that wanted selects, or for all if it is nil. Other keys take no memory, which
	// matters when all shards list the same servers at once.
	SiftKeys(ctx context.Context, wanted, fn func(key []byte) bool) error
	TLSFilesInUse() []tlsfiles.Names
	// EachServer returns a list for each server in use, which has only that server.
	EachServer() []fleet.List
	// SingleServers returns the addresses of the current list that are known to stand for one server each.
	SingleServers() []string
}

// Shards gives each shard of a controller a backend of its own: no shard finds, lists or deletes the
// records of another. Servers are shared, with their connections, and a shard's keys have a prefix
// there. In memory and on disk each shard has a store, so that it is listed and removed at the cost
// of its own size.
type Shards struct {
	spec    string
	opts    []Option
	servers servers        // nil in memory and on disk
	onDisk  *pebble.Shared // nil unless on disk; the store of Whole may exist beside the others
}

// OpenShards is [Open] for a controller that may hold several shards.
func OpenShards(spec string, opts ...Option) (*Shards, error) {
	spec = strings.TrimSpace(spec)
	s := &Shards{spec: spec, opts: opts}
	if u, ok := asPebble(spec); ok {
		s.onDisk = pebble.NewShared(u)
		s.opts = append(slices.Clone(opts), func(o *options) { o.pebble.Shared = s.onDisk })
		return s, nil
	}
	b, err := Open(spec, opts...)
	if err != nil {
		return nil, err
	}
	s.servers, _ = b.(servers)
	if s.servers == nil {
		return s, b.Close()
	}
	return s, nil
}

// Fleet returns the servers, or nil if the backend has none.
func (s *Shards) Fleet() Fleet { return s.servers }

// TLSFiles returns the files of the servers in use, including former ones from which records are still being moved.
func (s *Shards) TLSFiles() []tlsfiles.Names {
	if s.servers == nil {
		return nil
	}
	return s.servers.TLSFilesInUse()
}

// External reports whether records are outside this process.
func (s *Shards) External() bool { return s.spec != "embedded" }

// Whole returns the backend of the only shard, which keeps it if it is adopted into a map, and the function that closes it.
func (s *Shards) Whole() (b Backend, closer func() error, err error) {
	if s.servers != nil {
		return s.servers, func() error { return nil }, nil
	}
	b, err = Open(s.spec, s.opts...)
	if err != nil {
		return nil, nil, err
	}
	return b, b.Close, nil
}

// Part returns the backend of a shard, which the caller closes. Shards are numbered from 1. held is the approximate
// number of shards on the controller; the memory of memtables is divided by it. share returns the fraction of the
// controller's items that this shard has, because servers can count only the records of all shards together.
func (s *Shards) Part(mark Mark, shard, held int, share func() float64) (Backend, error) {
	if s.servers != nil {
		return &part{s.servers, shard, mark.Prefix(shard), share}, nil
	}
	ofShard := func(o *options) {
		if shard != 0 {
			o.pebble.ShardDir, o.pebble.Shards = ShardDir(shard), held
		}
	}
	return Open(s.spec, append(slices.Clone(s.opts), ofShard)...)
}

// Remove removes the files of a shard that is closed. Shard 0 stands for the backend of [Shards.Whole]. Records on
// servers stay: see [Shards.Sweep].
func (s *Shards) Remove(shard int) error {
	dir, _ := PebbleDir(s.spec)
	switch {
	case dir == "":
		return nil
	case shard == 0:
		return os.RemoveAll(filepath.Join(dir, pebble.StoreDir))
	}
	return os.RemoveAll(filepath.Join(dir, ShardDir(shard)))
}

// ShardDir is the name of the directory of a shard.
func ShardDir(shard int) string { return fmt.Sprintf("shard-%04d", shard) }

// Sweep lists the servers once, and calls fn for each record of the shards that wanted selects. Shard 0 stands for
// the backend of [Shards.Whole]. fn receives a function that deletes the record. hash computes the hash of a key.
// Sweep stops at the first error of fn.
func (s *Shards) Sweep(ctx context.Context, mark Mark, hash func([]byte) attune.KeyHash, wanted func(shard int) bool, fn func(shard int, stamp Stamp, remove func() error) error) error {
	var failed error
	err := s.servers.Sift(ctx, func(name []byte) bool {
		shard, _ := mark.cut(name)
		return wanted(shard)
	}, func(name []byte, stamp Stamp, _ int) bool {
		shard, text := mark.cut(name)
		failed = fn(shard, stamp, func() error {
			return s.servers.Delete(ctx, attune.Key{Text: name, Hash: partHash(hash(text), shard)})
		})
		return failed == nil
	})
	return errors.Join(err, failed)
}

// Close releases what the shards share. Call it after all shards are closed.
func (s *Shards) Close() error {
	if s.onDisk != nil {
		s.onDisk.Close()
	}
	if s.servers == nil {
		return nil
	}
	return s.servers.Close()
}

// Mark is the byte that encloses the number of the shard in a key on a server, as in ~3~key. A cluster never changes it.
type Mark byte

const (
	// PartsOnly is the mark of a cluster in which all keys on servers have the prefix of a shard.
	PartsOnly Mark = '~'
	// BesideWhole is the mark of a cluster that has used [Shards.Whole], where a client's key ~3~key has no further prefix.
	// No text in UTF-8 contains this byte.
	BesideWhole Mark = 0xfe
)

// Prefix returns the beginning of the keys of a shard on a server.
func (m Mark) Prefix(shard int) []byte {
	return append(strconv.AppendInt([]byte{byte(m)}, int64(shard), 10), byte(m))
}

// cut returns the shard of a key on a server, or 0 if the key has no shard prefix, and the key without that
// prefix.
func (m Mark) cut(name []byte) (shard int, text []byte) {
	rest, marked := bytes.CutPrefix(name, []byte{byte(m)})
	number, text, ended := bytes.Cut(rest, []byte{byte(m)})
	if shard, err := strconv.ParseUint(string(number), 10, 16); marked && ended && err == nil && shard > 0 {
		return int(shard), text
	}
	return 0, name
}

// partHash mixes the shard into a hash, so that shards stay separate when memcached stores a key under its hash.
func partHash(h attune.KeyHash, shard int) attune.KeyHash {
	return attune.KeyHash{h[0], h[1] ^ uint64(shard)}
}

// part is the backend of one shard on shared servers.
type part struct {
	all    servers
	shard  int
	prefix []byte
	share  func() float64
}

var _ Managed = (*part)(nil)

// name returns the key under which the servers store a key of this shard.
func (p *part) name(key attune.Key) attune.Key {
	if key.Text != nil {
		key.Text = slices.Concat(p.prefix, key.Text)
	}
	key.Hash = partHash(key.Hash, p.shard)
	return key
}

func (p *part) Get(ctx context.Context, key attune.Key, buf []byte) (Record, error) {
	return p.all.Get(ctx, p.name(key), buf)
}

func (p *part) Put(ctx context.Context, key attune.Key, rec Record) error {
	return p.all.Put(ctx, p.name(key), rec)
}

func (p *part) Delete(ctx context.Context, key attune.Key) error {
	return p.all.Delete(ctx, p.name(key))
}

func (p *part) Close() error { return nil }

func (p *part) GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []Record, errs []error) {
	names := make([]attune.Key, len(keys))
	for i, key := range keys {
		names[i] = p.name(key)
	}
	p.all.GetMulti(ctx, names, large, recs, errs)
}

func (p *part) WriteMulti(ctx context.Context, writes []Write, errs []error) {
	named := slices.Clone(writes)
	for i := range named {
		named[i].Key = p.name(named[i].Key)
	}
	p.all.WriteMulti(ctx, named, errs)
}

func (p *part) Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp Stamp, size int) bool) error {
	return p.all.Sift(ctx, func(name []byte) bool {
		key, own := bytes.CutPrefix(name, p.prefix)
		return own && (wanted == nil || wanted(key))
	}, func(name []byte, stamp Stamp, size int) bool { return fn(name[len(p.prefix):], stamp, size) })
}

func (p *part) Scan(ctx context.Context, fn func(key []byte, stamp Stamp, size int) bool) error {
	return p.Sift(ctx, nil, fn)
}

func (p *part) Keys(ctx context.Context, fn func(key []byte) bool) error {
	own := func(name []byte) bool { return bytes.HasPrefix(name, p.prefix) }
	return p.all.SiftKeys(ctx, own, func(name []byte) bool { return fn(name[len(p.prefix):]) })
}

func (p *part) Items(ctx context.Context) (int64, error) {
	n, err := p.all.Items(ctx)
	return int64(float64(n) * p.share()), err
}

func (p *part) Restarts() int64 { return p.all.Restarts() }

func (p *part) Server(key attune.Key) int { return p.all.Server(p.name(key)) }

func (p *part) Takes(key attune.Key, size int) error { return p.all.Takes(p.name(key), size) }

func (p *part) Measure(ctx context.Context, maxAge time.Duration) (Measurement, error) {
	return p.all.Measure(ctx, maxAge)
}

func (p *part) Measured() Measurement { return p.all.Measured() }

func (p *part) Cost() Cost {
	cost, prefix := p.all.Cost(), len(p.prefix)
	return func(key, value int) int64 { return cost(prefix+key, value) }
}

func (p *part) Probe(ctx context.Context, wanted []Expected, errs []error) {
	named := slices.Clone(wanted)
	for i := range named {
		named[i].Key = p.name(named[i].Key)
	}
	p.all.Probe(ctx, named, errs)
}

func (p *part) Pin() (release func()) { return p.all.Pin() }

func (p *part) DeleteInherited(ctx context.Context, start Stamp, freed func(cost int64)) error {
	return p.all.DeleteInherited(ctx, start, freed)
}
