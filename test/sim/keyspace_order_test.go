package sim

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/transport/protonum"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/protocol"
)

// handOverLock has a client write a value and release its lock in one pipeline, just after a fault has begun. Another client
// takes the lock at a healthy controller as soon as it can, and must read that value.
func (w *world) handOverLock(holder *pipeline, healthy *machine, key string, fault func()) {
	w.t.Helper()
	lock := "lock:" + key
	w.must(holder.ask("add "+lock+" 0 0 1\r\nx\r\nset "+key+" 0 0 3\r\nold\r\n", "STORED\r\nSTORED\r\n"))
	fault()
	released := make(chan error, 1)
	go func() {
		released <- holder.ask("set "+key+" 0 0 3\r\nnew\r\ndelete "+lock+"\r\n", "STORED\r\nDELETED\r\n")
	}()
	next := w.connect(healthy)
	defer next.Close()
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if next.Do(history.Op{Kind: history.Get, Key: lock}, 0).Status == history.Miss {
			break
		}
	}
	var read history.Outcome
	w.await("the next holder reads", func() error {
		read = w.do(healthy, history.Op{Kind: history.Get, Key: key})
		if read.Status != history.Hit {
			return fmt.Errorf("it gets %v", read)
		}
		return nil
	})
	w.must(<-released)
	if read.Value != "new" {
		w.t.Errorf("the lock is free at %v, and %s is %q", healthy, key, read.Value)
	}
}

// Only the way from the writer's controller to one peer is blocked, so the reader is not held up.
func TestSimReleaseOfALockFollowsTheWriteBeforeIt(t *testing.T) {
	for _, shards := range []int{1, 3} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) {
			s := recipe(sessionsRecipe)
			s.shards = shards
			simulate(t, s, func(w *world) {
				w.eachPair(func(at, harmed, healthy *machine) {
					holder := w.pipeline(at)
					defer holder.Close()
					for _, key := range keys(at.name+harmed.name, shards) {
						w.handOverLock(holder, healthy, key, func() {
							w.cut(at, harmed)
							time.AfterFunc(80*time.Millisecond, w.net.Heal)
						})
						time.Sleep(time.Second)
					}
				})
			})
		})
	}
}

// A controller is cut off. If it leads the shard of the value, and not that of the lock, only the write times out.
func TestSimReleaseOfALockFollowsARepeatedWrite(t *testing.T) {
	for _, shards := range []int{1, 3} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) {
			s := recipe(sessionsRecipe)
			s.shards = shards
			simulate(t, s, func(w *world) {
				proxies := w.startProxies()
				w.eachPair(func(at, harmed, healthy *machine) {
					holder := w.pipelineTo(proxies[slices.Index(w.machines, at)])
					defer holder.Close()
					w.handOverLock(holder, healthy, at.name+harmed.name, func() {
						w.delayResponses(at, 200*time.Millisecond) // so that the next holder is quicker than the repetition
						w.partition(harmed)
					})
					w.delayResponses(at, 0)
					w.heal()
					w.awaitHealthy()
					time.Sleep(10 * time.Second) // until the leaders are in their places
				})
			})
		})
	}
}

// delayResponses delays what a machine sends to the clients.
func (w *world) delayResponses(m *machine, by time.Duration) {
	w.net.SetDistance(func(from, to netip.Addr) time.Duration {
		if from == m.ip && to == clientIP {
			return by
		}
		return 0
	})
}

// eachPair calls f for each order of three machines.
func (w *world) eachPair(f func(first, second, third *machine)) {
	for _, first := range w.machines {
		for _, second := range w.except(first) {
			f(first, second, w.except(first, second)[0])
		}
	}
}

func TestSimPipelineWritesToAKeyspaceBesideOneThatHasFailed(t *testing.T) {
	for name, s := range map[string]shape{
		"one shard":     {controllers: 3, shards: 1},
		"shards":        {controllers: 3, shards: 6},
		"remote shards": {controllers: 5, shards: 6, replicas: 3},
	} {
		s.level, s.keyspaces = linearizable, "page: level=eventual shards=1"
		t.Run(name, func(t *testing.T) { simulate(t, s, (*world).writeBesideAFailedKeyspace) })
	}
}

func (w *world) writeBesideAFailedKeyspace() {
	p, err := w.placement(w.n(1))
	w.must(err)
	pages := slices.IndexFunc(p.Shards, func(sh status.ShardPlacement) bool { return sh.Keyspace == "page:" })
	survivor := w.holders(p.Shards[pages])[0]
	direct, proxied := w.pipeline(survivor), w.pipelineTo(w.startProxies()[slices.Index(w.machines, survivor)])
	defer direct.Close()
	w.must(proxied.ask("set k 0 0 1\r\nv\r\n", "STORED\r\n"))
	w.kill(w.except(survivor)...)
	time.Sleep(5 * time.Second)
	const pairs, add, set = 20, "add other%d 0 0 1\r\nv\r\n", "set page:1 0 0 1\r\nv\r\n"
	for i, c := range []struct {
		*pipeline
		failing  string
		timeouts time.Duration
	}{
		{direct, add, 1}, {direct, "get other%d\r\n", 1},
		{proxied, add, 3}, {proxied, add, 1}, // the proxy repeats only the first failure
	} {
		var commands []byte
		for key := range pairs {
			commands = fmt.Appendf(commands, c.failing+set, key)
		}
		began := time.Now()
		c.SetDeadline(began.Add(patience))
		_, err := c.Write(commands)
		w.must(err)
		for j := range 2 * pairs {
			line, err := c.replies.ReadString('\n')
			if want := []string{"SERVER_ERROR ", "STORED"}[j%2]; !strings.HasPrefix(line, want) {
				w.t.Fatalf("command %d of pipeline %d gets %q: %v", j, i, line, err)
			}
		}
		if took := time.Since(began); took > c.timeouts*time.Second+300*time.Millisecond {
			w.t.Errorf("pipeline %d has taken %v, want %d timeouts", i, took, c.timeouts)
		}
	}
}

func TestSimPipelineWaitsOnceForStalledDisks(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, shards: 2, durable: true, keyspaces: "page: level=eventual shards=1"}, func(w *world) {
		w.hangDisk(w.n(2))
		w.hangDisk(w.n(3))
		defer w.mendDisk(w.n(2))
		defer w.mendDisk(w.n(3))
		time.Sleep(10 * time.Second)
		c, began := w.pipeline(w.n(1)), time.Now()
		defer c.Close()
		const pairs = 10
		c.SetDeadline(began.Add(patience))
		_, err := io.WriteString(c, strings.Repeat("delete k\r\ndelete page:k\r\n", pairs))
		w.must(err)
		for range 2 * pairs {
			_, err := c.replies.ReadString('\n')
			w.must(err)
		}
		if took := time.Since(began); took > 1500*time.Millisecond {
			w.t.Errorf("the pipeline has taken %v, want one timeout", took)
		}
	})
}

// A proxy of release 0.10.0 does not ask for the deferral, and would fail each deferred write.
func TestSimWritesAreDeferredOnlyIfTheProxyAsks(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, shards: 1, keyspaces: "page: level=eventual"}, func(w *world) {
		time.Sleep(10 * time.Second)
		w.kill(w.n(2), w.n(3))
		time.Sleep(5 * time.Second)
		const writes = "add other 0 0 1\r\nv\r\nset page:1 0 0 1\r\nv\r\n"
		for i, want := range []string{"STORED", "SERVER_ERROR " + failure.Deferred.Error()} {
			a, _ := protocol.ParseAnnouncement([]byte(w.firstLine(w.n(1), protocol.ReadinessCommand)))
			n := protocol.Numbering{First: attune.WriteID{Slot: 7, Round: uint32(i + 1)}, Bytes: uint32(len(writes)), FirstSent: a.Clock}
			n.Defers = i == 1 && a.Protocol >= protonum.Deferral
			c := w.pipeline(w.n(1))
			defer c.Close()
			w.must(c.ask(string(n.Append(nil, false))+writes, "SERVER_ERROR "+failure.NoQuorum.Error()+"\r\n"))
			if line, _ := c.replies.ReadString('\n'); strings.TrimSpace(line) != want {
				w.t.Errorf("with %+v, the second write gets %q", n, line)
			}
		}
	})
}
