package sim

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
)

// alarm is a line of a log with the field data_loss.
type alarm struct {
	Cause loss.Cause `json:"data_loss"`
	at    time.Time
	line  string
}

// leastAbsence is how long a controller must be absent before it may be expelled.
const leastAbsence = 30 * time.Second

// mayHaveLost reports whether the faults before an alarm can cost writes in the way that it names.
func (s *story) mayHaveLost(a alarm) bool {
	at := s.load.clock(a.at)
	switch a.Cause {
	case loss.Backend:
		return s.judge.sawLossAt(a.at)
	case loss.Expelled:
		if strings.Contains(a.line, "\texpelled ") {
			return s.judge.outages.ofMachineAt(a.at, leastAbsence)
		}
		return slices.ContainsFunc(s.risks, func(r risk) bool { return r.dropped && window{r.lostAt, r.to + int64(agreeWithin)}.contains(at) })
	case loss.Unreplicated:
		peerKeepsData := s.durable && strings.Contains(a.line, "gone without a handover")
		return s.gossips() && !peerKeepsData && s.judge.outages.ofMachineAt(a.at, 0)
	case loss.Disk:
		killed := slices.ContainsFunc(s.risks, func(r risk) bool { return !r.dropped && r.lostAt <= at })
		return s.durable && killed && s.judge.outages.ofMachineAt(a.at, 0)
	case loss.Replicas:
		return s.divided && s.gossips() && s.judge.outages.ofMachineAt(a.at, cmp.Or(s.replaceAfter, config.Default().ReplaceAfter))
	}
	return false
}

// mayHaveCost reports whether a crash or an expulsion before an objection may have cost one of the writes that it names.
func (s *story) mayHaveCost(o objection, commands history.History) bool {
	return slices.ContainsFunc(o.writes, func(write attune.Version) bool { return s.mayHaveCostWrite(o, write, commands) })
}

func (s *story) mayHaveCostWrite(o objection, write attune.Version, commands history.History) bool {
	return slices.ContainsFunc(s.risks, func(r risk) bool {
		i := slices.IndexFunc(r.only[o.key], func(c change) bool { return c.version == uint64(write) })
		if i < 0 || s.load.clock(o.at) < r.lostAt {
			return false
		}
		acknowledges := func(e history.Event) bool {
			return e.Op.Key == o.key && e.AcknowledgedWrite() && r.only[o.key][i].madeBy(e)
		}
		return !r.acksHold || !slices.ContainsFunc(commands, acknowledges)
	})
}

// objections returns those of the judge that are not void, and one for each needless alarm.
func (s *story) objections() []objection {
	for _, a := range s.journal.takeAlarms() {
		if !s.mayHaveLost(a) {
			s.judge.object(objection{rule: needlessAlarm, at: a.at, detail: a.line})
		}
	}
	commands := s.commands()
	running := s.judge.running(func(*holder) bool { return true })
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.judge.objections), func(o objection) bool {
		if o.orphan != nil && !slices.ContainsFunc(running, func(h *holder) bool { return h.shard == o.orphan }) {
			return true
		}
		return o.level >= causal && s.mayHaveCost(o, commands) // Raft applies only what is committed
	})
}

// requireNoObjections reports the first objection by each rule.
func (s *story) requireNoObjections() {
	all, counts := s.objections(), make(map[string]int)
	for _, o := range all {
		counts[o.rule]++
	}
	for _, o := range all {
		if n := counts[o.rule]; n > 0 {
			s.t.Errorf("%s (%d times), first at %s: %s", o.rule, n, s.journal.stamp(o.at), o.detail)
		}
		delete(counts, o.rule)
	}
}

// noteCauses adds to the story what the judge has seen, for the milestones.
func (s *story) noteCauses() {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	for cause := range s.judge.causes {
		s.journal.note("evicted, as %s", cause)
	}
	if len(s.judge.misses) > 0 {
		s.journal.note("missed a value that was out of reach")
	}
}
