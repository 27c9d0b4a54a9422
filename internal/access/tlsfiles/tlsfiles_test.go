package tlsfiles

import (
	"crypto/tls"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var later = time.Now().Add(24 * time.Hour)

// fixture is a directory with certificates.
type fixture struct {
	*testing.T
	dir string
}

func (f fixture) ca(name string) *CA {
	f.Helper()
	ca, err := NewCA(name, later)
	if err != nil {
		f.Fatal(err)
	}
	return ca
}

// write stores PEM blocks in a file and returns its path.
func (f fixture) write(name string, blocks ...[]byte) string {
	f.Helper()
	path := filepath.Join(f.dir, name)
	var all []byte
	for _, b := range blocks {
		all = append(all, b...)
	}
	if err := os.WriteFile(path, all, 0o600); err != nil {
		f.Fatal(err)
	}
	return path
}

func (f fixture) caFile(name string, cas ...*CA) string {
	f.Helper()
	var certs [][]byte
	for _, ca := range cas {
		cert, _, err := ca.PEM()
		if err != nil {
			f.Fatal(err)
		}
		certs = append(certs, cert)
	}
	return f.write(name, certs...)
}

// issue writes name.crt and name.key.
func (f fixture) issue(ca *CA, name string, from, until time.Time) Names {
	f.Helper()
	cert, key, err := ca.Issue(name, []string{name, "127.0.0.1"}, from, until)
	if err != nil {
		f.Fatal(err)
	}
	return Names{Cert: f.write(name+".crt", cert), Key: f.write(name+".key", key)}
}

func (f fixture) open(names Names) *Files {
	f.Helper()
	files, err := Open(names, func(error) {})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(files.Close)
	return files
}

// shake connects a client and a server, and sends a byte each way.
func shake(t *testing.T, client, server *tls.Config) (seen tls.ConnectionState, clientErr, serverErr error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	done := make(chan error, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			done <- err
			return
		}
		defer c.Close()
		s := tls.Server(c, server)
		_, err = io.ReadFull(s, make([]byte, 1))
		if err == nil {
			_, err = s.Write([]byte{1})
		}
		done <- err
	}()
	raw, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	c := tls.Client(raw, client)
	_, clientErr = c.Write([]byte{1})
	if clientErr == nil {
		_, clientErr = io.ReadFull(c, make([]byte, 1)) // session tickets arrive with it
	}
	raw.Close()
	return c.ConnectionState(), clientErr, <-done
}

func expect(t *testing.T, what string, err error, want string) {
	t.Helper()
	if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
		t.Errorf("%s: %v, want %q", what, err, want)
	}
}

func TestNewestFilesAreUsed(t *testing.T) {
	f := fixture{t, t.TempDir()}
	old, next, foreign := f.ca("old"), f.ca("next"), f.ca("foreign")
	names := f.issue(old, "server", time.Time{}, later)
	names.CA = f.caFile("ca.crt", old)
	files := f.open(names)
	server := files.Server(&tls.Config{ClientAuth: tls.RequireAndVerifyClientCert})

	mine := f.issue(old, "client", time.Time{}, later)
	mine.CA = f.caFile("clients-ca.crt", old, next)
	client := f.open(mine)
	theirs := f.issue(foreign, "stranger", time.Time{}, later)
	theirs.CA = mine.CA
	stranger := f.open(theirs)

	ok := func(what string) tls.ConnectionState {
		t.Helper()
		seen, clientErr, serverErr := shake(t, client.Client("server"), server)
		expect(t, what+", client", clientErr, "")
		expect(t, what+", server", serverErr, "")
		return seen
	}
	if ok("first connection").DidResume {
		t.Error("the first session was resumed")
	}
	if !ok("second connection").DidResume {
		t.Error("the second session was not resumed")
	}
	_, clientErr, _ := shake(t, client.Client("other"), server)
	expect(t, "wrong name", clientErr, "not other")
	_, _, serverErr := shake(t, stranger.Client("server"), server)
	expect(t, "client of another CA", serverErr, "didn't provide a certificate") // of a CA that the server accepts
	_, _, serverErr = shake(t, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}, server)
	expect(t, "TLS 1.1", serverErr, "unsupported versions")

	// The server moves to the next CA, and no longer accepts the old one's clients.
	f.issue(next, "server", time.Time{}, later)
	f.caFile("ca.crt", next)
	if err := files.Reload(); err != nil {
		t.Fatal(err)
	}
	seen, _, serverErr := shake(t, client.Client("server"), server)
	expect(t, "client of the former CA", serverErr, "didn't provide a certificate")
	if seen.DidResume {
		t.Error("a session from before the change of the CA was resumed")
	}
	f.issue(next, "client", time.Time{}, later)
	if err := client.Reload(); err != nil {
		t.Fatal(err)
	}
	if got := ok("both have moved").PeerCertificates[0].Issuer.CommonName; got != "next" {
		t.Errorf("the server showed a certificate of CA %s", got)
	}
}

func TestBadFilesChangeNothing(t *testing.T) {
	f := fixture{t, t.TempDir()}
	ca := f.ca("ca")
	names := f.issue(ca, "server", time.Time{}, later)
	names.CA = f.caFile("ca.crt", ca)
	files := f.open(names)
	if got := files.Validity(); got[names.Cert].Until.Unix() != later.Unix() || got[names.CA].Until.Unix() != later.Unix() {
		t.Errorf("Validity() = %v, want %v", got, later)
	}
	_, otherKey, err := ca.Issue("other", nil, time.Time{}, later)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what string
		do   func()
		want string
	}{
		{"key of another certificate", func() { f.write("server.key", otherKey) }, "does not match"},
		{"passphrase", func() {
			f.write("server.key", []byte("-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n"))
		}, "passphrase"},
		{"expired", func() { f.issue(ca, "server", time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)) }, "has expired"},
		{"not yet valid", func() { f.issue(ca, "server", time.Now().Add(time.Hour), later) }, "is not valid before"},
		{"empty CA file", func() { f.issue(ca, "server", time.Time{}, later); f.write("ca.crt") }, "no certificate in PEM format"},
		{"missing CA file", func() { os.Remove(names.CA) }, "no such file"},
	} {
		c.do()
		expect(t, c.what, files.Reload(), c.want)
		expect(t, c.what, files.Err(), c.want)
		if err := files.Err(); err != nil && strings.Contains(err.Error(), "BEGIN") {
			t.Errorf("%s: the error shows the file: %v", c.what, err)
		}
		_, clientErr, _ := shake(t, files.Client("server"), files.Server(&tls.Config{}))
		expect(t, c.what+", connection", clientErr, "")
	}
}

// An expired certificate does not prevent the start: some clients do not check.
func TestStartsWithAnExpiredCertificate(t *testing.T) {
	f := fixture{t, t.TempDir()}
	ca := f.ca("ca")
	names := f.issue(ca, "server", time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour))
	files := f.open(names)
	expect(t, "expired", files.Err(), "has expired")
	names.CA = f.caFile("ca.crt", ca)
	_, clientErr, serverErr := shake(t, f.open(Names{CA: names.CA}).Client("server"), files.Server(&tls.Config{}))
	expect(t, "client", clientErr, "expired")
	expect(t, "server", serverErr, "bad certificate")
	f.issue(ca, "server", time.Time{}, later)
	expect(t, "renewed", files.Reload(), "")
	expect(t, "renewed", files.Err(), "")
}

func TestKeyAndCertificateInOneFile(t *testing.T) {
	f := fixture{t, t.TempDir()}
	ca := f.ca("ca")
	cert, key, err := ca.Issue("server", []string{"server"}, time.Time{}, later)
	if err != nil {
		t.Fatal(err)
	}
	both := f.open(Names{Cert: f.write("server.pem", key, cert), CA: f.caFile("ca.crt", ca)})
	_, clientErr, _ := shake(t, both.Client("server"), both.Server(&tls.Config{}))
	expect(t, "connection", clientErr, "")
}

func TestOr(t *testing.T) {
	shared := Names{Cert: "c", Key: "k", CA: "ca"}
	for _, c := range []struct{ own, want Names }{
		{Names{}, shared},
		{Names{Cert: "own"}, Names{Cert: "own", CA: "ca"}}, // and not the key of another certificate
		{Names{CA: "own"}, Names{Cert: "c", Key: "k", CA: "own"}},
	} {
		if got := c.own.Or(shared); got != c.want {
			t.Errorf("%+v: %+v, want %+v", c.own, got, c.want)
		}
	}
}

// A certificate that peers would reject is not used, neither at the start nor later.
func TestPeersWouldReject(t *testing.T) {
	f := fixture{t, t.TempDir()}
	ca, other := f.ca("ours"), f.ca("other")
	names := f.issue(ca, "n1", time.Time{}, later)
	names.CA, names.Peer, names.PeerHosts = f.caFile("ca", ca), true, "n1 192.0.2.1"
	files := f.open(names)
	cert, key, err := ca.IssueClient("n1", later)
	if err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(){
		"unknown authority":      func() { f.issue(other, "n1", time.Time{}, later) },
		"incompatible key usage": func() { f.write("n1.crt", cert); f.write("n1.key", key) },
		`not for "n1 or`: func() {
			n2 := f.issue(ca, "n2", time.Time{}, later)
			for from, to := range map[string]string{n2.Cert: names.Cert, n2.Key: names.Key} {
				if err := os.Rename(from, to); err != nil {
					t.Fatal(err)
				}
			}
		},
	} {
		change()
		if err := files.Reload(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("reloaded with %v, want %s", err, want)
		}
		if _, err := Open(names, func(error) {}); err == nil {
			t.Errorf("%s: it starts", want)
		}
	}
	f.issue(ca, "n1", time.Time{}, later)
	if err := files.Reload(); err != nil {
		t.Error(err)
	}
}
