package sim

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/replica/policy"
)

// These scenarios are about pipelines in which reads and writes alternate.

// startProxyAt starts a proxy without a cache on a machine of its own. It prefers the controller home.
func (w *world) startProxyAt(home *machine) *cachingProxy {
	p := w.startCachingProxy(func(o *proxy.Options) {
		o.Cache, o.IsLocal = 0, func(ip string) bool { return ip == home.ip.String() }
	})
	time.Sleep(time.Second) // until it has chosen
	return p
}

func (w *world) follower() *machine { return w.except(w.leader(w.machines...))[0] }

func (p *pipeline) send(w *world, commands string) {
	_, err := io.WriteString(p, commands)
	w.must(err)
}

// binaryRequest returns a request whose extras are zero.
func binaryRequest(opcode byte, extras int, key, value string) string {
	header := []byte{0: 0x80, 1: opcode, 3: byte(len(key)), 4: byte(extras), 23: 0}
	binary.BigEndian.PutUint32(header[8:], uint32(extras+len(key)+len(value)))
	return string(header) + strings.Repeat("\x00", extras) + key + value
}

// A mixedDialect has the requests of a pipeline. The response to a get has the value once, and that to end is last.
type mixedDialect struct {
	get, set  func(key string) string
	end, last string
}

var mixedDialects = map[string]mixedDialect{
	"text": {
		get: func(key string) string { return "get " + key + "\r\n" },
		set: func(key string) string { return setOf(key, "new") },
		end: "mn\r\n", last: "MN\r\n",
	},
	"meta": {
		get: func(key string) string { return "mg " + key + " v q\r\n" },
		set: func(key string) string { return "ms " + key + " 3 q\r\nnew\r\n" },
		end: "mn\r\n", last: "MN\r\n",
	},
	"binary": { // with getkq and noop, as spymemcached sends them
		get: func(key string) string {
			return binaryRequest(0x0d, 0, key, "") + binaryRequest(0x0a, 0, "", "")
		},
		set: func(key string) string { return binaryRequest(0x01, 8, key, "new") },
		end: binaryRequest(0x0c, 0, "absent", ""), last: "absent",
	},
}

// exchange sends a pipeline, and returns all responses.
func (d mixedDialect) exchange(w *world, c *pipeline, commands string) (responses string) {
	c.SetDeadline(time.Now().Add(patience))
	c.send(w, commands+d.end)
	for buf := make([]byte, 64<<10); !strings.HasSuffix(responses, d.last); {
		n, err := c.Read(buf)
		w.must(err)
		responses += string(buf[:n])
	}
	return responses
}

// exchangesOf returns how many requests and barriers a follower has needed its leader for.
func (w *world) exchangesOf(m *machine, commands func()) (requests, barriers int) {
	count := func() (int, int) {
		time.Sleep(time.Second) // engines publish their figures from time to time
		return w.metric(m, "attune_forwarded_total", ""), w.metric(m, "attune_read_rounds_total", "")
	}
	requestsBefore, barriersBefore := count()
	commands()
	requests, barriers = count()
	return requests - requestsBefore, barriers - barriersBefore
}

// Over cache servers, the leader is spared the values: each run of writes is a request of its own.
func TestSimMixedPipelineCostsOneExchange(t *testing.T) {
	const distance = 20 * time.Millisecond
	for name, c := range map[string]struct{ servers, requests int }{"in memory": {0, 1}, "over servers": {1, 10}} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, shape{controllers: 3, serversEach: c.servers}, func(w *world) {
				home := w.follower()
				p, read := w.startProxyAt(home), w.fill(home, "read", 90, "old")
				w.net.SetDistance(func(from, _ netip.Addr) time.Duration {
					if from == p.ip {
						return distance
					}
					return 0
				})
				for _, name := range []string{"text", "meta", "binary"} {
					d, conn, commands := mixedDialects[name], p.connect(), ""
					for i, key := range read {
						commands += d.get(key)
						if i%9 == 4 {
							commands += d.set(fmt.Sprint(name, i))
						}
					}
					d.exchange(w, conn, d.get(read[0]))
					var responses string
					var roundTrips time.Duration
					requests, barriers := w.exchangesOf(home, func() {
						roundTrips = took(func() { responses = d.exchange(w, conn, commands) }) / distance
					})
					if hits := strings.Count(responses, "old"); hits != len(read) || roundTrips != 1 || requests != c.requests || barriers > 1 {
						w.t.Errorf("%s: %d hits in %d round trips, with %d requests and %d barriers", name, hits, roundTrips, requests, barriers)
					}
					w.say(home, "get "+name+"85\r\n", hit(name+"85", "new"))
				}
			})
		})
	}
}

// Two clients each send "set mine" and "get yours". One of the sets comes first, so the other client sees it.
func TestSimReadDoesNotPassAWrite(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 4} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: shards}, func(w *world) {
				w.net.SetQuality(2*time.Millisecond, 0)
				clients := [2]*pipeline{w.startProxyAt(w.n(1)).connect(), w.startProxyAt(w.n(2)).connect()}
				for i := range 100 {
					own, misses := keys(fmt.Sprint("flag", i, "-"), 2), 0
					for n, c := range clients {
						c.send(w, setOf(own[n], "value")+"get "+own[1-n]+"\r\n")
					}
					for _, c := range clients {
						reply, failed, err := c.exchangeLines("", "END\r\n")
						w.must(err)
						if failed {
							w.t.Fatal(reply)
						}
						if reply == "" {
							misses++
						}
					}
					if misses == 2 {
						w.t.Fatalf("both clients miss in try %d", i)
					}
				}
			})
		})
	}
}

// mixedRound returns commands for m as the first attempt at a mixed round.
func (w *world) mixedRound(m *machine, commands string) string {
	c := w.pipeline(m)
	defer c.Close()
	c.send(w, protocol.ReadinessCommand)
	line, err := c.replies.ReadBytes('\n')
	w.must(err)
	a, _ := protocol.ParseAnnouncement(line)
	n := protocol.Numbering{First: attune.WriteID{Slot: 7, Round: 1}, Bytes: uint32(len(commands)), FirstSent: a.Clock, Mixed: true}
	return string(n.Append(nil, false)) + commands
}

// A proxy may learn too late that the cluster has got shards.
func TestSimShardsRefuseAMixedRound(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: 2}, func(w *world) {
		time.Sleep(time.Second)
		round := w.mixedRound(w.n(1), setOf("mine", "v")+"get yours\r\n")
		w.say(w.n(1), round, noReceipt+"SERVER_ERROR "+failure.ReadTimeout.Error()+"\r\n")
	})
}

// The read fails for a reason that does not concern its shard. It must not be overtaken before it is repeated.
func TestSimMixedRoundHaltsAtAnyFailure(t *testing.T) {
	s := shape{controllers: 3, serversEach: 1, tune: func(c *controller.Config) { c.HotCache = 0 }}
	everyLevel(t, orderedLevels[:1], s, func(w *world) {
		m := w.n(1)
		w.say(m, setOf("data", "v")+setOf("lock", "v"), "STORED\r\nSTORED\r\n")
		time.Sleep(5 * time.Second)
		for _, server := range w.allServers {
			server.Kill()
		}
		c := w.pipeline(m)
		defer c.Close()
		c.send(w, w.mixedRound(m, "get data\r\ndelete lock\r\n")+"mn\r\n")
		if got := c.repliesUpToMN(w, "@"); !strings.HasSuffix(got, failure.Skipped.Error()+"\r\n") {
			w.t.Errorf("got %.200q", got)
		}
		for _, server := range w.allServers {
			server.Restart()
		}
	})
}

// The pipeline begins with a read, so it waits no longer than that would alone.
func TestSimMixedRoundLeavesAControllerThatIsCutOff(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3}, func(w *world) {
		home := w.follower()
		c := w.startProxyAt(home).connect()
		w.must(c.ask(setOf("data", "v")+setOf("n", "1"), "STORED\r\nSTORED\r\n"))
		w.partition(home)
		waited := took(func() { w.must(c.ask("get data\r\nincr n 1\r\n", hit("data", "v")+"2\r\n")) })
		if waited < retry.SlowRead || waited > retry.SlowRead+100*time.Millisecond {
			w.t.Errorf("the pipeline takes %v", waited)
		}
		w.heal()
		w.awaitHealthy()
	})
}

func TestSimReadAfterAWriteUsesTheCache(t *testing.T) {
	simulateLending(t, advisedLease, shape{}, func(w *world) {
		p := w.startCachingProxy(nil)
		c := p.borrowed("k")
		for _, exchange := range [][2]string{{"get k\r\n", hit("k", "old")}, {"mg k v\r\n", "VA 3\r\nold\r\n"}} {
			read, reply := exchange[0], exchange[1]
			p.warm(c, read, reply)
			before := p.hits()
			w.must(c.ask(setOf("other", "v")+read, "STORED\r\n"+reply))
			if p.hits() != before+1 {
				w.t.Errorf("%q has bypassed the cache", read)
			}
		}
		w.must(c.ask(setOf("k", "new")+"get k\r\n", "STORED\r\n"+hit("k", "new")))
	})
}

// The controller crashes after it has executed a pipeline that releases a lock, and before the proxy has any response.
func TestSimRepeatedReadDoesNotSeeTheNextHolder(t *testing.T) {
	overtaken := "SERVER_ERROR " + failure.Overtaken.Error() + "\r\n"
	for name, c := range map[string]struct {
		eviction     policy.Eviction
		next, stored string // the commands of the next holder, and their replies
		want         string
	}{
		"it leaves the data":                    {want: hit("data", "mine")},
		"it writes the data":                    {next: setOf("data", "next"), stored: "STORED\r\n", want: overtaken},
		"it deletes data that may be evicted":   {next: "delete data\r\n", stored: "DELETED\r\n", want: hit("data", "")},
		"it deletes data that is never evicted": {eviction: policy.None, next: "delete data\r\n", stored: "DELETED\r\n", want: overtaken},
	} {
		t.Run(name, func(t *testing.T) {
			s := shape{controllers: 3}
			if c.eviction == policy.None {
				s.tune = func(conf *controller.Config) { conf.Eviction = policy.None }
			}
			everyLevel(t, orderedLevels, s, func(w *world) {
				home := w.follower()
				if w.level == sequential {
					home = w.leader(w.machines...)
				}
				p := w.startProxyAt(home)
				holder := p.connect()
				w.must(holder.ask(setOf("lock", "1")+setOf("data", "mine")+setOf("other", "same"), strings.Repeat("STORED\r\n", 3)))
				w.net.Cut(home.ip, p.ip)
				holder.send(w, "get data\r\ndelete lock\r\nget other\r\nadd done 0 0 1\r\n1\r\nget lock\r\n")
				time.Sleep(10 * time.Millisecond)
				w.say(w.except(home)[0], "add lock 0 0 1\r\n2\r\n"+c.next, "STORED\r\n"+c.stored)
				w.kill(home)
				w.must(holder.ask("", c.want+"DELETED\r\n"+hit("other", "same")+"STORED\r\n"+hit("lock", "2")))
				w.heal()
				w.start(home)
				w.awaitHealthy()
			})
		})
	}
}

// shortPipelines returns all pipelines of four commands that both read and write. @ stands for the prefix of their keys.
func shortPipelines() (all [][]string) {
	commands := []string{"get @a\r\n", "get @n @c\r\n", "set @a 0 0 1 noreply\r\n2\r\n", "incr @n 1\r\n", "delete @c\r\n"}
	for number := range 5 * 5 * 5 * 5 {
		p := []string{commands[number%5], commands[number/5%5], commands[number/25%5], commands[number/125]}
		if reads := strings.Count(strings.Join(p, ""), "get "); reads > 0 && reads < len(p) {
			all = append(all, p)
		}
	}
	return all
}

// repliesUpToMN returns the replies before the next MN, with @ in place of prefix.
func (p *pipeline) repliesUpToMN(w *world, prefix string) (replies string) {
	p.SetDeadline(time.Now().Add(patience))
	for {
		line, err := p.replies.ReadString('\n')
		w.must(err)
		if line == "MN\r\n" {
			return strings.ReplaceAll(replies, prefix, "@")
		}
		replies += line
	}
}

// Each pipeline has keys of its own. So whatever fails, it gets the replies that its commands get one by one, and leaves the same values.
func TestSimShortMixedPipelines(t *testing.T) {
	const setup, outcome = "set @a 0 0 1\r\n1\r\nset @n 0 0 1\r\n1\r\nset @c 0 0 1\r\n1\r\n", "get @a @n @c\r\n"
	// A fault begins before the pipelines are sent, and its controller is killed soon after.
	faults := map[string]func(w *world, home, proxy *machine){
		"none":               nil,
		"requests are lost":  func(w *world, home, proxy *machine) { w.net.Cut(proxy.ip, home.ip) },
		"responses are lost": func(w *world, home, proxy *machine) { w.net.Cut(home.ip, proxy.ip) },
		"in the middle":      func(w *world, _, _ *machine) { w.net.SetQuality(7*time.Millisecond, 0) },
		"no peer answers":    func(w *world, home, _ *machine) { w.cut(w.except(home)[0], home); w.cut(w.except(home)[1], home) },
	}
	for i, name := range slices.Sorted(maps.Keys(faults)) {
		t.Run(name, func(t *testing.T) {
			variant := setting(t, "ATTUNE_SIM_FIRST", 0) + uint64(i)
			everyLevel(t, orderedLevels[variant/2%2:][:1], shape{controllers: 3}, func(w *world) {
				home := w.follower()
				if variant%2 == 1 {
					home = w.leader(w.machines...)
				}
				p, all := w.startProxyAt(home), shortPipelines()
				ask := func(c *pipeline, prefix, commands string) string {
					c.send(w, strings.ReplaceAll(commands, "@", prefix)+"mn\r\n")
					return c.repliesUpToMN(w, prefix)
				}
				conns, want := make([]*pipeline, len(all)), make([]string, len(all))
				var prepared sync.WaitGroup
				for i, commands := range all {
					conns[i] = p.connect()
					prepared.Go(func() {
						ask(conns[i], fmt.Sprint("alone", i), setup+strings.ReplaceAll(setup, "@", fmt.Sprint("piped", i)))
						for _, command := range append(commands, outcome) {
							want[i] += ask(conns[i], fmt.Sprint("alone", i), command)
						}
					})
				}
				prepared.Wait()
				if fault := faults[name]; fault != nil {
					fault(w, home, p.machine)
				}
				for i, commands := range all {
					conns[i].send(w, strings.ReplaceAll(strings.Join(commands, "")+"mn\r\n", "@", fmt.Sprint("piped", i)))
				}
				if faults[name] != nil {
					time.Sleep(30 * time.Millisecond)
					w.kill(home)
					defer w.start(home)
				}
				for i, c := range conns {
					prefix := fmt.Sprint("piped", i)
					if got := c.repliesUpToMN(w, prefix) + ask(c, prefix, outcome); got != want[i] {
						w.t.Errorf("%q gets %q, want %q", all[i], got, want[i])
					}
				}
				w.heal()
			})
		})
	}
}

// A full disk refuses a request as a whole. That must not fail the reads and deletes that ride with a set.
func TestSimFullDiskRefusesOnlyTheSetsOfAPipeline(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: shards, durable: true}, func(w *world) {
				m, commands, replies := w.n(1), "", ""
				for _, key := range w.fill(m, "key", 10, "v") {
					commands += "get " + key + "\r\ndelete " + key + "\r\nget " + key + "\r\n" + setOf(key, "w")
					replies += hit(key, "v") + "DELETED\r\nEND\r\nfull\n"
				}
				w.fillDisk(m, 1<<20)
				time.Sleep(3 * time.Second)
				c := w.pipeline(m)
				defer c.Close()
				c.send(w, commands+"mn\r\n")
				refusal := regexp.MustCompile("SERVER_ERROR " + failure.DiskFull.Error() + ".*")
				if got := refusal.ReplaceAllString(c.repliesUpToMN(w, "@"), "full"); got != replies {
					w.t.Errorf("got %q, want %q", got, replies)
				}
				w.mendDisk(m)
			})
		})
	}
}

// A read that rides is like any other: it counts as a use at its own controller, and the proxies keep their copies.
func TestSimRidingReadIsAnOrdinaryRead(t *testing.T) {
	simulateLending(t, longestLease, shape{}, func(w *world) {
		p := w.startCachingProxy(nil)
		for _, m := range w.machines {
			key := "used-at-" + m.name
			w.say(m, setOf(key, "v"), "STORED\r\n")
			time.Sleep(10 * time.Millisecond)
			w.say(m, setOf("a", "1")+"mg "+key+" h\r\n"+setOf("b", "1")+"mg "+key+" h\r\n", "STORED\r\nHD h0\r\nSTORED\r\nHD h1\r\n")
		}
		p.borrowed("lent")
		p.cutOff()
		defer p.mend()
		commands, replies := strings.Repeat("delete a\r\nget lent\r\ndelete b\r\n", 2), "DELETED\r\n"+hit("lent", "old")+"DELETED\r\n"
		if waited := took(func() { w.say(w.n(1), commands, replies) }); waited > longestLease/10 {
			w.t.Errorf("the writes have waited %v for a recall", waited)
		}
	})
}
