package sim

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/report/usage"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
)

// reportingProxy is the proxy of an application on the machine webN, which prefers one controller.
type reportingProxy struct {
	w      *world
	number int
	login  users.Issued
	at     history.Target
	stop   func() // returns when it has stopped
}

func (p *reportingProxy) start(release string) {
	w := p.w
	l, err := w.client.Listen(fmt.Sprint("127.9.1.1:", 11211+p.number))
	w.must(err)
	port := proxy.Port{Listeners: []net.Listener{l}, Learns: true}
	for _, m := range w.machines {
		port.Controllers = append(port.Controllers, m.addr(clientPort))
	}
	home := w.machines[p.number%len(w.machines)]
	o := proxy.Options{
		Ports: []proxy.Port{port}, MaxConns: 100, Memory: 64 << 20, Net: w.client, Log: zap.NewNop(),
		IsLocal: func(ip string) bool { return ip == home.ip.String() }, Machine: fmt.Sprint("web", p.number), Release: release,
		Access: client.Access{User: p.login.User, Password: p.login.Password},
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.t.Cleanup(cancel)
	stopped := make(chan struct{})
	w.tasks.Go(func() {
		defer close(stopped)
		proxy.New(o).Serve(ctx)
	})
	p.at = history.Target{Addr: l.Addr().String(), Dialer: w.client}
	p.stop = func() {
		cancel()
		<-stopped
	}
}

// use stores ten items of 10,000 bytes. It then reads each of them three times, and ten keys that are missing.
func (p *reportingProxy) use() {
	c, value := p.w.pipelineTo(p.at), strings.Repeat("v", 10000)
	defer c.Close()
	for i := range 10 {
		key := fmt.Sprint("key", p.number, "-", i)
		p.w.must(c.ask(setOf(key, value), "STORED\r\n"))
		p.w.must(c.ask(strings.Repeat("get "+key+"\r\n", 3)+"get none\r\n", strings.Repeat(hit(key, value), 3)+"END\r\n"))
	}
}

func (w *world) applications(m *machine) (all status.Applications) {
	w.must(w.get(m, "/api/applications", &all))
	return all
}

// wantApplications checks the name, proxies, hit ratio and failures of each application, and its memory in units of 100,000 bytes, at
// every running controller.
func (w *world) wantApplications(want ...string) {
	w.t.Helper()
	for _, m := range w.running() {
		var got []string
		for _, a := range w.applications(m).Applications {
			hits, memory := "-", "-"
			if a.HitRatio != nil {
				hits = fmt.Sprint(*a.HitRatio)
			}
			if a.Memory != nil {
				memory = fmt.Sprint(*a.Memory / 100000)
			}
			got = append(got, fmt.Sprint(a.Name, " ", a.Proxies, " ", hits, " ", a.Failed, " ", memory))
		}
		if !slices.Equal(got, want) {
			w.t.Errorf("%v lists the applications %q, want %q", m, got, want)
		}
	}
}

// metricOfShop returns the values that the running controllers have of a metric of the application shop.
func (w *world) metricOfShop(name string) (sum, most float64) {
	line := regexp.MustCompile(`(?m)^` + name + `\{application="shop"\} (\S+)$`)
	for _, m := range w.running() {
		metrics, err := w.request(m, "/metrics", nil, clientTimeout)
		w.must(err)
		if found := line.FindSubmatch(metrics); found != nil {
			value, err := strconv.ParseFloat(string(found[1]), 64)
			w.must(err)
			sum, most = sum+value, max(most, value)
		}
	}
	return sum, most
}

// wantWarnings checks the texts of the warnings at every running controller.
func (w *world) wantWarnings(want ...string) {
	w.t.Helper()
	for _, m := range w.running() {
		var verdict health.Verdict
		w.must(w.get(m, "/api/health", &verdict))
		var got []string
		for _, warning := range verdict.Warnings {
			got = append(got, warning.Text)
		}
		if !slices.Equal(got, want) {
			w.t.Errorf("%v warns of %q, want %q", m, got, want)
		}
	}
}

// Three proxies of shop report to different controllers, and one proxy of blog to one of them.
func TestSimApplicationsAreListedAtEveryController(t *testing.T) {
	const aReport, allRecent = usage.Every + time.Second, 4 * usage.Every
	for name, s := range map[string]shape{"one shard": {controllers: 3, durable: true}, "shards": {controllers: 4, shards: 4, durable: true}} {
		t.Run(name, func(t *testing.T) {
			file := newAuthFile(t, users.KeyLine()+"\n")
			signer, err := users.Open(string(file), func(error) {})
			if err != nil {
				t.Fatal(err)
			}
			signer.Close()
			s.tune = file.use
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				var proxies []*reportingProxy
				for i, application := range []string{"shop", "shop", "shop", "blog"} {
					login, err := signer.Issue(application, time.Now())
					w.must(err)
					proxies = append(proxies, &reportingProxy{w: w, number: i, login: login})
					proxies[i].start("v1")
					proxies[i].use()
				}
				time.Sleep(aReport)
				w.wantApplications("blog 1 0.75 0 1", "shop 3 0.75 0 3")
				if sum, most := w.metricOfShop("attune_application_commands_total"); sum != 150 || most == sum {
					w.t.Errorf("the controllers count %v commands, and one of them %v; want 150, at several", sum, most)
				}
				time.Sleep(2 * time.Second)
				if _, most := w.metricOfShop("attune_application_memory_bytes"); int(most/100000) != 3 {
					w.t.Errorf("the metric of the memory is %v", most)
				}

				// A proxy that restarts keeps its row, and takes nothing from the counters.
				proxies[0].stop()
				proxies[0].start("v2")
				proxies[0].use()
				time.Sleep(aReport)
				rows := w.applications(w.n(1)).Proxies
				if sum, _ := w.metricOfShop("attune_application_commands_total"); sum != 200 || len(rows) != 4 || rows[1].Version != "v2" {
					w.t.Errorf("after a restart of web0, the controllers count %v commands, and list %+v", sum, rows)
				}

				// Proxies that move to another controller count once. One that disappears is no warning.
				w.restart(w.n(2))
				proxies[2].stop()
				time.Sleep(2 * time.Minute) // the proxies return, and the memory is measured anew
				proxies[1].use()
				time.Sleep(aReport)
				w.wantApplications("blog 1 - 0 1", "shop 2 0.75 0 3")
				w.wantWarnings()
				if rows := w.applications(w.n(2)).Proxies; len(rows) != 4 || rows[3].Age.Duration() < 2*time.Minute {
					w.t.Errorf("after web2 has stopped, the proxies are %+v", rows)
				}

				// Without a quorum, a write of shop fails, and leaves a debt.
				for i, a := range w.machines {
					for _, b := range w.machines[:i] {
						w.breakLink(a, b)
					}
				}
				time.Sleep(aReport)
				if line := w.pipelineTo(proxies[0].at).firstLine("delete key0-0\r\n"); !strings.HasPrefix(line, "SERVER_ERROR") {
					w.t.Fatalf("without a quorum, a delete gets %q", line)
				}
				time.Sleep(aReport)
				failed, _ := w.metricOfShop("attune_application_failed_commands_total")
				if owed, _ := w.metricOfShop("attune_application_removals_pending"); failed != 1 || owed != 1 {
					w.t.Errorf("the controllers count %v failures and %v debts, want one of each", failed, owed)
				}
				w.heal()
				w.awaitHealthy()
				time.Sleep(allRecent)
				w.wantWarnings()

				// A proxy that is cut off reports its failures when it is back.
				for _, m := range w.machines {
					w.net.Cut(clientIP, m.ip)
				}
				if line := w.pipelineTo(proxies[3].at).firstLine("get key3-0\r\n"); !strings.HasPrefix(line, "SERVER_ERROR") {
					w.t.Fatalf("without a controller, a get gets %q", line)
				}
				time.Sleep(allRecent)
				w.heal()
				time.Sleep(2 * aReport)
				w.wantWarnings("commands of blog fail at its proxies: see attune show proxies")
				w.wantApplications("blog 1 0 1 1", "shop 2 - 0 2") // the debt has removed an item
			})
		})
	}
}
