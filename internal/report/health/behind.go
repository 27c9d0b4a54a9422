package health

import (
	"slices"

	"github.com/attunekv/attune/internal/report/status"
)

// farBehind returns the controllers that are far behind. At the gossip levels each knows that of itself, and in a Raft
// group only the leader knows it.
func farBehind(own *status.Summary) (names []string) {
	if own.Gossip != nil && own.Gossip.FarBehind {
		names = append(names, own.Name)
	}
	if own.Raft != nil {
		names = append(names, own.Raft.FarBehind...)
	}
	return names
}

// diagnoseBehind explains the controllers that are ready, and far behind. One that is not ready is a problem already.
func (s *judgement) diagnoseBehind() {
	_, names := s.troubled(status.FarBehind)
	ready := s.Own.InState(status.Ready)
	names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(ready, name) })
	if len(names) == 0 {
		return
	}
	d := &s.Degraded
	d.Problems = append(d.Problems, subject(names, "is", "are")+" far behind")
	d.Data = append(d.Data, "A controller that is far behind lacks writes that are seconds old. Its reads may return old values; at linearizable they wait or fail.")
	s.advise("Catching up now", "",
		"A controller catches up by itself. If that does not end, check its processor, its disk, and the network to it.")
}
