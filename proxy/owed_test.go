package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
)

func TestCommandAfterAFailedWriteIsExecutedAsAtAController(t *testing.T) {
	large := strings.Repeat("v", 3<<20) // it is passed on in pieces
	for command, c := range map[string]struct {
		response string
		executed bool
	}{
		"touch k 9": {"TOUCHED\r\n", true},
		"gat 9 a b": {value("a", 1) + value("b", len(large)) + "END\r\n", true},
		"mg k v T9": {"VA 3145728\r\n" + large + "\r\n", true},
		"md k C7":   {"HD\r\n", true},
		"mg k v N9": {},
		"incr k 1":  {},
	} {
		play(t, nil, func(s *stage) {
			s.a.answer("delete", serverError(failure.Timeout))
			s.a.answer(command, c.response)
			u := s.connect()
			u.send("delete k noreply\r\n")
			time.Sleep(time.Second)
			u.ask(command+"\r\nget k\r\n", serverError(failure.EarlierWrite)+"END\r\n")
			if c.executed {
				s.expect(s.a, "delete k", command, "get k")
			} else {
				s.expect(s.a, "delete k", "get k")
			}
		})
	}
}
