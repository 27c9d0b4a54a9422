package kvadapter

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/resource/diskspace"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter/internal/embedded"
	"github.com/attunekv/attune/kvadapter/internal/memcached"
	"github.com/attunekv/attune/kvadapter/internal/pebble"
	"github.com/attunekv/attune/kvadapter/internal/serverurl"
	"github.com/attunekv/attune/kvadapter/internal/valkey"
)

// What each backend implements. Callers find that out by type assertions.
var (
	_ interface {
		Memory
		Statter
	} = (*embedded.Store)(nil)
	_ interface {
		Backend
		Bounded
		Compactor
		Loader
		Scanner
		SelfRepairer
		Statter
		Syncer
	} = (*pebble.Store)(nil)
	_ servers = (*memcached.Store)(nil)
	_ servers = (*valkey.Store)(nil)
)

// Option is an optional setting for [Open].
type Option func(*options)

type options struct {
	tlsFiles func(tlsfiles.Names) (*tlsfiles.Files, error)
	pebble   pebble.Options
	spill    *spill.File
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	files    *memcached.FilePool
}

// Dial makes the memcached backend open its connections with dial, as for a simulated network. The backend then looks
// up no names. The connections must have deadlines and buffers: a batch is written before its responses are read.
func Dial(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// ServerFiles makes the memcached servers of all backends that are opened with this one Option share n open files.
// Each server gets a few, however small n is. loops is the number of event loops that have a [LoopReader].
func ServerFiles(n, loops int) Option {
	files := memcached.NewFilePool(n, loops)
	return func(o *options) { o.files = files }
}

// Log sets the backend's logger. By default nothing is logged.
func Log(l *zap.Logger) Option { return func(o *options) { o.pebble.Log = l } }

// Spill gives the backend a temporary file for long listings of keys.
func Spill(f *spill.File) Option { return func(o *options) { o.spill = f } }

// Disk gives a backend on disk the watch of the controller's disks.
func Disk(w *diskspace.Watch) Option { return func(o *options) { o.pebble.Disk = w } }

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
	o := options{pebble: pebble.Options{Log: zap.NewNop()}, tlsFiles: readTLSFiles}
	for _, opt := range opts {
		opt(&o)
	}
	spec = strings.TrimSpace(spec)
	if spec == "embedded" {
		return new(embedded.Store), nil
	}
	if memcached.HasScheme(spec) {
		s, err := memcached.Open(spec, memcached.Options{TLSFiles: o.tlsFiles, Spill: o.spill, Dial: o.dial, Files: o.files})
		return unlessFailed(s, err)
	}
	if valkey.HasScheme(spec) {
		s, err := valkey.Open(spec, valkey.Options{TLSFiles: o.tlsFiles, Spill: o.spill})
		return unlessFailed(s, err)
	}
	if rest, ok := strings.CutPrefix(spec, "pebble://"); ok {
		p, err := pebble.ParseURL(rest)
		if err != nil {
			return nil, fmt.Errorf("backend %q: %w", WithoutPassword(spec), err)
		}
		s, err := pebble.Open(p, o.pebble)
		if err != nil {
			return nil, fmt.Errorf("backend %q: %w", spec, err)
		}
		return s, nil
	}
	return nil, fmt.Errorf("unknown backend %q: choose embedded, memcached://host:port[,host:port...], valkey://host:port or pebble:///dir", WithoutPassword(spec))
}

// readTLSFiles reads TLS files once.
func readTLSFiles(names tlsfiles.Names) (*tlsfiles.Files, error) {
	f, err := tlsfiles.Open(names, func(error) {})
	if err == nil {
		f.Close()
	}
	return f, err
}

// unlessFailed keeps a store that could not be opened from becoming a Backend that is not nil.
func unlessFailed(b Backend, err error) (Backend, error) {
	if err != nil {
		return nil, err
	}
	return b, nil
}

// WithoutPassword returns a URL for messages: dots replace its login, and all that follows an option
// such as password=. A URL that has neither is returned as it is.
func WithoutPassword(spec string) string { return serverurl.WithoutPassword(spec) }

// RefusePassword returns an error if a URL seems to contain a password. The error does not repeat the URL.
func RefusePassword(spec string) error { return errors.Unwrap(serverurl.Refusal(spec, nil)) }
