package valkey

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/servers/serveraddr"
	"github.com/attunekv/attune/internal/transport/rawio"
)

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

// topologyRefresh is how often Sentinels are asked for the primary, and a Cluster for its members, in addition to
// their own announcements. A client that missed a promotion would stay with the former primary, and an idle one
// would not learn of a new primary.
const topologyRefresh = 5 * time.Second

// sentinelMark is the TLS configuration that the client passes to dial for a Sentinel. Only the identity of the
// pointer is used.
var sentinelMark = new(tls.Config)

func (s *valkeySite) clientOptions() valkey.ClientOption {
	o := &s.options
	conf := valkey.ClientOption{
		InitAddress: strings.Split(o.servers, ","),
		SelectDB:    o.database,
		ClientName:  "attune",
		Dialer:      net.Dialer{Timeout: o.Timeout},
		// Commands have deadlines; this is for idle connections.
		ConnWriteTimeout:    10 * o.Timeout,
		DisableCache:        true,
		PipelineMultiplex:   1,
		ReadBufferEachConn:  64 << 10,
		WriteBufferEachConn: 64 << 10,
		ClusterOption:       valkey.ClusterOption{ShardsRefreshInterval: topologyRefresh},
		Sentinel: valkey.SentinelOption{
			MasterSet:               o.master,
			Dialer:                  net.Dialer{Timeout: o.Timeout},
			TLSConfig:               sentinelMark,
			TopologyRefreshInterval: topologyRefresh,
		},
		DialCtxFn:         s.dial,
		AuthCredentialsFn: credentials,
	}
	if s.tls != nil {
		// dial has its own configuration. But without this one, the client connects to the plain
		// ports that a Cluster of Valkey 8 announces beside those for TLS.
		conf.TLSConfig = new(tls.Config)
	}
	return conf
}

func (s *valkeySite) TLSFiles() (tlsfiles.Names, bool) { return s.options.Files, s.options.TLS }

// valkeyLogin is a user, which may be the default one, and the file with its password. The zero
// value means no login.
type valkeyLogin struct{ user, passwordFile string }

// valkeyAddr is the remote address of a connection, and its login. The client has one function for
// the credentials of servers and Sentinels, and passes it only the address.
type valkeyAddr struct {
	net.Addr
	login valkeyLogin
}

// credentials implements AuthCredentialsFn of the client. It reads the file for each connection, so
// a new password needs no restart.
func credentials(c valkey.AuthCredentialsContext) (valkey.AuthCredentials, error) {
	login := c.Address.(valkeyAddr).login
	if login.passwordFile == "" {
		return valkey.AuthCredentials{}, nil
	}
	password, err := userinput.Word(login.passwordFile)
	return valkey.AuthCredentials{Username: login.user, Password: password}, err
}

// valkeyConn is a connection of the client, which the site tracks so that it can close it. If a Cluster client is
// closed while it discovers its members, it leaves some connections open and even opens new ones.
type valkeyConn struct {
	net.Conn
	site   *valkeySite
	dialer *serveraddr.Dialer
	login  valkeyLogin
}

// RemoteAddr implements net.Conn.
func (c *valkeyConn) RemoteAddr() net.Addr { return valkeyAddr{c.Conn.RemoteAddr(), c.login} }

// Close implements net.Conn.
func (c *valkeyConn) Close() error {
	c.site.conns.Delete(c)
	return c.Conn.Close()
}

// dial implements DialCtxFn of the client.
func (s *valkeySite) dial(ctx context.Context, addr string, _ *net.Dialer, mark *tls.Config) (net.Conn, error) {
	d := s.dialerOf(addr)
	nc, err := s.dialSocket(ctx, addr, d)
	if err != nil {
		return nil, err
	}
	c := &valkeyConn{nc, s, d, s.options.login()}
	if mark == sentinelMark {
		c.login, err = s.sentinelLogin(nc)
		if err != nil {
			nc.Close()
			return nil, err
		}
	}
	s.conns.Store(c, nil)
	if s.retired.Load() { // close may have missed it
		c.Close()
		return nil, valkey.ErrClosing
	}
	s.closeOutdated()
	return c, nil
}

// dialerOf returns the Dialer for a server of the URL, or for one that a Cluster or a Sentinel has announced by its name.
func (s *valkeySite) dialerOf(addr string) *serveraddr.Dialer {
	if _, err := netip.ParseAddrPort(addr); err == nil {
		return new(serveraddr.Dialer) // it has nothing to remember
	}
	d, _ := s.dialers.LoadOrStore(addr, new(serveraddr.Dialer))
	return d.(*serveraddr.Dialer)
}

// ResolveWith is for tests. It has the name of the URL's only server looked up by r.
func (v *Store) ResolveWith(r *net.Resolver) {
	site := v.Current()
	site.dialerOf(site.options.servers).Names.DNS = r
}

// closeOutdated closes the connections to an address that their server's name no longer leads to.
func (s *valkeySite) closeOutdated() {
	for conn := range s.conns.Range {
		if c := conn.(*valkeyConn); c.dialer.Outdated(c.Conn.RemoteAddr()) {
			c.Close()
		}
	}
}

// sentinelLogin returns the login for a new connection to a Sentinel. If Sentinels have no login of their own, the
// servers' login is used, but only for a Sentinel that requires a login: a Sentinel without users would reject it.
func (s *valkeySite) sentinelLogin(nc net.Conn) (valkeyLogin, error) {
	o := &s.options
	if o.sentinel.passwordFile != "" || o.PasswordFile == "" {
		return o.sentinel, nil
	}
	if err := nc.SetDeadline(time.Now().Add(o.Timeout)); err != nil {
		return valkeyLogin{}, err
	}
	if _, err := io.WriteString(nc, "PING\r\n"); err != nil {
		return valkeyLogin{}, err
	}
	reply, err := bufio.NewReader(nc).ReadSlice('\n') // nothing follows it
	if err != nil {
		return valkeyLogin{}, err
	}
	var login valkeyLogin
	if reply[0] == '-' {
		login = o.login()
	}
	return login, nc.SetDeadline(time.Time{})
}

// dialSocket opens a connection, with TLS if the URL requires it.
func (s *valkeySite) dialSocket(ctx context.Context, addr string, d *serveraddr.Dialer) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, s.options.Timeout)
	defer cancel()
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	nc = rawio.Conn(nc)
	if s.tls == nil {
		return nc, nil
	}
	host, _, _ := net.SplitHostPort(addr) // cannot fail: addr was just dialled
	conn := tls.Client(nc, s.tls(host))
	var plain tls.RecordHeaderError
	err = conn.HandshakeContext(ctx)
	if err == nil {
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

// denied is the error for a failed TLS handshake or login. The server may still be up.
type denied string

func (d denied) Error() string { return string(d) }

// tlsConn closes without close_notify, which would block if the server does not read.
type tlsConn struct{ *tls.Conn }

func (c *tlsConn) Close() error { return c.NetConn().Close() }

// valkeyProbeKey follows the prefix in the key that probes delete. No record has it.
const valkeyProbeKey = "\x00attune probe"

// ping probes the server. Outside a Cluster the probe is a write, which a replica rejects.
func (s *valkeySite) ping() error {
	ctx, cancel := context.WithTimeout(s.Tasks.Context(), s.options.Timeout)
	defer cancel()
	client, err := s.connect()
	if err != nil {
		return err
	}
	probe := client.B().Ping().Build()
	if client.Mode() != valkey.ClientModeCluster {
		probe = client.B().Unlink().Key(s.options.prefix + valkeyProbeKey).Build().ToRetryable()
	}
	err = client.Do(ctx, probe).Error()
	_, replied := valkey.IsValkeyErr(err)
	switch {
	case readOnly(err):
		s.leaveReplica(client)
	case replied && !hasCode(err, "LOADING"):
		return nil
	}
	return err
}

// leaveReplica closes the connections to a single server that is a replica. After a failover, its name or address
// may lead new connections to the new primary. A client that uses Sentinels switches by itself.
func (s *valkeySite) leaveReplica(client valkey.Client) {
	if client.Mode() != valkey.ClientModeStandalone {
		return
	}
	for _, d := range s.dialers.Range {
		d.(*serveraddr.Dialer).Reject()
	}
	s.disconnect()
}

// disconnect closes all connections. The client makes new ones, unless the site is retired.
func (s *valkeySite) disconnect() {
	for c := range s.conns.Range {
		c.(*valkeyConn).Close()
	}
}

func (s *valkeySite) Close() {
	s.Tasks.Close()
	s.dialing.Lock()
	defer s.dialing.Unlock()
	s.closed = true
	if c := s.client.Load(); c != nil {
		(*c).Close()
	}
	s.retired.Store(true)
	for _, d := range s.dialers.Range {
		d.(*serveraddr.Dialer).Close()
	}
	// Calls in progress get one timeout to finish. A deadline on the connections would not work, because the client
	// library clears it.
	time.AfterFunc(s.options.Timeout, s.disconnect)
}
