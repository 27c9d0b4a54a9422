package oldfleet

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/attunetest"
)

func TestServerWithTLSAndALogin(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, text []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	ca, err := tlsfiles.NewCA("test", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	caPEM, _, _ := ca.PEM()
	cert, key, err := ca.Issue("memcached", []string{"127.0.0.1"}, time.Time{}, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	m := attunetest.StartMemcached(t, "-Y", write("users", []byte("ann:s3cret\n")), "-Z", "-o", "ssl_chain_cert="+write("crt", cert)+",ssl_key="+write("key", key))
	f, err := Open(fmt.Sprintf("memcacheds://ann@%s?hash=ketama&timeout=10s&ca=%s&password_file=%s", m.Addr, write("ca", caPEM), write("password", []byte("wr0ng\n"))))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	s := f.Servers[0]
	if s.Addr != m.Addr { // clusters store and show it
		t.Errorf("the server is %s", s.Addr)
	}
	if got := fmt.Sprint(s.CheckAccess(t.Context())); !strings.Contains(got, "rejects user ann") || strings.Contains(got, "wr0ng") {
		t.Errorf("with a wrong password: %s", got)
	}

	write("password", []byte("s3cret\n"))
	value := strings.Repeat("v", 500_000)
	if r := s.do(Set, "k", Item{Value: []byte(value)}); r.Err != nil {
		t.Fatal(r.Err)
	}
	if r := s.do(Get, "k", Item{}); string(r.Item.Value) != value {
		t.Errorf("got %d bytes: %v", len(r.Item.Value), r.Err)
	}
	var keys string
	err = s.Keys(t.Context(), func(key []byte) bool {
		keys += string(key)
		return true
	})
	if keys != "k" || err != nil {
		t.Errorf("it lists %q: %v", keys, err)
	}
	if n, err := s.Items(t.Context()); n != 1 || err != nil {
		t.Errorf("it has %d items: %v", n, err)
	}
}

func TestServerWithoutLoginsKeepsNoPassword(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("s3cret"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := Open("memcached://ann@" + attunetest.StartMemcached(t).Addr + "?timeout=10s&password_file=" + file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if r := f.Servers[0].do(Get, "attune:login", Item{}); r.Found || r.Err != nil {
		t.Errorf("found %q: %v", r.Item.Value, r.Err)
	}
}

func TestPasswordInTheURLIsRefusedAndNotRepeated(t *testing.T) {
	for _, spec := range []string{
		"memcached://ann:s3cret@a:1", "memcacheds://ann:s3cret@a:1,b:2?hash=ketama", "memcached://ann:x/s3cret@a:1", "memcached://ann:x?s3cret@a:1",
		"memcached://ann:x,s3cret@a:1", "memcached://ann:x@s3cret@a:1", "memcached://ann@a:1?password=s3cret", "ann:s3cret@a:1",
	} {
		_, err := Open(spec)
		if got := fmt.Sprint(err); strings.Contains(got, "s3cret") || !strings.Contains(got, "password_file=FILE") {
			t.Errorf("%s: %s", spec, got)
		}
	}
}
