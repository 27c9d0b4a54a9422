package ordered

import (
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/test/simnet"
)

// laggingGroup returns two followers at sequential. The second one receives each entry long after it is committed.
func laggingGroup(t *testing.T) (prompt, lagging *member) {
	g := newTunedGroup(t, 3, false, func(m *member) { m.o.Sequential = true })
	var followers []*member
	for _, m := range g.members {
		if m.Status().Leader != m.o.Name {
			followers = append(followers, m)
		}
	}
	prompt, lagging = followers[0], followers[1]
	delay := cluster.Fault{Kind: cluster.FaultDelay, Delay: 50 * time.Millisecond}
	for _, m := range g.members {
		if m != lagging {
			delay.Peers = append(delay.Peers, m.o.Name)
		}
	}
	if _, err := lagging.cluster.Cluster().Inject(delay, cluster.MaxFault); err != nil {
		t.Fatal(err)
	}
	return prompt, lagging
}

// has reports whether the replica has an item, without a barrier.
func (m *member) has(key string) bool { return m.replica.Peek(m.key(key), false).Version != 0 }

// A replica that lags lets a connection read only once it has all that the connection has written or read.
func TestSequentialReadWaitsForItsSession(t *testing.T) {
	for name, session := range map[string]func(m *member, c *attune.Call){
		"a new connection": func(m *member, _ *attune.Call) {
			m.do(m.op(attune.Set, "k", "v"))
		},
		"its own write": func(m *member, c *attune.Call) {
			wait(c, m.Barrier)
			c.Ops, c.Res = []attune.Op{m.op(attune.Set, "k", "v")}, make([]attune.Result, 1)
			wait(c, m.Write)
		},
		"an earlier read": func(m *member, c *attune.Call) {
			wait(c, m.Barrier)
			m.do(m.op(attune.Set, "k", "v"))
			m.want("k", "v")
			wait(c, m.Barrier)
		},
	} {
		simnet.Run(t, name, func(t *testing.T) {
			prompt, lagging := laggingGroup(t)
			earlier := &attune.Call{Deadline: time.Now().Add(opTimeout)}
			session(prompt, earlier)
			if lagging.has("k") {
				t.Fatal("the replica does not lag")
			}
			read := &attune.Call{Deadline: time.Now().Add(opTimeout), Session: earlier.Session}
			wait(read, lagging.Barrier)
			if read.Err != nil || !lagging.has("k") {
				t.Errorf("the barrier ends before the write has arrived; its error is %v", read.Err)
			}
		})
	}
}
