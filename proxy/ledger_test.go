package proxy

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/proxy/debt/debtfile"
)

// stored is a stage whose proxy has a state directory.
type stored struct {
	*stage
	path   string
	memory int64
	limit  int64  // of the files
	user   string // of the proxy
}

// window100 is the Options.Memory for 100 debts with keys like those of deleteMany.
const window100 = 100 * debtShare * (debtBytes + int64(len("key1000")))

// playStored runs a test in which the controllers fail all commands at first.
func playStored(t *testing.T, memory, limit int64, test func(s *stored)) {
	play(t, nil, func(plain *stage) {
		plain.failAll()
		plain.stop()
		s := &stored{stage: plain, path: plain.t.TempDir(), memory: memory, limit: limit}
		s.startAgain()
		test(s)
	})
}

// startAgain starts a proxy at the address and with the directory of the last one.
func (s *stored) startAgain() {
	dir, err := debtfile.Open(s.path, s.limit)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { dir.Close() })
	addr := s.addr
	s.start(func(o *Options) {
		o.Debts, o.Memory = dir, s.memory
		if s.user != "" {
			o.Access.User, o.Access.Password = s.user, "secret"
		}
		o.Ports[0].Listeners[0], err = o.Net.Listen(addr)
		if err != nil {
			s.t.Fatal(err)
		}
	}, s.a.addr(), s.b.addr())
	s.addr = addr
}

// crash starts a proxy with the files as they are at this moment.
func (s *stored) crash() {
	copied := s.t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(s.path)); err != nil {
		s.t.Fatal(err)
	}
	s.stop()
	s.path = copied
	s.startAgain()
}

// endOutage lets the controller a answer that no key has a value, and returns for how many keys it is then asked.
func (s *stored) endOutage() int {
	asked := make(map[string]bool)
	s.a.change(func() {
		s.a.respond = func(line string) string {
			asked[line] = true
			return "NF\r\n"
		}
	})
	time.Sleep(10 * time.Second)
	s.expectMetrics("attune_proxy_removal_file_bytes 0")
	s.a.change(func() { s.a.respond = usually })
	return len(asked)
}

func TestDebtOutlastsACrashWithItsTimes(t *testing.T) {
	for _, c := range []struct {
		command, evict string
		written        time.Duration // after the command was sent
		removed        bool
	}{
		{"delete k\r\n", "no", -5 * time.Millisecond, true},
		{"delete k\r\n", "yes", time.Millisecond, false},
		{set("k"), "yes", -5 * time.Millisecond, true},
		{set("k"), "no", -5 * time.Millisecond, false},
	} {
		playStored(t, 4<<20, 1<<20, func(s *stored) {
			written := time.Now().Add(c.written)
			s.connect().ask(c.command, removalOwed(failure.NoQuorum))
			s.crash()
			s.connect().ask("get k\r\n", serverError(failure.OldValue))
			s.expectRemoval(written, c.evict, c.removed)
			s.expectMetrics("attune_proxy_removal_file_bytes 0")
		})
	}
}

func TestProxyPaysNoDebtOfAnotherApplication(t *testing.T) {
	playStored(t, 4<<20, 1<<20, func(s *stored) {
		s.connect().ask("delete k\r\n", removalOwed(failure.NoQuorum))
		for _, start := range []struct {
			user string
			owed int64
		}{{"app/shop", 1}, {"app/blog", 0}, {"app/shop", 1}} { // shop has moved from its port to a login
			s.user = start.user
			s.crash()
			if owed := s.proxy.ports[0].debts.Count(); owed != start.owed {
				t.Errorf("as %s, the proxy owes %d removals, want %d", start.user, owed, start.owed)
			}
		}
	})
}

func TestDebtsBeyondTheMemoryArePaid(t *testing.T) {
	const keys = 1000
	for _, crashes := range []bool{false, true} {
		playStored(t, window100, 1<<20, func(s *stored) {
			s.connect().ask(deleteMany(keys, ""), strings.Repeat(removalOwed(failure.NoQuorum), keys))
			if inMemory := s.proxy.ports[0].debts.Count(); inMemory > keys/5 {
				t.Errorf("%d debts are in memory", inMemory)
			}
			if crashes {
				s.crash()
			}
			if paid := s.endOutage(); paid != keys {
				t.Errorf("%d debts were paid", paid)
			}
		})
	}
}

func TestFullFileLosesOnlyDebtsBeyondTheMemory(t *testing.T) {
	const keys = 200
	playStored(t, window100, 1, func(s *stored) {
		s.connect().ask(deleteMany(keys, ""), strings.Repeat(removalOwed(failure.NoQuorum), keys))
		inMemory := int(s.proxy.ports[0].debts.Count())
		s.expectDebts(inMemory, 0, 0, keys-inMemory)
		if paid := s.endOutage(); paid != inMemory || paid < 100 || s.logs.FilterMessageSnippet("cannot keep the keys").Len() == 0 {
			t.Errorf("%d debts were paid; the log has %v", paid, s.logs.All())
		}
	})
}

// Its key could not be read while its owner is down.
func TestDebtThatHasEndedDoesNotReturnAfterAReload(t *testing.T) {
	playStored(t, 4<<20, 1<<20, func(s *stored) {
		u := s.connect()
		u.ask("delete j\r\ndelete k\r\n", strings.Repeat(removalOwed(failure.NoQuorum), 2))
		s.a.answer("set", "STORED\r\n")
		u.ask(set("k"), "STORED\r\n")
		s.state()
		s.crash()
		s.expectDebts(1, 0, 0, 0)
	})
}

func TestReloadHandsDebtsOverOnlyIfTheFilesLackSome(t *testing.T) {
	for limit, debtors := range map[int64]int{1 << 20: 0, 1: 1} {
		playStored(t, 4<<20, limit, func(s *stored) {
			s.connect().ask("delete k\r\n", removalOwed(failure.NoQuorum))
			if saved := s.state().Ports[0].Debtors; len(saved) != debtors {
				t.Errorf("with files of %d bytes, the state has %v", limit, saved)
			}
		})
	}
}

func TestFileIsRemovedRightAfterAnError(t *testing.T) {
	playStored(t, 4<<20, 60, func(s *stored) {
		u := s.connect()
		u.ask("delete j\r\n", removalOwed(failure.NoQuorum))
		u.ask("delete k\r\n", removalOwed(failure.NoQuorum)) // it does not fit
		s.endOutage()
	})
}
