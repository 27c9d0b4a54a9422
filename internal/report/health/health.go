// Package health judges controllers and clusters by their status. Its functions are pure: they ask nothing, and read no
// clock. So attune show, attune ready, the web page, the metrics and the operator cannot disagree.
//
//	health.go    [Judge]: is the data served, and what must an operator do?
//	answers.go   the short answers; diagnose.go, trouble.go, behind.go, room.go: the problems, and the advice
//	absent.go    the advice for controllers that never return
//	warnings.go  what is worth knowing although all works; compare.go: [Compare] finds some of it
//	copies.go    [JudgeShards]: has each shard its copies?
//	filled.go    [Filled]: may the next controller restart?
package health

import (
	"cmp"

	"github.com/attunekv/attune/internal/report/status"
)

// Verdict is the judgement of a cluster.
type Verdict struct {
	Status   string    `json:"status"` // ok, degraded, or why the controller does not serve
	Degraded Diagnosis `json:"degraded,omitzero"`
	Served   Answer    `json:"served"` // is all data served?
	Copies   Answer    `json:"copies"` // does it lack a copy?
	Repair   Answer    `json:"repair"` // when do the problems end?
	Warnings []Warning `json:"warnings,omitempty"`
	// Evicting names the limits for which items are evicted, and their controllers.
	Evicting string `json:"evicting,omitempty"`
	// Fullness is a line that says how full each keyspace is. It is empty if there is only one.
	Fullness string `json:"fullness,omitempty"`
}

// judgement is a verdict in the making.
type judgement struct {
	*status.Cluster
	Verdict
}

// Needs are the sections that [Judge] needs of each controller.
const Needs = status.WithTroubles | status.WithRooms | status.WithReport | status.WithTraits

// Judge returns the verdict on a cluster.
func Judge(c *status.Cluster) Verdict {
	if c.Own.Starting {
		s := judgement{c, starting(c.Own.Name, c.Own.Health)}
		if QuorumLost(&c.Own) && c.LongestLog != "" { // it has restarted with its data, and waits for a quorum
			s.addNext("Start the other voters with their data, or repair the network to them.")
			s.adviseRecover()
		}
		return s.Verdict
	}
	s := judgement{Cluster: c}
	if c.Shards != nil && len(c.Own.Keyspaces) > 1 {
		s.Fullness = "keyspaces, percent full: " + c.Shards.Fullness
	}
	s.Served, s.Copies = s.served(), s.copies()
	s.Repair = s.repair()
	s.diagnose()
	s.collectWarnings()
	switch {
	case !s.serves():
		s.Status = c.Own.Health
	case len(s.Degraded.Problems) > 0:
		s.Status = "degraded"
	default:
		s.Status = "ok"
	}
	return s.Verdict
}

func (s *judgement) serves() bool { return s.Own.Health == "" }

// shards returns the figures of the shards, which are zero without a map.
func (s *judgement) shards() *status.Shards { return cmp.Or(s.Shards, new(status.Shards)) }
