package faults

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// One proxy is upgraded before the controllers, and one after them. The clients of both get every result.
func TestUpgradeOfProxiesInEitherOrder(t *testing.T) {
	current := attunetest.Binary(t)
	released := lastRelease(t)
	s := start(t, attunetest.ClusterOptions{Binary: released, Level: linearizable, Durable: true})
	early, late := s.startLinkedProxy(released), s.startLinkedProxy(released)
	ctx, stop := context.WithCancel(t.Context())
	var counting sync.WaitGroup
	defer counting.Wait()
	defer stop()
	var counts [4]atomic.Uint64
	for i, p := range []*linkedProxy{early, early, late, late} {
		key := fmt.Sprint("count", i)
		ask(s.Nodes[0], set(key, "0"))
		counting.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				p.count(ctx, key, &counts[i], i%2 == 0)
			}
		})
	}
	progress := func() {
		for i := range counts {
			goal := counts[i].Load() + 20
			attunetest.Eventually(t, "each client gets results", func() bool { return counts[i].Load() >= goal || t.Failed() })
		}
	}

	progress()
	early.upgrade(current)
	for _, n := range s.Nodes {
		progress()
		n.Stop()
		n.Binary = current
		n.Start()
		if !s.WaitReady(s.Nodes...) {
			return
		}
		early.awaitControllers()
		late.awaitControllers()
	}
	progress()
	late.upgrade(current)
	progress()
}

// linkedProxy is a proxy that was started by a symbolic link, so a reload can replace its program.
type linkedProxy struct {
	*stage
	link, listen, admin string
	process             *os.Process
}

func (s *stage) startLinkedProxy(program string) *linkedProxy {
	p := &linkedProxy{stage: s, link: filepath.Join(s.t.TempDir(), "attune"), listen: attunetest.FreeAddr(s.t), admin: attunetest.FreeAddr(s.t)}
	p.install(program)
	var controllers []string
	for _, n := range s.Nodes {
		controllers = append(controllers, n.Listen)
	}
	cmd := exec.Command(p.link, "proxy", "--listen", p.listen, "--admin", p.admin, strings.Join(controllers, ","))
	exited, err := testbed.Launch(cmd)
	if err != nil {
		s.t.Fatal(err)
	}
	p.process = cmd.Process
	s.t.Cleanup(func() {
		_ = p.process.Kill() // it may have ended
		<-exited
	})
	p.awaitControllers()
	return p
}

func (p *linkedProxy) install(program string) {
	os.Remove(p.link)
	if err := os.Symlink(program, p.link); err != nil {
		p.t.Fatal(err)
	}
}

func (p *linkedProxy) awaitMetric(line string) {
	attunetest.Eventually(p.t, "the proxy has "+line, func() bool { return strings.Contains(bodyOf("http://"+p.admin+"/metrics"), line) })
}

func (p *linkedProxy) awaitControllers() {
	for _, n := range p.Nodes {
		p.awaitMetric(gauge("ready", n.Listen, p.listen))
	}
}

func (p *linkedProxy) upgrade(program string) {
	p.install(program)
	if err := p.process.Signal(syscall.SIGHUP); err != nil {
		p.t.Fatal(err)
	}
	p.awaitMetric(`attune_proxy_reloads_total{result="ok"} 1`)
	p.awaitControllers()
}

// count increments a counter over one connection, and requires each result. It does so until ctx ends, or else only once.
func (p *linkedProxy) count(ctx context.Context, key string, count *atomic.Uint64, stays bool) {
	c, err := history.Dial(history.Target{Addr: p.listen}, false, attunetest.Patience)
	if err != nil {
		p.t.Error(err)
		return
	}
	defer c.Close()
	for again := true; again; again = stays && ctx.Err() == nil {
		want := count.Add(1)
		if out := c.Do(history.Op{Kind: history.Incr, Key: key, Delta: 1}, 0); out.Status != history.Counted || out.Number != want {
			p.t.Errorf("incr %s: %v; want %d", key, out, want)
			return
		}
		time.Sleep(2 * time.Millisecond)
	}
}
