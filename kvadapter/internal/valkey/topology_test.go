package valkey_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// addDocumentedUser adds a user with exactly the permissions that the manual gives it, and returns the
// file with its password.
func addDocumentedUser(t *testing.T, v *testbed.Valkey, name, password string) (file string) {
	t.Helper()
	manual, err := os.ReadFile("../../../docs/topics/backends.md")
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`(?m)^ACL SETUSER ` + name + ` .*$`).Find(manual)
	if command == nil {
		t.Fatalf("docs/topics/backends.md has no user %s", name)
	}
	kvtest.Say(t, v, "%s", strings.Replace(string(command), "PASSWORD", password, 1))
	file = filepath.Join(t.TempDir(), "password")
	attunetest.WriteFile(t, file, []byte(password))
	return file
}

// startService returns an address whose new connections go to target, as those of a Service or a DNS
// name do. Open connections stay where they are.
func startService(t *testing.T, target *atomic.Pointer[testbed.Valkey]) (addr string) {
	l := kvtest.Listen(t)
	kvtest.ServeEach(t, l, func(nc net.Conn) {
		server, err := net.Dial("tcp", target.Load().Addr)
		if err != nil {
			return
		}
		var back sync.WaitGroup
		back.Go(func() { io.Copy(nc, server) })
		io.Copy(server, nc)
		server.Close()
		back.Wait()
	})
	return l.Addr().String()
}

// A primary that has become a replica counts as down until its address leads to the new primary,
// whether a write or a count notices it.
func TestValkeyFailoverBehindOneAddress(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	for name, use := range map[string]func(*testing.T, kvadapter.Expirer) error{
		"write": func(t *testing.T, b kvadapter.Expirer) error {
			return b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v"))
		},
		"count": func(t *testing.T, b kvadapter.Expirer) error { _, err := b.Items(t.Context()); return err },
		"list": func(t *testing.T, b kvadapter.Expirer) error {
			return b.Keys(t.Context(), func([]byte) bool { return true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first, second := attunetest.StartValkey(t), attunetest.StartValkey(t)
			var target atomic.Pointer[testbed.Valkey]
			target.Store(first)
			b := kvtest.OpenValkey(t, "valkey://"+startService(t, &target)+"?timeout=2m").(kvadapter.Expirer)
			down := func() bool { return b.(kvadapter.Fleet).Servers()[0].Down }
			if _, err := b.Items(t.Context()); err != nil {
				t.Fatal(err)
			}
			kvtest.Say(t, first, "REPLICAOF %s", strings.Replace(second.Addr, ":", " ", 1))
			kvtest.MustFail(t, use(t, b), kvadapter.ErrUnavailable, "read-only replica")
			if !down() {
				t.Error("a replica counts as up")
			}
			target.Store(second)
			attunetest.Eventually(t, "the new primary is reached", func() bool { return !down() })
			kvtest.MustPut(t, b, "k", kvtest.Record(2, "v"))
			if reply := kvtest.Say(t, second, "EXISTS attune:k"); reply != ":1" {
				t.Errorf("the new primary has %s records", reply)
			}
			if n, err := b.Items(t.Context()); n != 1 || err != nil || b.Restarts() != 1 {
				t.Errorf("%d items, %v, %d restarts; want 1 of each", n, err, b.Restarts())
			}
		})
	}
}

// The client repeats a probe of a dead server until the timeout. Close does not wait for that.
func TestValkeyClosesDuringAProbe(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	b := kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=1h")
	kvtest.Say(t, server, "REPLICAOF %s", strings.Replace(attunetest.StartValkey(t).Addr, ":", " ", 1))
	kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v")), kvadapter.ErrUnavailable, "read-only replica")
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(300 * time.Millisecond) // for a probe to begin
}

// Sentinels may have no login, that of the servers, or their own.
func TestValkeySentinelLogins(t *testing.T) {
	t.Parallel()
	primary := attunetest.StartValkey(t)
	login := "&password_file=" + addDocumentedUser(t, primary, "cache", "secret")
	for name, secure := range map[string]func(t *testing.T, sentinel *testbed.Valkey) (options string){
		"none": func(*testing.T, *testbed.Valkey) string { return "" },
		"that of the servers": func(t *testing.T, sentinel *testbed.Valkey) string {
			kvtest.Say(t, sentinel, "ACL SETUSER cache on >secret allchannels +@all")
			kvtest.Say(t, sentinel, "ACL SETUSER default off")
			return ""
		},
		"their own": func(t *testing.T, sentinel *testbed.Valkey) string {
			file := addDocumentedUser(t, sentinel, "watcher", "another")
			kvtest.Say(t, sentinel, "ACL SETUSER default off")
			return "&sentinel_user=watcher&sentinel_password_file=" + file
		},
	} {
		t.Run(name, func(t *testing.T) {
			sentinel := attunetest.StartValkeySentinel(t, t.TempDir())
			kvtest.Say(t, sentinel, "SENTINEL MONITOR main %s 1", strings.Replace(primary.Addr, ":", " ", 1))
			b := kvtest.OpenValkey(t, "valkey://cache@"+sentinel.Addr+"/2?master=main&timeout=2m"+login+secure(t, sentinel))
			kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
			if n, err := b.(kvadapter.Counter).Items(t.Context()); n != 1 || err != nil {
				t.Errorf("%d items, %v", n, err)
			}
		})
	}
}

// slotMove is the migration of a slot of a Cluster.
type slotMove struct {
	slot     string
	from, to *testbed.Valkey
}

// begin opens the slot on both sides, and moves one key.
func (m slotMove) begin(t *testing.T, key string) {
	t.Helper()
	kvtest.Say(t, m.to, "CLUSTER SETSLOT %s IMPORTING %s", m.slot, kvtest.Say(t, m.from, "CLUSTER MYID"))
	kvtest.Say(t, m.from, "CLUSTER SETSLOT %s MIGRATING %s", m.slot, kvtest.Say(t, m.to, "CLUSTER MYID"))
	kvtest.Say(t, m.from, "MIGRATE %s %s 0 60000", strings.Replace(m.to.Addr, ":", " ", 1), key)
}

func (m slotMove) end(t *testing.T) {
	t.Helper()
	id := kvtest.Say(t, m.to, "CLUSTER MYID")
	kvtest.Say(t, m.to, "CLUSTER SETSLOT %s NODE %s", m.slot, id)
	kvtest.Say(t, m.from, "CLUSTER SETSLOT %s NODE %s", m.slot, id)
}

// A listing has the keys that move from a primary that is still to be listed to one that was, and those
// on a primary that the client does not know yet. The documented user may follow redirections.
func TestValkeyClusterIsListedWhileResharded(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	members := startCluster(t)
	var passwordFile string
	for _, m := range members {
		kvtest.Say(t, m, "CONFIG SET cluster-allow-replica-migration no")
		passwordFile = addDocumentedUser(t, m, "cache", "secret")
	}
	b := kvtest.OpenValkey(t, "valkey://cache@"+members[0].Addr+"?timeout=2m&password_file="+passwordFile).(kvadapter.Expirer)
	// Two keys in different slots for each primary.
	owner, slots := make(map[string]*testbed.Valkey), make(map[string]string)
	have := make(map[*testbed.Valkey][]string)
	for i := 0; len(owner) < 6; i++ {
		key := fmt.Sprint("k", i)
		var slot int
		fmt.Sscanf(kvtest.Say(t, members[0], "CLUSTER KEYSLOT attune:%s", key), ":%d", &slot)
		if m := members[min(slot/5000, 2)]; len(have[m]) < 2 {
			have[m] = append(have[m], key)
			owner[key], slots[key] = m, fmt.Sprint(slot)
			kvtest.MustPut(t, b, key, kvtest.Record(1, "v"))
		}
	}
	allOnce := func(listed map[string]int) {
		t.Helper()
		for key := range owner {
			if listed[key] != 1 {
				t.Errorf("%s is listed %d times", key, listed[key])
			}
		}
	}

	listed := make(map[string]int)
	var open slotMove
	err := b.Scan(t.Context(), func(key []byte, _ kvadapter.Stamp, _ int) bool {
		if len(listed) == 0 {
			first := owner[string(key)]
			later := members[1]
			if later == first {
				later = members[2]
			}
			moved := have[later][0]
			open = slotMove{slots[moved], later, first}
			open.begin(t, "attune:"+moved)
		}
		listed[string(key)]++
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	allOnce(listed)
	open.end(t)

	added, bus := startClusterMember(t)
	addDocumentedUser(t, added, "cache", "secret")
	kvtest.Say(t, added, "CONFIG SET cluster-node-timeout 60000")
	for _, m := range members {
		kvtest.Say(t, m, "CLUSTER MEET %s %s", strings.Replace(added.Addr, ":", " ", 1), bus)
	}
	for _, m := range append(members, added) {
		attunetest.Eventually(t, "the new member is known", func() bool {
			nodes := kvtest.Say(t, m, "CLUSTER NODES")
			whole := strings.Contains(kvtest.Say(t, m, "CLUSTER INFO"), "cluster_state:ok")
			return whole && strings.Count(nodes, "\n") == 5 && !strings.Contains(nodes, "handshake")
		})
	}
	moved := have[members[0]][0]
	move := slotMove{slots[moved], members[0], added}
	move.begin(t, "attune:"+moved)
	move.end(t)
	allOnce(keysOf(t, b))
}
