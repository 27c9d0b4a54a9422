package proxy

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

func playMixed(t *testing.T, change func(*Options), test func(s *stage)) {
	play(t, change, func(s *stage) {
		for _, f := range []*fake{s.a, s.b} {
			f.change(func() { f.mixes = true })
		}
		s.announce(protocol.OnceAll)
		test(s)
	})
}

func TestWhereAMixedRoundEnds(t *testing.T) {
	for commands, want := range map[string]string{
		"get a|incr b 1|get c|incr d 1": "round 1, 0+34, mixed|get a|incr b 1|get c|incr d 1",
		"get a b|incr b 1":              "get a b|round 1, 0+10|incr b 1",
		"incr a 1|get a|get b|incr c 1": "round 1, 0+24, mixed|incr a 1|get a|get b|round 2, 0+10|incr c 1",
		"get a|gat 1 b|get c":           "get a|round 1, 0+9|gat 1 b|get c",
		"incr a 1|flush_all|get b":      "round 1, 0+10|incr a 1|flush_all|get b",
		"incr a 1|mg b Pread=eventual":  "round 1, 0+10|incr a 1|mg b Pread=eventual",
	} {
		playMixed(t, nil, func(s *stage) {
			s.a.answer("", "END\r\n")
			s.connect().ask(strings.ReplaceAll(commands+"|", "|", "\r\n"), strings.Repeat("END\r\n", strings.Count(commands, "|")+1))
			s.expect(s.a, strings.Split(want, "|")...)
		})
	}
}

// Each key and each write keeps its number.
func TestMultiGetOfAMixedRoundGoesOnElsewhere(t *testing.T) {
	playMixed(t, nil, func(s *stage) {
		s.a.answer("get a", value("a", 1)+hangUp)
		s.connect().ask("get a b\r\nincr n 1\r\nget c\r\n", value("a", 1)+"END\r\n1\r\nEND\r\n")
		s.expect(s.b, "round 1, 2+7, repeat, mixed", "get b", "round 1, 9+10, repeat", "incr n 1", "get c")
	})
}

// The value is too large for the memory of the proxy, and has overtaken a write.
func TestValueAfterAFailedWriteIsReadAgain(t *testing.T) {
	playMixed(t, nil, func(s *stage) {
		s.a.answer("incr n", serverError(failure.DiskFull))
		s.a.answer("get k", value("k", 3<<20)+"END\r\n")
		s.a.answer("incr m", serverError(failure.Skipped))
		s.connect().ask("incr n 1\r\nget k\r\nincr m 1\r\n", "1\r\nEND\r\n1\r\n")
		s.expect(s.b, "round 2, 0+10", "incr n 1", "get k", "round 3, 0+10", "incr m 1")
	})
}

func TestReadOfAMixedRoundSeesTheFailureOfAnEarlierWrite(t *testing.T) {
	for commands, want := range map[string]string{
		"delete k\r\nget k\r\n":                  removalOwed(failure.BackendBusy) + serverError(failure.OldValue),
		"delete k noreply\r\nget j\r\nget j\r\n": serverError(failure.EarlierWrite) + "END\r\n",
	} {
		playMixed(t, nil, func(s *stage) {
			s.failAll()
			s.a.answer("delete k", serverError(failure.BackendBusy))
			s.a.answer("get k", value("k", 1)+"END\r\n")
			s.a.answer("get j", "END\r\n")
			s.connect().ask(commands, want)
		})
	}
}
