package sim

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/proxy/debt/debtfile"
)

// storingProxy is a proxy with a state directory.
type storingProxy struct {
	history.Target
	w      *world
	port   int // of the controllers
	memory int64
	path   string
	stop   func() // returns when it has stopped
}

func (w *world) startStoringProxy(port int, memory int64) *storingProxy {
	p := &storingProxy{Name: "proxy", Addr: "127.9.1.1:11211", Dialer: w.client, w: w, port: port, memory: memory, path: w.t.TempDir()}
	p.start()
	return p
}

func (p *storingProxy) start() {
	w := p.w
	l, err := w.client.Listen(p.Addr)
	w.must(err)
	dir, err := debtfile.Open(p.path, 1<<20)
	w.must(err)
	var controllers []string
	for _, m := range w.machines {
		controllers = append(controllers, m.addr(p.port))
	}
	o := proxy.Options{
		Ports: []proxy.Port{{Listeners: []net.Listener{l}, Controllers: controllers}}, MaxConns: 100, Memory: p.memory, Debts: dir, Net: w.client,
		IsLocal: func(ip string) bool { return ip == w.n(1).ip.String() }, Log: zap.NewNop(),
	}
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	w.tasks.Go(func() {
		defer close(stopped)
		defer dir.Close()
		proxy.New(o).Serve(ctx)
	})
	p.stop = func() {
		cancel()
		<-stopped
	}
	w.t.Cleanup(p.stop)
	time.Sleep(time.Second)
}

// crash starts another proxy with the files as they are at this moment.
func (p *storingProxy) crash() {
	copied := p.w.t.TempDir()
	p.w.must(os.CopyFS(copied, os.DirFS(p.path)))
	p.stop()
	p.path = copied
	p.start()
}

func TestSimRestartOfTheProxyInAnOutageLeavesNoOldValue(t *testing.T) {
	const memoryFor60Debts = 32 << 10
	withAndWithoutShards(t, shape{level: linearizable, controllers: 3, durable: true}, func(t *testing.T, s shape) {
		simulate(t, s, func(w *world) {
			p := w.startStoringProxy(clientPort, memoryFor60Debts)
			deleted, rewritten := w.fill(w.n(1), "deleted", 300, "old;"), w.fill(w.n(1), "rewritten", 10, "old;")
			time.Sleep(time.Second)
			mend := proxyOutages["no quorum"](w)
			time.Sleep(10 * time.Second)
			w.failAll(w.pipelineTo(p.Target), "delete %s\r\n", append(deleted[:150:150], rewritten...))
			p.crash()
			w.failAll(w.pipelineTo(p.Target), "delete %s\r\n", deleted[150:])
			p.stop()
			mend()
			w.awaitHealthy()
			w.fill(w.n(1), "rewritten", 10, "new;")
			w.must(w.have(deleted, "old;"))
			p.start()
			w.awaitValues(deleted, "")
			time.Sleep(5 * time.Second)
			w.must(w.have(rewritten, "new;"))
		})
	})
}

func TestSimDebtOfALoginWaitsForTheNextLogin(t *testing.T) {
	for name, restarts := range map[string]bool{"after a crash": true, "after a change of the password": false} {
		t.Run(name, func(t *testing.T) {
			var authFile string
			tune := withShop(t)
			s := shape{level: linearizable, controllers: 3, tune: func(c *controller.Config) {
				tune(c)
				authFile = c.AuthFile
			}}
			simulate(t, s, func(w *world) {
				proxy, password := w.startStoringProxy(shopPort, 4<<20), "secret"
				p := w.pipelineTo(proxy.Target)
				w.must(p.ask("set auth 0 0 11\r\nshop secret\r\nset k 0 0 1\r\nv\r\n", "STORED\r\nSTORED\r\n"))
				time.Sleep(time.Second)
				mend := w.cutOffProxies()
				time.Sleep(time.Second)
				w.failAll(p, "delete %s\r\n", []string{"k"})
				p.Close()
				if restarts {
					proxy.crash()
				} else {
					users, err := os.ReadFile(authFile)
					w.must(err)
					password = "terces"
					w.must(os.WriteFile(authFile, []byte(strings.ReplaceAll(string(users), "secret", password)+"\n"), 0o600))
					time.Sleep(10 * time.Second)
				}
				mend()
				time.Sleep(10 * time.Second)
				files, _ := filepath.Glob(filepath.Join(proxy.path, "*shop")) // the pattern is valid
				if len(files) != 1 {
					w.t.Fatalf("the files of the user are %q", files)
				}
				if stored, err := os.ReadFile(files[0]); err != nil || strings.Contains(string(stored), "secret") {
					w.t.Errorf("the file has %q: %v", stored, err)
				}
				w.must(w.pipelineTo(proxy.Target).ask("set auth 0 0 11\r\nshop "+password+"\r\nget k\r\n", "STORED\r\nEND\r\n"))
			})
		})
	}
}
