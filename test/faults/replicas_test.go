package faults

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// At the causal and eventual levels every controller answers for itself, cut off
// or not, and what they hold becomes the same when they hear each other. So the
// rows of these levels ask that what clients saw is allowed meanwhile, and that all
// agree on the right thing afterwards.

// lose kills a controller without a disk. What it said last, it may have said to
// its clients alone.
func (s *stage) lose(n *attunetest.Controller) {
	s.t.Helper()
	n.Kill()
	s.losses = append(s.losses, history.Loss{Node: n.Name, At: s.rec.Now()})
}

// kill kills a controller whose acknowledgements outlast it.
func (s *stage) kill(n *attunetest.Controller) {
	s.t.Helper()
	n.Kill()
	s.losses = append(s.losses, history.Loss{Node: n.Name, At: s.rec.Now(), Kept: true})
}

func (s *stage) mayLose(e history.Event) bool { return history.MayLose(s.losses, e) }

// agree waits until all controllers are ready and answer alike for keys, and returns
// what they answer.
func (s *stage) agree(keys []string) (sv history.Survey) {
	s.t.Helper()
	began := time.Now()
	var ready []history.Target
	for len(ready) < len(s.Nodes) && time.Since(began) < attunetest.Patience { // a fault may have ended a moment ago
		ready = nil
		for _, n := range s.Nodes {
			if n.Ready() == nil {
				ready = append(ready, target(n))
			}
		}
		time.Sleep(testbed.Backoff(began))
	}
	if len(ready) != len(s.Nodes) {
		s.t.Errorf("%d of %d controllers are ready", len(ready), len(s.Nodes))
	}
	sv, err := s.settle(ready, keys)
	if err != nil {
		s.describe() // what each controller waits for
		s.t.Error(err)
	}
	return sv
}

// settle waits until targets answer, and agree on keys.
func (s *stage) settle(targets []history.Target, keys []string) (history.Survey, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), attunetest.Patience)
	defer cancel()
	return s.recorder().Settle(ctx, targets, keys)
}

// recorder returns the recorder of the run, or a new one.
func (s *stage) recorder() *history.Recorder {
	if s.rec == nil {
		s.rec = &history.Recorder{}
		s.rec.Begin()
	}
	return s.rec
}

// describe logs what the controllers know of each other.
func (s *stage) describe() {
	for _, n := range s.Nodes {
		stats, err := n.Stats("attune")
		s.t.Logf("%s: %v %v", n.Name, stats, err)
	}
}

// acquainted is how long controllers may take, after all are ready, to know that of each other:
// from then on they agree on the owners of keys.
const acquainted = time.Second * slack

// spread waits until n has values.
func (s *stage) spread(n *attunetest.Controller, values map[string]string) {
	s.t.Helper()
	keys := keysOf(values)
	attunetest.Eventually(s.t, n.Name+" has what another was given", func() bool {
		read, err := history.ReadAll(target(n), keys)
		for key, value := range values {
			if out := read[key]; (value == "" && out.Status != history.Miss) || (value != "" && out.Value != value) {
				return false
			}
		}
		return err == nil
	})
}

// say sends lines to a controller and returns the first line of the answer, for
// what package history has no words for.
func (s *stage) say(n *attunetest.Controller, lines ...string) string {
	s.t.Helper()
	c, err := net.Dial("tcp", n.Listen)
	if err != nil {
		s.t.Error(err)
		return ""
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(attunetest.Patience))
	if _, err := io.WriteString(c, strings.Join(lines, "\r\n")+"\r\n"); err != nil {
		s.t.Error(err)
		return ""
	}
	var answer []byte
	for b := make([]byte, 1); ; {
		if _, err := c.Read(b); err != nil {
			s.t.Error(err)
			return ""
		}
		if b[0] == '\n' {
			return strings.TrimSpace(string(answer))
		}
		answer = append(answer, b[0])
	}
}

// chainedOr is the workload that shows most: at the causal level that is Chained.
func chainedOr(level string, w history.Workload) history.Workload {
	if level == causal {
		return history.Chained
	}
	return w
}

// eachReplica runs a row at the levels that need no leader. The short matrix takes
// the first of them; causal is what more can be wrong with.
func eachReplica(t *testing.T, f func(t *testing.T, level string)) {
	levels(t, f, causal, eventual)
}
