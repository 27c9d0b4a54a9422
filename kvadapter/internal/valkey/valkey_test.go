package valkey_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/test/attunetest"
)

func TestValkeyHoldsToBackend(t *testing.T) {
	server := attunetest.StartValkey(t)
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		b, err := kvadapter.Open("valkey://" + server.Addr + "?timeout=2m")
		if err != nil {
			t.Fatal(err)
		}
		return b
	}, storetest.Options{MaxValue: 2 << 20})
}

// Keys of other programs are neither listed nor counted nor touched.
func TestValkeyLeavesForeignKeysAlone(t *testing.T) {
	server := attunetest.StartValkey(t)
	do := func(command string) string {
		t.Helper()
		reply, err := server.Do(command)
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	do("SET other 1")
	do("SET a*b:x 1")
	do("LPUSH a*b:list 1")
	b := kvtest.OpenValkey(t, "redis://"+server.Addr+"?timeout=2m&prefix=a*b:")
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	var keys []string
	err := b.(kvadapter.Scanner).Scan(t.Context(), func(key []byte, _ kvadapter.Stamp, _ int) bool {
		keys = append(keys, string(key))
		return true
	})
	if err != nil || fmt.Sprint(keys) != "[k]" {
		t.Errorf("listed %q, %v", keys, err)
	}
	if n, err := b.(kvadapter.Counter).Items(t.Context()); err != nil || n != 3 {
		t.Errorf("%d items, %v; want 3, of which two are under the prefix without being records", n, err)
	}
	if err := b.Delete(t.Context(), kvtest.Key("k")); err != nil {
		t.Error(err)
	}
	if got := do("DBSIZE"); got != ":3" {
		t.Errorf("%s keys are left, want 3", got)
	}
}

func TestValkeyExpires(t *testing.T) {
	server := attunetest.StartValkey(t)
	b := kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=2m").(kvadapter.Expirer)
	write := func(w kvadapter.Write) error { return kvadapter.WriteOne(t.Context(), b, w) }
	left := func() time.Duration {
		reply, _ := server.Do("PTTL attune:k")
		ms, err := strconv.Atoi(strings.TrimPrefix(reply, ":"))
		if err != nil {
			t.Fatal(reply, err)
		}
		return time.Duration(ms) * time.Millisecond
	}
	if err := write(kvadapter.Write{Key: kvtest.Key("k"), Kind: kvadapter.Renew, Keep: time.Hour}); !errors.Is(err, kvadapter.ErrNotFound) {
		t.Errorf("renewed an absent record: %v", err)
	}
	for _, step := range []struct {
		w    kvadapter.Write
		want time.Duration
	}{
		{kvadapter.Write{Record: kvtest.Record(1, "v")}, -time.Millisecond},
		{kvadapter.Write{Record: kvtest.Record(2, "v"), Keep: 100 * time.Second}, 100 * time.Second},
		{kvadapter.Write{Kind: kvadapter.Renew, Keep: 1000 * time.Second}, 1000 * time.Second},
		{kvadapter.Write{Kind: kvadapter.Renew}, 100 * 365 * 24 * time.Hour},
	} {
		step.w.Key = kvtest.Key("k")
		if err := write(step.w); err != nil {
			t.Fatal(err)
		}
		if got := left(); got > step.want || got < step.want-50*time.Second {
			t.Errorf("%+v: %v left, want %v", step.w, got, step.want)
		}
	}
}

func TestValkeyWithoutSpace(t *testing.T) {
	server := attunetest.StartValkey(t, "--maxmemory", "3mb", "--maxmemory-policy", "noeviction")
	b := kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=2m")
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		err = b.Put(t.Context(), kvtest.Key(fmt.Sprint(i)), kvtest.Record(1, strings.Repeat("x", 100_000)))
	}
	if !errors.Is(err, kvadapter.ErrFull) {
		t.Errorf("%v, want ErrFull", err)
	}
	if err := b.Delete(t.Context(), kvtest.Key("1")); err != nil {
		t.Error(err)
	}
}

// A server that dies, comes back with old data or hangs is reported, and used again.
func TestValkeyComesBack(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	// Only timeouts find a server that is down. So a backend with a short one watches, and a patient one checks the records.
	b, quick := kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=2m"), kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=200ms")
	used := func() bool {
		err := quick.Put(t.Context(), kvtest.Key("other"), kvtest.Record(1, "v"))
		if err != nil {
			kvtest.MustFail(t, err, kvadapter.ErrUnavailable)
		}
		return err == nil
	}
	attunetest.Eventually(t, "the backend is connected", used)
	changes := make(chan error, 100)
	quick.(kvadapter.Fleet).Watch(func(_ string, why error) { changes <- why })
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "old"))
	items := func() int64 {
		n, err := b.(kvadapter.Counter).Items(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	items()
	if reply, err := server.Do("SAVE"); err != nil || reply != "+OK" {
		t.Fatal(reply, err)
	}
	kvtest.MustPut(t, b, "k", kvtest.Record(2, "new"))
	down := func() {
		t.Helper()
		for {
			_, err := quick.Get(t.Context(), kvtest.Key("k"), nil)
			select {
			case why := <-changes:
				if !errors.Is(why, kvadapter.ErrUnavailable) {
					t.Fatalf("down: %v", why)
				}
				return
			default:
			}
			if err != nil && !errors.Is(err, kvadapter.ErrUnavailable) {
				t.Fatal(err)
			}
		}
	}
	up := func() {
		t.Helper()
		if why := <-changes; why != nil {
			t.Fatalf("up: %v", why)
		}
		attunetest.Eventually(t, "the server is used again", used)
	}
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	down()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	up()
	kvtest.MustGet(t, b, "k", kvtest.Record(1, "old")) // its stamp shows that it is stale
	items()
	if b.(kvadapter.Expirer).Restarts() != 1 {
		t.Errorf("%d restarts noticed, want 1", b.(kvadapter.Expirer).Restarts())
	}
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	down()
	if err := server.Resume(); err != nil {
		t.Fatal(err)
	}
	up()
	kvtest.MustPut(t, b, "k", kvtest.Record(3, "newest"))
}

// A server that takes its time is used as it is: no call fails, and it does not count as down.
func TestValkeySlow(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	b := kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=2m")
	var calls, slow sync.WaitGroup
	var stop atomic.Bool
	slow.Go(func() {
		for !stop.Load() {
			if reply, err := server.Do("CLIENT PAUSE 50 ALL"); err != nil || reply != "+OK" {
				t.Error(reply, err)
				return
			}
		}
	})
	for i := range 50 {
		calls.Go(func() {
			for range 5 {
				if err := b.Put(t.Context(), kvtest.Key(fmt.Sprint(i)), kvtest.Record(1, "v")); err != nil {
					t.Error(err)
				}
				if _, err := b.Get(t.Context(), kvtest.Key(fmt.Sprint(i)), nil); err != nil {
					t.Error(err)
				}
			}
		})
	}
	calls.Wait()
	stop.Store(true)
	slow.Wait()
	if s := b.(kvadapter.Fleet).Servers()[0]; s.Down || s.Errors != 0 || s.Latency.Sum < time.Second {
		t.Errorf("%+v", s)
	}
}

// What another program put in the place of a record is a miss, of whatever type it is.
func TestValkeyOverwrittenByOthers(t *testing.T) {
	server := attunetest.StartValkey(t)
	b := kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=2m")
	for _, command := range []string{"LPUSH attune:k x", "HSET attune:k x y", "SET attune:k x"} {
		kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
		for _, command := range []string{"DEL attune:k", command} {
			if reply, err := server.Do(command); err != nil || strings.HasPrefix(reply, "-") {
				t.Fatal(reply, err)
			}
		}
		if rec, err := b.Get(t.Context(), kvtest.Key("k"), nil); !errors.Is(err, kvadapter.ErrNotFound) {
			t.Errorf("%s: %q, %v; want a miss", command, rec.Value, err)
		}
	}
}

func TestValkeyPassword(t *testing.T) {
	server := attunetest.StartValkey(t)
	addDocumentedUser(t, server, "cache", "secret")
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("wrong\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	b := kvtest.OpenValkey(t, "valkey://cache@"+server.Addr+"/1?timeout=2m&password_file="+file)
	if err := b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v")); !errors.Is(err, kvadapter.ErrUnavailable) || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Errorf("%v, want a rejected password", err)
	}
	if err := os.WriteFile(file, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	// The user has the commands that docs/topics/backends.md lists.
	kvtest.MustGet(t, b, "k", kvtest.Record(1, "v"))
	keeper := b.(kvadapter.Expirer)
	listed := 0
	for what, err := range map[string]error{
		"renew": kvadapter.WriteOne(t.Context(), keeper, kvadapter.Write{Key: kvtest.Key("k"), Kind: kvadapter.Renew, Keep: time.Hour}),
		"scan":  keeper.Sift(t.Context(), nil, func([]byte, kvadapter.Stamp, int) bool { listed++; return true }),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	if n, err := b.(kvadapter.Counter).Items(t.Context()); err != nil || n != 1 || listed != 1 {
		t.Errorf("%d items, %v, and %d listed", n, err, listed)
	}
	if err := b.Delete(t.Context(), kvtest.Key("k")); err != nil {
		t.Error(err)
	}
}

func TestValkeyURLs(t *testing.T) {
	for _, test := range []struct{ spec, want string }{
		{"valkey://", "host:port"},
		{"valkey://a:1,,b:2", "host:port"},
		{"valkey://:secret@a:1", "password_file"},
		{"valkey://u@a:1", "password_file"},
		{"valkey://a:1?password_file=/does/not/exist", "/does/not/exist"},
		{"valkey://a:1/x", "database"},
		{"valkey://a:1?ca=x", "valkeys://"},
		{"valkey://a:1?size=1", "size"},
		{"valkey://a:1?timeout=5", "500ms"},
		{"valkey://a:1?prefix=a&prefix=b", "twice"},
		{"valkey://a:1?sentinel_password_file=x", "master="},
		{"valkey://a:1?master=m&sentinel_user=u", "sentinel_password_file"},
		{"valkey://a:1?master=m&sentinel_password_file=/does/not/exist", "/does/not/exist"},
	} {
		b, err := kvadapter.Open(test.spec)
		if err == nil {
			b.Close()
			t.Errorf("%s: accepted", test.spec)
		} else if !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %q lacks %q", test.spec, err, test.want)
		}
	}
	for _, spec := range []string{"valkey://a", "redis://a:1,b/0", "rediss://a:1/2?prefix=", "valkey://a,b?master=main", "valkey://[::1]:1"} {
		b, err := kvadapter.Open(spec)
		if err != nil {
			t.Errorf("%s: %v", spec, err)
			continue
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := b.Put(ctx, kvtest.Key("k"), kvtest.Record(1, "")); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", spec, err)
		}
		b.Close()
	}
}
