package proxy

import (
	"bufio"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/test/attunetest"
)

// fate is what happens to a write that arrives at a controller.
type fate struct {
	name     string
	executes bool
	response string // in place of the result, unless it is empty
	forgets  bool   // the leader has lost its receipts just before
	hidden   bool   // the client must not notice it
}

var fates = []fate{
	{name: "served", executes: true, hidden: true},
	{name: "no quorum", response: serverError(failure.NoQuorum), hidden: true},
	{name: "executed and timed out", executes: true, response: serverError(failure.Timeout), hidden: true},
	{name: "timed out", response: serverError(failure.Timeout), hidden: true},
	{name: "executed and lost", executes: true, response: hangUp, hidden: true},
	{name: "lost", response: hangUp, hidden: true},
	{name: "suspended", response: serverError(failure.Suspended)},
	{name: "busy", response: serverError(failure.Busy)},
	{name: "no receipts", executes: true, forgets: true},
}

// modelShard follows docs/design/receipts.md for one slot. A number is ten times the round, plus the index of the write.
type modelShard struct {
	newest   int // 0 if the slot is unknown
	lostUpTo int // the last round that is older than the receipts
	receipts map[int]bool
	executed []int // the indexes of the writes
}

// execute executes a write, unless it has a receipt. It returns false if it must refuse the write. round is 0 without a number.
func (sh *modelShard) execute(round, index int) bool {
	number := 10*round + index
	switch {
	case round == 0:
	case number <= sh.newest:
		return sh.receipts[number]
	case sh.newest == 0 && round <= sh.lostUpTo:
		return false
	default:
		sh.newest, sh.receipts[number] = number, true
	}
	sh.executed = append(sh.executed, index)
	return true
}

// modelCluster answers "incr INDEX 1" with that index. Each arrival of a write takes the next fate of the script.
type modelCluster struct {
	mu      sync.Mutex
	script  []fate
	shardOf [3]int
	shards  [2]modelShard
}

// attach makes f a controller of the cluster.
func (m *modelCluster) attach(f *fake) {
	var round, numberedBytes int
	var halted [2]bool
	respond := func(line string) string {
		m.mu.Lock()
		defer m.mu.Unlock()
		if numbering := f.received[0]; numbering != line {
			_, _ = fmt.Sscanf(numbering, "round %d, %d+%d", &round, new(int), &numberedBytes) // describeNumbering has made it
			if !strings.HasSuffix(numbering, "continues") {
				halted = [2]bool{}
			}
		}
		f.received = nil
		if numberedBytes <= 0 {
			round, halted = 0, [2]bool{}
		}
		numberedBytes -= len(line + "\r\n")
		index := int(line[len("incr ")] - '0')
		if halted[m.shardOf[index]] {
			return serverError(failure.Skipped)
		}
		response := m.meetFate(round, index)
		halted[m.shardOf[index]] = failure.Find(strings.TrimPrefix(response, "SERVER_ERROR ")).Halts()
		if response == hangUp {
			numberedBytes = 0
		}
		return response
	}
	f.change(func() { f.respond = respond })
}

func (m *modelCluster) meetFate(round, index int) (response string) {
	next, sh := fates[0], &m.shards[m.shardOf[index]]
	if len(m.script) > 0 {
		next, m.script = m.script[0], m.script[1:]
	}
	if next.forgets {
		sh.newest, sh.lostUpTo = 0, round
	}
	refused := next.executes && !sh.execute(round, index)
	switch {
	case next.response != "":
		return next.response
	case refused:
		return serverError(failure.NoReceipt)
	}
	return fmt.Sprint(index, "\r\n")
}

// judge returns what is wrong with the replies to the three writes, or "".
func (m *modelCluster) judge(replies []string, mayFail bool) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, sh := range m.shards {
		if !slices.IsSorted(sh.executed) || len(slices.Compact(slices.Clone(sh.executed))) < len(sh.executed) {
			return fmt.Sprint("a shard has executed the writes ", sh.executed)
		}
	}
	for i, reply := range replies {
		executed := slices.Contains(m.shards[m.shardOf[i]].executed, i)
		switch text, failed := strings.CutPrefix(reply, "SERVER_ERROR "); {
		case !failed && (reply != fmt.Sprint(i) || !executed):
			return "a result is wrong"
		case failed && executed && failure.OutcomeOf(text) != failure.Unknown:
			return "an error denies that its write was executed"
		case failed && !mayFail:
			return "a write has failed needlessly"
		}
	}
	return ""
}

// This tries a pipeline of three writes in two shards, with all fates for the first four arrivals.
func TestEachWriteIsExecutedAtMostOnceAndInOrder(t *testing.T) {
	attunetest.Slow(t)
	n := len(fates)
	for _, shardOf := range [][3]int{{0, 0, 0}, {0, 1, 0}, {0, 0, 1}, {0, 1, 1}} {
		for first := range n * n {
			playNumbered(t, nil, func(s *stage) {
				m := new(modelCluster)
				m.attach(s.a)
				m.attach(s.b)
				for last := range n * n {
					s.tryScript(m, shardOf, []fate{fates[first/n], fates[first%n], fates[last/n], fates[last%n]})
				}
			})
		}
	}
}

func (s *stage) tryScript(m *modelCluster, shardOf [3]int, script []fate) {
	synctest.Wait() // for the end of the last session
	*s.proxy.ports[0].controllers.History() = retry.History{}
	m.mu.Lock()
	m.script, m.shardOf = script, shardOf
	m.shards = [2]modelShard{{receipts: make(map[int]bool)}, {receipts: make(map[int]bool)}}
	m.mu.Unlock()

	u := s.connect()
	defer u.Close()
	u.send("incr 0 1\r\nincr 1 1\r\nincr 2 1\r\n")
	var replies []string
	for lines := bufio.NewScanner(u); len(replies) < len(shardOf) && lines.Scan(); {
		replies = append(replies, lines.Text())
	}
	mayFail := slices.ContainsFunc(script, func(f fate) bool { return !f.hidden })
	if wrong := m.judge(replies, mayFail); wrong != "" || len(replies) < len(shardOf) {
		s.t.Fatalf("shards %v, with %+v: %s: %q", shardOf, script, wrong, replies)
	}
}
