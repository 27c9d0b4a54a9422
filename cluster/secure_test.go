package cluster

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

func newCA(t testing.TB) *tlsfiles.CA {
	t.Helper()
	ca, err := tlsfiles.NewCA("test", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// files writes a certificate and the CA it trusts, and opens them.
func files(t testing.TB, trusted *tlsfiles.CA, cert, key []byte, err error) *tlsfiles.Files {
	t.Helper()
	ca, _, caErr := trusted.PEM()
	if err != nil || caErr != nil {
		t.Fatal(err, caErr)
	}
	dir := t.TempDir()
	names := tlsfiles.Names{Cert: filepath.Join(dir, "crt"), Key: filepath.Join(dir, "key"), CA: filepath.Join(dir, "ca")}
	for path, text := range map[string][]byte{names.Cert: cert, names.Key: key, names.CA: ca} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, err := tlsfiles.Open(names, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return f
}

// member returns the files of a controller with that name.
func member(t testing.TB, ca *tlsfiles.CA, name string) *tlsfiles.Files {
	t.Helper()
	cert, key, err := ca.Issue(name, []string{name, "127.0.0.1"}, time.Time{}, time.Now().Add(time.Hour))
	return files(t, ca, cert, key, err)
}

// secured returns the options of a controller with TLS.
func secured(t testing.TB, ca *tlsfiles.CA, name string, required bool, join ...string) Options {
	o := options(name, join...)
	o.TLS = TLS{Files: member(t, ca, name), Required: required}
	return o
}

// exchange checks that a frame, a call and a stream from a reach b.
func exchange(t testing.TB, a, b *Cluster) {
	t.Helper()
	got := make(chan string, 1)
	b.Handle(testKind, func(_ uint64, body []byte) { got <- string(body) })
	b.HandleStream(testKind, func(_ context.Context, _ uint64, request []byte, w io.Writer) error {
		_, err := w.Write(request)
		return err
	})
	send(t, a, b.o.ID, Control, testKind, []byte("hello"))
	if s := receive(t, "a frame", got); s != "hello" {
		t.Errorf("received %q", s)
	}
	long := strings.Repeat("0123456789", 50_000)
	attunetest.Eventually(t, "a stream", func() bool {
		r, err := a.Stream(within(t), b.o.ID, testKind, []byte(long))
		if err != nil {
			return false
		}
		defer r.Close()
		text, err := io.ReadAll(r)
		return err == nil && string(text) == long
	})
}

// TestTLSBetweenAllKinds migrates a cluster from plain text to TLS: neighboring steps are
// compatible.
func TestTLSBetweenAllKinds(t *testing.T) {
	var ca *tlsfiles.CA
	plain := func(t testing.TB, name string, join ...string) Options { return options(name, join...) }
	accepts := func(t testing.TB, name string, join ...string) Options { return secured(t, ca, name, false, join...) }
	requires := func(t testing.TB, name string, join ...string) Options { return secured(t, ca, name, true, join...) }
	for _, c := range []struct {
		name    string
		a, b    func(testing.TB, string, ...string) Options
		encrypt bool
	}{
		{"plain and both", plain, accepts, false},
		{"both", accepts, accepts, true},
		{"both and TLS", accepts, requires, true},
		{"TLS", requires, requires, true},
	} {
		simnet.Run(t, c.name, func(t *testing.T) {
			ca = newCA(t)
			a := start(t, c.a(t, "a"))
			b := start(t, c.b(t, "b", a.GossipAddr()))
			a.SetCluster(testCluster)
			b.SetCluster(testCluster)
			meet(t, a, b)
			exchange(t, a, b)
			exchange(t, b, a)
			for _, node := range []*Cluster{a, b} {
				node.conns.mu.Lock()
				for conn, peer := range node.conns.open {
					if s, ok := conn.(*socket); ok && peer.from != 0 && (s.tls != nil) != c.encrypt {
						t.Errorf("%s reads %v: TLS %v", node.o.Name, peer.class, s.tls != nil)
					}
				}
				node.conns.mu.Unlock()
			}
		})
	}
}

// TestStrangersAtThePeerPort has controllers that do not belong to the cluster connect. Both
// sides log why they are rejected, while the members communicate.
func TestStrangersAtThePeerPort(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		ca, other := newCA(t), newCA(t)
		o, logs := logged(secured(t, ca, "a", true), zapcore.WarnLevel)
		a := start(t, o)
		b := start(t, secured(t, ca, "b", true, a.GossipAddr()))
		a.SetCluster(testCluster)
		b.SetCluster(testCluster)
		meet(t, a, b)

		held := simnet.Dial(t, a.PeerAddr())
		held.Write([]byte{tlsfiles.Handshake, 3}) // and no more

		issue := func(ca *tlsfiles.CA, host string, from, until time.Duration) func(t *testing.T) *tlsfiles.Files {
			return func(t *testing.T) *tlsfiles.Files {
				cert, key, err := ca.Issue("c", []string{host}, time.Now().Add(from), time.Now().Add(until))
				return files(t, ca, cert, key, err)
			}
		}
		for _, c := range []struct {
			name       string
			files      func(t *testing.T) *tlsfiles.Files
			there, own string // log lines of a and of the stranger
		}{
			{"another CA", issue(other, "c", -time.Hour, time.Hour), "bad certificate", "its certificate is rejected: x509: certificate signed by unknown authority"},
			{"expired", issue(ca, "c", -2*time.Hour, -time.Hour), "has expired", "expired certificate"},
			{"not yet valid", issue(ca, "c", time.Hour, 2*time.Hour), "not yet valid", "certificate"},
			{"another name", issue(ca, "d", -time.Hour, time.Hour), `it is for "d", not for "c"`, `it is for "d", not for "c"`},
			{"for clients only", func(t *testing.T) *tlsfiles.Files {
				cert, key, err := ca.IssueClient("c", time.Now().Add(time.Hour))
				return files(t, ca, cert, key, err)
			}, "for clients only", "for clients only"},
			{"plain text", nil, "does not use TLS", "requires TLS"},
		} {
			logs.TakeAll()
			a.warnings.mu.Lock()
			clear(a.warnings.last) // or a would not log the same about one address again
			a.warnings.mu.Unlock()
			o, own := logged(options("c"), zapcore.WarnLevel)
			if c.files != nil {
				o.TLS = TLS{Files: c.files(t)}
			}
			stranger := start(t, o)
			announced := a.meta()
			if c.files == nil {
				announced.TLS = false // as before its restart
			}
			stranger.members.Update("a", a.GossipAddr(), announced)
			stranger.Send(a.o.ID, Calls, testKind, nil)
			attunetest.Eventually(t, c.name+": both log why", func() bool { return said(logs, c.there) && said(own, c.own) })
			stranger.Close()
		}
		exchange(t, a, b)
	})
}

func TestIncompleteHandshakeIsClosed(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		o, logs := logged(secured(t, newCA(t), "a", true), zapcore.WarnLevel)
		a := start(t, o)
		held := simnet.Dial(t, a.PeerAddr())
		held.Write([]byte{tlsfiles.Handshake, 3}) // and no more
		held.SetReadDeadline(time.Now().Add(patience))
		if _, err := io.ReadAll(held); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("it is not closed: %v", err)
		}
		if !said(logs, "TLS handshake took longer") {
			t.Error("the timeout is not logged")
		}
	})
}

// TestTLSToAPlainPort enables TLS on one controller first, by mistake.
func TestTLSToAPlainPort(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		o, logs := logged(options("a"), zapcore.WarnLevel)
		a := start(t, o)
		if tls.Client(simnet.Dial(t, a.PeerAddr()), &tls.Config{InsecureSkipVerify: true}).Handshake() == nil {
			t.Fatal("completed a TLS handshake with a plain port")
		}
		attunetest.Eventually(t, "it logs that", func() bool { return said(logs, "it uses TLS, and this controller does not") })
	})
}

func keysOf(t testing.TB, names ...string) GossipKeys {
	t.Helper()
	text := ""
	for _, name := range names {
		if name != plainKey {
			name = base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%-32s", name))
		}
		text += name + "\n"
	}
	k, err := ParseGossipKeys(text)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestGossipKeysChange changes three controllers from plain gossip to encrypted, and from one
// key to another, one controller at a time. They stay alive for each other meanwhile.
func TestGossipKeysChange(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		var nodes []*Cluster
		var seeds []string
		for _, name := range []string{"a", "b", "c"} {
			o := options(name, seeds...)
			o.GossipKeys = keysOf(t, plainKey, "one")
			c := start(t, o)
			c.SetCluster(testCluster)
			nodes, seeds = append(nodes, c), append(seeds, c.GossipAddr())
		}
		meet(t, nodes...)
		for _, step := range [][]string{{"one", plainKey}, {"one"}, {"one", "two"}, {"two", "one"}, {"two"}} {
			for _, c := range nodes {
				c.SetGossipKeys(keysOf(t, step...))
				// New metadata reaches all.
				ready := !c.ready.Load()
				c.SetReady(ready)
				for _, other := range nodes {
					attunetest.Eventually(t, fmt.Sprintf("%v: %s receives the metadata of %s", step, other.o.Name, c.o.Name), func() bool {
						m, _ := other.Member(c.o.ID)
						return m.Alive && m.Ready == ready
					})
				}
			}
		}
		for _, c := range nodes {
			if all := c.discovery.keys.ring.GetKeys(); len(all) != 1 || !strings.HasPrefix(string(all[0]), "two ") {
				t.Errorf("%s has %d keys", c.o.Name, len(all))
			}
		}
		o, own := logged(options("d", nodes[0].GossipAddr()), zapcore.WarnLevel)
		o.GossipKeys = keysOf(t, "three")
		stranger := start(t, o)
		attunetest.Eventually(t, "a stranger logs why", func() bool {
			found := own.FilterMessageSnippet("no controller found").All()
			return len(found) > 0 && strings.Contains(fmt.Sprint(found[0].ContextMap()["error"]), "gossip-key-file")
		})
		if m, ok := nodes[0].Member(stranger.o.ID); ok {
			t.Errorf("a stranger became a member: %+v", m)
		}
	})
}

func TestParseGossipKeys(t *testing.T) {
	t.Parallel()
	const one = "MDEyMzQ1Njc4OWFiY2RlZg=="
	for text, want := range map[string]string{
		"": "no key", "plain": "no key", "# nothing": "no key",
		"secret": "line 1", one + "\nMDEy": "line 2",
	} {
		if _, err := ParseGossipKeys(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "MDEy") {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	k, err := ParseGossipKeys("# of May\n " + one + " # the old one\r\nPlain\n")
	if err != nil || len(k.Keys) != 1 || !k.AcceptPlain || k.SendPlain {
		t.Errorf("%+v, %v", k, err)
	}
}
