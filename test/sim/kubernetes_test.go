package sim

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/docs"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
)

// peersName is the headless Service of the chart, which has the address of each pod.
const peersName = "cache-peers"

// inKubernetesManual returns the first group of a pattern in docs/topics/kubernetes.md.
func (w *world) inKubernetesManual(pattern string) string {
	page, err := docs.Pages.ReadFile("topics/kubernetes.md")
	w.must(err)
	found := regexp.MustCompile(pattern).FindSubmatch(page)
	if found == nil {
		w.t.Fatalf("the manual has nothing like %s", pattern)
	}
	return string(found[1])
}

// pods are the controllers of a StatefulSet, and the name server that lists them.
type pods struct {
	w        *world
	replaced map[*machine]time.Time // the first pods count as very old

	mu      sync.Mutex
	answers []nameAnswer // for peersName, oldest first; guarded by mu
}

type nameAnswer struct {
	since time.Time
	ips   []netip.Addr
}

// startPods starts all controllers. Each DNS answer is cachedFor old, which is the worst that a cache can do.
func (w *world) startPods(cachedFor time.Duration) *pods {
	p := &pods{w: w, replaced: make(map[*machine]time.Time)}
	p.publish()
	w.net.SetNames(func(_ netip.Addr, name string) (ips []netip.Addr) {
		p.mu.Lock()
		defer p.mu.Unlock()
		for i, a := range p.answers {
			if name == peersName && (i == 0 || time.Since(a.since) >= cachedFor) {
				ips = a.ips
			}
		}
		return ips
	})
	w.start(w.machines...)
	w.awaitHealthy()
	return p
}

func (p *pods) publish() {
	a := nameAnswer{since: time.Now()}
	for _, m := range p.w.machines {
		a.ips = append(a.ips, m.ip)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answers = append(p.answers, a)
}

// rollOut gives each controller a new address, as package rollout of deploy/kubernetes does. It stops a controller once
// another one has the given uptime.
func (p *pods) rollOut(uptime time.Duration) {
	w := p.w
	isKnown := func(m *machine) bool { return time.Since(p.replaced[m]) >= uptime }
	for i, m := range w.machines {
		time.Sleep(3 * time.Second) // for the owners of keys
		for !slices.ContainsFunc(w.except(m), isKnown) {
			time.Sleep(100 * time.Millisecond)
		}
		w.must(w.stop(m))
		m.ip = netip.AddrFrom4([4]byte{127, 9, 0, byte(101 + i)})
		p.publish()
		w.start(m)
		p.replaced[m] = time.Now()
		w.awaitHealthy()
	}
}

// startSidecar starts a proxy for one address, and a client for each dialect.
func (w *world) startSidecar(controllers string, access client.Access) []*steadyClient {
	l, err := w.client.Listen(fmt.Sprint(clientIP, ":11211"))
	w.must(err)
	p := proxy.New(proxy.Options{
		Ports: []proxy.Port{{Listeners: []net.Listener{l}, Controllers: []string{controllers}}}, MaxConns: 10, Memory: 1 << 20, Net: w.client,
		IsLocal: func(string) bool { return false }, Access: access, Log: zap.NewNop(),
	})
	ctx, stop := context.WithCancel(context.Background())
	w.t.Cleanup(stop)
	w.tasks.Go(func() { p.Serve(ctx) })
	return w.startSteadyClients([]history.Target{{Addr: l.Addr().String()}})
}

// firstError ends the clients, and describes the first one that has met an error. It returns "" if none has.
func firstError(clients []*steadyClient) (first string) {
	for _, c := range clients {
		c.finish()
		failed := slices.Concat(c.failedReads, c.failedSets, c.falseReads)
		if first == "" && (c.broken != nil || len(failed) > 0) {
			first = fmt.Sprintf("%d commands have failed: %.300s; the connection's error is %v", len(failed), fmt.Sprint(failed), c.broken)
		}
	}
	return first
}

func TestSimRolloutOutlastsCachedNames(t *testing.T) {
	inParallel(t)
	for _, level := range outerLevels {
		t.Run(level.String(), func(t *testing.T) {
			simulateStart(t, shape{level: level, controllers: 3, seed: setting(t, "ATTUNE_SIM_FIRST", 0)}, func(w *world) {
				uptime, err := time.ParseDuration(w.inKubernetesManual(`has been running for (\d+) seconds`) + "s")
				w.must(err)
				w.setJoin(peersName)
				p := w.startPods(30 * time.Second)
				clients := w.startSidecar(fmt.Sprint(peersName, ":", clientPort), client.Access{})
				p.rollOut(uptime)
				time.Sleep(5 * time.Second)
				if failures := firstError(clients); failures != "" {
					w.t.Errorf("a client has noticed the rollout: %s", failures)
				}
			})
		})
	}
}

// useChart gives the controllers that start from now on a join with one host, and the chart's promise of unique names.
func (w *world) useChart(join string) {
	w.tune = func(c *controller.Config) { c.Join, c.UniqueNames = []string{fmt.Sprint(join, ":", gossipPort)}, true }
}

// withPods runs a test on three pods of the chart at linearizable, with one shard and with two.
func withPods(t *testing.T, test func(w *world, p *pods)) {
	inParallel(t)
	for layout, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(layout, func(t *testing.T) {
			s := shape{level: linearizable, controllers: 3, shards: shards, seed: setting(t, "ATTUNE_SIM_FIRST", 0)}
			simulateStart(t, s, func(w *world) {
				w.useChart(peersName)
				test(w, w.startPods(0))
			})
		})
	}
}

func TestSimPodsOfALostNodeReturnAtNewAddresses(t *testing.T) {
	withPods(t, func(w *world, p *pods) {
		for round, down := range []time.Duration{0, time.Second, 5 * time.Minute} {
			// The survivor misses the deletes, so its items must never be served again.
			survivor := w.machines[round]
			lost := w.except(survivor)
			deleted := w.fill(survivor, fmt.Sprint("round", round), 30, "old")
			w.partition(survivor)
			time.Sleep(noticed)
			w.doAll(lost[0], history.Delete, deleted, "")
			w.kill(lost...)
			time.Sleep(down)
			for i, m := range lost {
				m.ip = netip.AddrFrom4([4]byte{127, 9, 0, byte(101 + 2*round + i)})
			}
			p.publish()
			w.start(lost...)
			w.servesAgain(2 * healsWithin)
			w.must(w.have(deleted, ""))
		}
	})
}

func TestSimUniqueNamesMakeNoProofOfSilence(t *testing.T) {
	withPods(t, func(w *world, _ *pods) {
		w.keepsItemsBeside(func([]*machine) { time.Sleep(3 * time.Minute) })
	})
}

// The pods of another namespace have the same names, and their name server leads them to n1.
func TestSimNamesAreUniqueOnlyWithOneJoin(t *testing.T) {
	withPods(t, func(w *world, _ *pods) {
		w.keepsItemsBeside(func(peers []*machine) {
			w.useChart(w.n(1).ip.String())
			strangers := w.addNamesakes(peers)
			w.start(strangers...)
			time.Sleep(time.Minute)
			w.requireText(w.n(1), "/readyz", "attune recover")
			w.kill(strangers...)
			w.machines = w.machines[:3]
			time.Sleep(noticed)
		})
	})
}

func TestSimSidecarAcceptsTheManualsCertificate(t *testing.T) {
	const securePort = 11211
	simulateStart(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		hosts := strings.Split(w.inKubernetesManual(`attune certs 'tls=(.*)'`), ",")
		host := w.inKubernetesManual("`tls:([a-z-]+):11211`")
		ca, err := tlsfiles.NewCA("ca", time.Now().Add(week))
		w.must(err)
		cert, key, err := ca.Issue("tls", hosts, time.Time{}, ca.Expires())
		w.must(err)
		file := filepath.Join(w.dir, "tls.pem")
		w.must(os.WriteFile(file, append(cert, key...), 0o600))
		w.tune = func(c *controller.Config) {
			c.ListenTLS.Cert = file
			c.Listen = append(c.Listen, "tls:"+w.named(c.Name).addr(securePort))
		}
		w.startPods(0)

		caCert, _, err := ca.PEM()
		w.must(err)
		trusting := &tls.Config{RootCAs: x509.NewCertPool()}
		trusting.RootCAs.AppendCertsFromPEM(caCert)
		access := client.Access{TLS: func(string) (*tls.Config, error) { return trusting, nil }}
		clients := w.startSidecar(fmt.Sprint("tls:", host, ":", securePort), access)
		time.Sleep(2 * time.Second)
		if failures := firstError(clients); failures != "" {
			w.t.Errorf("a certificate for %v is of no use at %s: %s", hosts, host, failures)
		}
	})
}
