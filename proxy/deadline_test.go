package proxy

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

const testTimeout = 800 * time.Millisecond

func withTimeout(o *Options) { o.Timeout = testTimeout }

func (s *stage) changeBoth(change func(f *fake)) {
	for _, f := range []*fake{s.a, s.b} {
		f.change(func() { change(f) })
	}
}

// askForLine returns the first line of the response, and how long that took.
func (u user) askForLine(commands string) (string, time.Duration) {
	began, line := time.Now(), make([]byte, 0, 1<<10)
	u.SetDeadline(began.Add(time.Minute))
	u.send(commands)
	n, _ := u.Read(line[:cap(line)]) // after an error, the line is empty
	first, _, _ := strings.Cut(string(line[:n]), "\r\n")
	return first, time.Since(began)
}

func TestCommandFailsAtTheTimeout(t *testing.T) {
	outages := map[string]func(s *stage){
		"no quorum": (*stage).failAll,
		"slow":      func(s *stage) { s.changeBoth(func(f *fake) { f.takes = 10 * time.Second }) },
		"paused":    func(s *stage) { s.changeBoth(func(f *fake) { f.host.Freeze(true) }) },
		"killed":    func(s *stage) { s.changeBoth(func(f *fake) { f.host.Kill() }) },
	}
	for name, outage := range outages {
		for _, once := range []protocol.Once{protocol.OnceNever, protocol.OnceAll} {
			for _, commands := range []string{"get k\r\n", "delete k\r\n", "incr k 1\r\n", "flush_all\r\n", strings.Repeat("get j\r\ndelete k\r\n", 3)} {
				play(t, withTimeout, func(s *stage) {
					s.changeBoth(func(f *fake) { f.once = once })
					time.Sleep(time.Second)
					served := s.connect()
					served.ask("get k\r\n", "END\r\n")
					outage(s)
					for _, u := range []user{served, s.connect(), served} {
						line, took := u.askForLine(commands)
						if !strings.HasPrefix(line, "SERVER_ERROR ") || took > testTimeout+2*checkEvery {
							t.Errorf("%s, once=%v: %q gets %q after %v", name, once, commands, line, took)
						}
					}
					if owes := s.proxy.ports[0].debts.ViewOf("").Has([]byte("k")); !owes && name != "slow" && strings.Contains(commands, "delete") {
						t.Errorf("%s, once=%v: %q leaves no debt", name, once, commands)
					}
					time.Sleep(time.Minute) // for the slow controllers
				})
			}
		}
	}
}

func TestTimeoutNamesItsCause(t *testing.T) {
	play(t, withTimeout, func(s *stage) {
		s.changeBoth(func(f *fake) { f.takes = 2 * time.Second })
		u := s.connect()
		u.ask("incr n 1\r\nget k\r\n", serverError(failure.Timeout)+serverError(failure.ProxyTimeout))
		s.changeBoth(func(f *fake) { f.takes = 0 })
		u.ask("incr n 1\r\n", "1\r\n")
		time.Sleep(2 * time.Second)
	})
}

func TestTimeoutSparesLongPipelinesAndSlowClients(t *testing.T) {
	play(t, withTimeout, func(s *stage) {
		s.changeBoth(func(f *fake) { f.takes = testTimeout / 4 })
		large := value("large", 3<<20) + "END\r\n"
		s.a.answer("get large", large)
		u := s.connect()
		u.ask(strings.Repeat("get k\r\nincr n 1\r\n", 10), strings.Repeat("END\r\n1\r\n", 10))
		u.ask(strings.Repeat("incr n 1\r\n", 10), strings.Repeat("1\r\n", 10))
		time.Sleep(2 * testTimeout)
		u.send("get large\r\nincr n 1\r\n")
		time.Sleep(5 * testTimeout)
		if _, err := io.CopyN(io.Discard, u, int64(len(large))); err != nil {
			t.Fatal(err)
		}
		u.ask("", "1\r\n")
	})
}

func TestTimeoutLeavesTimeForAFailover(t *testing.T) {
	play(t, withTimeout, func(s *stage) {
		u := s.connect()
		u.ask("get k\r\n", "END\r\n")
		s.a.host.Freeze(true)
		u.ask("get k\r\n", "END\r\n")
	})
}
