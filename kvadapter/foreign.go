package kvadapter

import (
	"context"
	"net"

	"github.com/attunekv/attune/kvadapter/internal/memcached"
)

// ForeignMemcached is the URL of one memcached server that holds the items of other programs, with the options of [Open].
// Its login is that of the text protocol, and not SASL: after SASL, a server neither lists its keys nor tells when they expire.
// Each method reads the files that the URL names, so these can be replaced at any time.
type ForeignMemcached string

func (spec ForeignMemcached) open() (*memcached.Store, error) {
	return memcached.Open(string(spec), memcached.Options{TLSFiles: readTLSFiles, TextLogin: true})
}

// Check returns why the URL or its files are invalid, or nil. It contacts no server.
func (spec ForeignMemcached) Check() error {
	s, err := spec.open()
	if err != nil {
		return err
	}
	return s.Close()
}

// Handshake sets up TLS and the login on a new connection to the server, within the deadline of ctx. It closes nc if that fails.
func (spec ForeignMemcached) Handshake(ctx context.Context, nc net.Conn) (net.Conn, error) {
	s, err := spec.open()
	if err != nil {
		nc.Close()
		return nil, err
	}
	defer s.Close()
	return s.Handshake(ctx, nc)
}

// Keys calls fn with the key of every item, until fn returns false. It returns the same errors as a [Scanner].
func (spec ForeignMemcached) Keys(ctx context.Context, fn func(key []byte) bool) error {
	s, err := spec.open()
	if err != nil {
		return err
	}
	defer s.Close()
	return s.ForeignKeys(ctx, fn)
}

// Items returns the number of items.
func (spec ForeignMemcached) Items(ctx context.Context) (int64, error) {
	s, err := spec.open()
	if err != nil {
		return 0, err
	}
	defer s.Close()
	return s.Items(ctx)
}
