package kvadapter

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/diskspace"
	"github.com/attunekv/attune/internal/spill"
	"github.com/attunekv/attune/internal/tlsfiles"
	"github.com/attunekv/attune/kvadapter/internal/embedded"
)

// What each backend implements. Callers find that out by type assertions.
var (
	_ interface {
		Memory
		Statter
	} = (*embedded.Store)(nil)
)

// Option is an optional setting for [Open].
type Option func(*options)

type options struct {
	log         *zap.Logger
	tlsFiles    func(tlsfiles.Names) (*tlsfiles.Files, error)
	shard, held int // see Shards.Part
	compactions *compactionSlots
	cache       *pebble.Cache
	spill       *spill.File
	disk        *diskspace.Watch
	dial        dialFunc
	files       *filePool
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// Dial makes the memcached backend open its connections with dial, as for a simulated network. The backend then looks
// up no names. The connections must have deadlines and buffers: a batch is written before its responses are read.
func Dial(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// Log sets the backend's logger. By default nothing is logged.
func Log(l *zap.Logger) Option { return func(o *options) { o.log = l } }

// Spill gives the backend a temporary file for long listings of keys.
func Spill(f *spill.File) Option { return func(o *options) { o.spill = f } }

// Disk gives a backend on disk the watch of the controller's disks.
func Disk(w *diskspace.Watch) Option { return func(o *options) { o.disk = w } }

// TLSFiles makes the backend get its TLS files from open. The caller of TLSFiles is responsible for closing them.
// Without this option, the files are read once.
func TLSFiles(open func(tlsfiles.Names) (*tlsfiles.Files, error)) Option {
	return func(o *options) { o.tlsFiles = open }
}

// Open opens the backend that spec names:
//
//	embedded                                            memory of this process
//	memcached://host:port[,host:port...][?timeout=..&max_idle=..]
//	memcacheds://[user@]host:port[,...][?password_file=..&ca=..&cert=..&key=..]  by TLS
//	valkey://host:port[,host:port...][/db][?master=..]  Valkey or Redis: one, a Cluster, or Sentinels; valkeys:// by TLS
//	pebble:///dir[?size=..&cache=..&reserve=..]         files on this machine
//
// It contacts no server, so it fails only on an invalid spec, or a directory that cannot be used: a
// server that is down now may be up when it is first needed.
func Open(spec string, opts ...Option) (Backend, error) {
	o := options{log: zap.NewNop(), tlsFiles: func(names tlsfiles.Names) (*tlsfiles.Files, error) {
		f, err := tlsfiles.Open(names, func(error) {})
		if err == nil {
			f.Close()
		}
		return f, err
	}}
	for _, opt := range opts {
		opt(&o)
	}
	spec = strings.TrimSpace(spec)
	if spec == "embedded" {
		return new(embedded.Store), nil
	}
	if strings.HasPrefix(spec, memcachedScheme) || strings.HasPrefix(spec, memcachedTLSScheme) {
		return newMemcached(spec, &o)
	}
	if scheme, _, ok := strings.Cut(spec, "://"); ok {
		if _, known := valkeySchemes[scheme]; known {
			return newValkey(spec, &o)
		}
	}
	if rest, ok := strings.CutPrefix(spec, "pebble://"); ok {
		p, err := parsePebble(rest)
		if err != nil {
			return nil, fmt.Errorf("backend %q: %w", WithoutPassword(spec), err)
		}
		p.sharedCache, p.disk = o.cache, o.disk
		if o.shard != 0 {
			p.dir, p.shares = filepath.Join(filepath.Dir(p.dir), ShardDir(o.shard), pebbleStoreDir), int64(o.held)
			p.compactions = o.compactions
		}
		s, err := newPebble(p, o.log)
		if err != nil {
			return nil, fmt.Errorf("backend %q: %w", spec, err)
		}
		return s, nil
	}
	return nil, fmt.Errorf("unknown backend %q: choose embedded, memcached://host:port[,host:port...], valkey://host:port or pebble:///dir", WithoutPassword(spec))
}
