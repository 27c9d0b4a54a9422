package kvadapter

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/rawio"
	"github.com/attunekv/attune/internal/typed"
)

// valkeyStore keeps records in Valkey or Redis: one server, one that Sentinels watch, or a
// Cluster. A record is the stamp and the value in a string, under the key's text behind a
// prefix.
//
// The client library pipelines concurrent calls, follows redirections and promotions, and repeats
// commands whose connection broke: a Put or Delete made twice is the same as made once. One that
// timed out may still happen later; its stamp is old then, so the record counts as missing.
type valkeyStore struct {
	open *options
	site atomic.Pointer[valkeySite]

	mu    sync.Mutex // held while site is replaced; guards watch
	watch func(addr string, why error)
}

var (
	_ Keeper  = (*valkeyStore)(nil)
	_ Statter = (*valkeyStore)(nil)
	_ Fleet   = (*valkeyStore)(nil)
)

// valkeySite is the server or servers of a URL, with one client.
type valkeySite struct {
	serverState
	options valkeyOptions
	tls     func(host string) *tls.Config // nil: plain text
	census  valkeyCensus

	dialing sync.Mutex // held while a client is made
	tried   time.Time  // when the last attempt ended
	failure error      // why it failed
	client  atomic.Pointer[valkey.Client]
	closed  bool
	retired atomic.Bool // no connection is made
	conns   sync.Map    // the open ones, *valkeyConn
}

func newValkey(spec string, o *options) (Backend, error) {
	v := &valkeyStore{open: o}
	if err := v.Reconfigure(spec); err != nil {
		return nil, err
	}
	return v, nil
}

// Reconfigure implements Fleet.
func (v *valkeyStore) Reconfigure(spec string) error {
	o, err := parseValkey(spec)
	if err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	old := v.site.Load()
	if old != nil && old.options == o {
		return nil
	}
	s := &valkeySite{options: o}
	if o.tls {
		files, err := v.open.tlsFiles(o.files)
		if err != nil {
			return fmt.Errorf("backend %s: %w", o.name, err)
		}
		s.tls = files.Client
	}
	s.open(o.name, s.ping)
	s.watchWith(v.watch)
	v.site.Store(s)
	if old != nil {
		old.close()
	}
	return nil
}

// Watch implements Fleet.
func (v *valkeyStore) Watch(fn func(addr string, why error)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.watch = fn
	v.site.Load().watchWith(fn)
}

// Servers implements Fleet. The servers of a Cluster count as one.
func (v *valkeyStore) Servers() []Server { return []Server{v.site.Load().status()} }

// Server implements Batcher.
func (v *valkeyStore) Server(attune.Key) int { return 0 }

// Takes implements Keeper. The limit of Valkey is above that of any value.
func (v *valkeyStore) Takes(attune.Key, int) error { return nil }

// Stats implements Statter.
func (v *valkeyStore) Stats() []Stat { return v.site.Load().stats(0) }

// Close implements Backend.
func (v *valkeyStore) Close() error {
	v.site.Load().close()
	return nil
}

// Get implements Backend.
func (v *valkeyStore) Get(ctx context.Context, key attune.Key, buf []byte) (Record, error) {
	return getOne(ctx, v, key, buf)
}

// GetMulti implements Batcher.
func (v *valkeyStore) GetMulti(ctx context.Context, keys []attune.Key, recs []Record, errs []error) {
	if len(keys) == 0 {
		return
	}
	s := v.site.Load()
	s.gets.Add(int64(len(keys)))
	results, err := s.run(ctx, 0, func(b valkey.Builder) valkey.Commands {
		commands := make(valkey.Commands, len(keys))
		size := 0
		for i := range keys {
			size += len(s.options.prefix) + len(keys[i].Text)
		}
		words := make(valkeyWords, 0, size)
		for i := range keys {
			commands[i] = b.Get().Key(s.key(&words, keys[i].Text)).Build()
		}
		return commands
	})
	for i := range keys {
		if recs[i], errs[i] = (Record{}), err; err == nil {
			recs[i], errs[i] = s.record(ctx, &results[i])
		}
	}
}

func (s *valkeySite) record(ctx context.Context, result *valkey.ValkeyResult) (Record, error) {
	raw, err := result.AsBytes()
	if err != nil && !notText(err) {
		return Record{}, s.explain(ctx, err)
	}
	text, rec, ok := parseMemcachedRecord(raw)
	if !ok || text != nil {
		s.foreign.Add(1)
		return Record{}, ErrNotFound
	}
	s.hits.Add(1)
	return rec, nil
}

// notText reports whether err means that a foreign key, such as a list, has the name of a record.
func notText(err error) bool {
	reply, ok := valkey.IsValkeyErr(err)
	return ok && strings.HasPrefix(reply.Error(), "WRONGTYPE ")
}

// Put implements Backend.
func (v *valkeyStore) Put(ctx context.Context, key attune.Key, rec Record) error {
	return writeOne(ctx, v, Write{Key: key, Record: rec})
}

// Delete implements Backend.
func (v *valkeyStore) Delete(ctx context.Context, key attune.Key) error {
	return writeOne(ctx, v, Write{Key: key, Delete: true})
}

// WriteMulti implements Batcher.
func (v *valkeyStore) WriteMulti(ctx context.Context, writes []Write, errs []error) {
	s := v.site.Load()
	size, sent := 0, make([]int, 0, len(writes))
	for i := range writes {
		if errs[i] = nil; !writes[i].nothing() {
			size += len(writes[i].Record.Value)
			sent = append(sent, i)
		}
	}
	if len(sent) == 0 {
		return
	}
	results, err := s.run(ctx, size, func(b valkey.Builder) valkey.Commands {
		commands := make(valkey.Commands, len(sent))
		all := size
		for _, i := range sent {
			all += len(s.options.prefix) + len(writes[i].Key.Text) + memcachedStampSize
		}
		words := make(valkeyWords, 0, all)
		for n, i := range sent {
			commands[n] = s.command(b, &words, &writes[i]).ToRetryable()
		}
		return commands
	})
	for n, i := range sent {
		if errs[i] = err; err != nil {
			continue
		}
		if failed := results[n].Error(); failed != nil {
			errs[i] = s.explain(ctx, failed)
		} else if writes[i].Renew {
			if found, _ := results[n].AsInt64(); found == 0 {
				errs[i] = ErrNotFound
			}
		}
	}
}

// valkeyForever stands for no expiry where the reply must show whether the record exists: that of
// PERSIST does not.
const valkeyForever = 100 * 365 * 24 * time.Hour

func (s *valkeySite) command(b valkey.Builder, words *valkeyWords, w *Write) valkey.Completed {
	key := s.key(words, w.Key.Text)
	keep := max(w.Keep, 0)
	if 0 < keep && keep < time.Millisecond {
		keep = time.Millisecond
	}
	switch {
	case w.Delete:
		s.deletes.Add(1)
		return b.Unlink().Key(key).Build()
	case w.Renew:
		s.renewals.Add(1)
		if keep == 0 {
			keep = valkeyForever
		}
		return b.Pexpire().Key(key).Milliseconds(keep.Milliseconds()).Build()
	}
	s.puts.Add(1)
	start := len(*words)
	*words = append(appendStamp(*words, memcachedPlain, w.Record.Stamp), w.Record.Value...)
	value := b.Set().Key(key).Value(valkey.BinaryString((*words)[start:]))
	if keep == 0 {
		return value.Build()
	}
	return value.PxMilliseconds(keep.Milliseconds()).Build()
}

// valkeyWords is the memory of the words of a batch: one allocation instead of two for each
// command. It is only appended to, and never used again, as the client may still send a command
// that its caller has given up.
type valkeyWords []byte

// key appends the name of a record, and returns it.
func (s *valkeySite) key(words *valkeyWords, text []byte) string {
	start := len(*words)
	*words = append(append(*words, s.options.prefix...), text...)
	return valkey.BinaryString((*words)[start:])
}

// valkeyStride is the number of bytes for which a batch gets one more timeout.
const valkeyStride = 1 << 20

// run sends commands together, with size bytes of values. It returns their results, or why
// none was sent; the results have the errors of the connection.
func (s *valkeySite) run(ctx context.Context, size int, build func(valkey.Builder) valkey.Commands) ([]valkey.ValkeyResult, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if err := s.refused(1); err != nil {
		return nil, err
	}
	start := time.Now()
	limited, cancel := context.WithTimeout(ctx, s.options.timeout*time.Duration(1+size/valkeyStride))
	defer cancel()
	client, err := s.connect()
	if err != nil {
		why := s.explain(ctx, err)
		s.errors.Add(1)
		s.failed(1, why)
		return nil, why
	}
	results := client.DoMulti(limited, build(client.B())...)
	took := time.Since(start)
	s.latency.add(len(results), took)
	silent := 0
	for i := range results {
		if err = results[i].NonValkeyError(); err != nil {
			silent++
		} else if reply := results[i].Error(); reply != nil && !valkey.IsValkeyNil(reply) && !notText(reply) {
			s.errors.Add(1)
		}
	}
	s.errors.Add(int64(silent))
	switch {
	case silent < len(results):
		s.answered(start.Add(took))
	case ctx.Err() == nil && !s.answeredSince(start):
		s.failed(silent, s.explain(ctx, err))
	}
	return results, nil
}

// connect returns the client, which it makes before the first use. Callers that wait for one
// attempt share its failure.
func (s *valkeySite) connect() (valkey.Client, error) {
	if c := s.client.Load(); c != nil {
		return *c, nil
	}
	began := time.Now()
	s.dialing.Lock()
	defer s.dialing.Unlock()
	if c := s.client.Load(); c != nil {
		return *c, nil
	}
	switch {
	case s.closed:
		return nil, valkey.ErrClosing
	case s.tried.After(began):
		return nil, s.failure
	}
	client, err := valkey.NewClient(s.clientOptions())
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		if s.tls == nil {
			err = denied("it closed a new connection: does it want TLS (valkeys://)?")
		} else {
			err = denied("it closed a new connection: does it want a client's certificate (cert=..&key=..)?")
		}
	}
	s.tried, s.failure = time.Now(), err
	if err != nil {
		return nil, err
	}
	s.client.Store(&client)
	return client, nil
}

// sentinelRefresh is how often Sentinels are asked for the primary, besides what they announce: a
// client that missed a promotion would stay with the former primary.
const sentinelRefresh = 5 * time.Second

func (s *valkeySite) clientOptions() valkey.ClientOption {
	o := &s.options
	conf := valkey.ClientOption{
		InitAddress: strings.Split(o.servers, ","),
		SelectDB:    o.database,
		ClientName:  "attune",
		Dialer:      net.Dialer{Timeout: o.timeout},
		// Commands have deadlines; this is for idle connections.
		ConnWriteTimeout:    10 * o.timeout,
		DisableCache:        true,
		PipelineMultiplex:   1,
		ReadBufferEachConn:  64 << 10,
		WriteBufferEachConn: 64 << 10,
		Sentinel:            valkey.SentinelOption{MasterSet: o.master, TopologyRefreshInterval: sentinelRefresh},
		DialCtxFn:           s.dial,
	}
	if o.passwordFile != "" {
		conf.AuthCredentialsFn = func(valkey.AuthCredentialsContext) (valkey.AuthCredentials, error) {
			password, err := typed.Word(o.passwordFile)
			return valkey.AuthCredentials{Username: o.user, Password: password}, err
		}
	}
	return conf
}

// valkeyConn is a connection of the client. A client of a Cluster that is closed while it looks
// for its members leaves some open, and makes others, so the site ends them.
type valkeyConn struct {
	net.Conn
	site *valkeySite
}

// Close implements net.Conn.
func (c *valkeyConn) Close() error {
	c.site.conns.Delete(c)
	return c.Conn.Close()
}

// dial implements DialCtxFn of the client.
func (s *valkeySite) dial(ctx context.Context, addr string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
	nc, err := s.reach(ctx, addr, d)
	if err != nil {
		return nil, err
	}
	c := &valkeyConn{nc, s}
	s.conns.Store(c, nil)
	if s.retired.Load() { // close may have missed it
		c.Close()
		return nil, valkey.ErrClosing
	}
	return c, nil
}

// reach opens a connection, with TLS if the URL requires it.
func (s *valkeySite) reach(ctx context.Context, addr string, d *net.Dialer) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, s.options.timeout)
	defer cancel()
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	nc = rawio.Conn(nc)
	if s.tls == nil {
		return nc, nil
	}
	host, _, _ := net.SplitHostPort(addr) // which was dialled
	conn := tls.Client(nc, s.tls(host))
	var plain tls.RecordHeaderError
	if err = conn.HandshakeContext(ctx); err == nil {
		return &tlsConn{conn}, nil
	}
	nc.Close()
	switch {
	case errors.As(err, &plain):
		return nil, denied("it does not speak TLS: use valkey://")
	case ctx.Err() != nil: // a server without TLS waits for the end of a line
		return nil, denied("no TLS within the timeout: does it speak TLS?")
	}
	return nil, denied(fmt.Sprintf("no TLS: %v", err))
}

// explain returns an error of the client as the Backend interface has it.
func (s *valkeySite) explain(ctx context.Context, err error) error {
	reply, replied := valkey.IsValkeyErr(err)
	var op *net.OpError
	var no denied
	switch {
	case valkey.IsValkeyNil(err):
		return ErrNotFound
	case replied && strings.HasPrefix(reply.Error(), "OOM "):
		return fmt.Errorf("backend %s: %w: raise its maxmemory, or set a maxmemory-policy that evicts", s.options.name, ErrFull)
	case replied:
		return s.unavailable(fmt.Sprintf("it answered %.120q", reply.Error()))
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.As(err, &no):
		return s.unavailable(no.Error())
	case errors.Is(err, context.DeadlineExceeded):
		return s.unavailable(fmt.Sprintf("no answer within %v", s.options.timeout))
	case errors.As(err, &op):
		return s.unavailable(op.Err.Error())
	}
	return s.unavailable(err.Error())
}

// ping probes the server.
func (s *valkeySite) ping() error {
	ctx, cancel := context.WithTimeout(context.Background(), s.options.timeout)
	defer cancel()
	client, err := s.connect()
	if err != nil {
		return err
	}
	err = client.Do(ctx, client.B().Ping().Build()).Error()
	if reply, ok := valkey.IsValkeyErr(err); ok && !strings.HasPrefix(reply.Error(), "LOADING") {
		return nil
	}
	return err
}

func (s *valkeySite) close() {
	s.tasks.close()
	s.dialing.Lock()
	defer s.dialing.Unlock()
	s.closed = true
	if c := s.client.Load(); c != nil {
		(*c).Close()
	}
	s.retired.Store(true)
	// Calls in progress get their time. A deadline would not do: the client library clears it.
	time.AfterFunc(s.options.timeout, func() {
		for c := range s.conns.Range {
			c.(*valkeyConn).Close()
		}
	})
}
