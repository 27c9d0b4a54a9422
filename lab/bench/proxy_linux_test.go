package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
)

// BenchmarkProxy compares three controllers with three of memcached's own proxies, each side over three
// memcacheds, under loads that always hit or are paced. An iteration is a round for each side. An op is a key that is
// read, or a set. With -short the caches and rounds are small. ATTUNE_TEST_BASELINE may name another attune, which then
// takes turns with both.
func BenchmarkProxy(b *testing.B) {
	for _, load := range []lookAside{
		{name: "cold-paced", meanSize: 1000, keysPerGet: 1, cacheMiB: 256, allFit: true, cold: true, rate: 5000},
		{name: "cold-full", meanSize: 1000, keysPerGet: 1, cacheMiB: 256, allFit: true, cold: true},
		{name: "hot-paced", meanSize: 1000, keysPerGet: 1, cacheMiB: 256, allFit: true, rate: 5000},
		{name: "hot-full", meanSize: 1000, keysPerGet: 1, cacheMiB: 256, allFit: true},
		{name: "4kB", meanSize: 4000, keysPerGet: 1, cacheMiB: 256, rate: 6000},
	} {
		load.round = 3 * time.Second
		load.shortenIfAsked()
		b.Run(load.name, func(b *testing.B) {
			theirs := proxiesFor(b, load)
			var args []string
			if load.cold {
				args = withoutHotCache
			}
			for _, level := range []string{"eventual", "linearizable"} {
				b.Run(level, func(b *testing.B) { compareProxies(b, load, load.overMemcached(level, args), theirs) })
			}
			leased := load.overMemcached("linearizable", slices.Concat(args, withReadLeases))
			b.Run("leased", func(b *testing.B) { compareProxies(b, load, leased, theirs) })
			embedded := testbed.Options{Level: "eventual", MemoryLimit: fmt.Sprint(load.cacheMiB, "MiB")}
			b.Run("embedded", func(b *testing.B) { compareProxies(b, load, embedded, theirs) })
		})
	}
}

// BenchmarkLookAside is BenchmarkProxy for an application that sets what it has missed, at full speed over full servers.
// It prints a line for each cell of the table in docs/reference/benchmarks.md.
func BenchmarkLookAside(b *testing.B) {
	for _, load := range []lookAside{
		{name: "300B", meanSize: 300, keysPerGet: 16, cacheMiB: 64},
		{name: "4kB", meanSize: 4000, keysPerGet: 1, cacheMiB: 256},
		{name: "100kB", meanSize: 100_000, keysPerGet: 1, cacheMiB: 256},
	} {
		load.round = time.Second
		load.shortenIfAsked()
		b.Run(load.name, func(b *testing.B) {
			theirs := proxiesFor(b, load)
			b.Run("eventual", func(b *testing.B) { compareProxies(b, load, load.overMemcached("eventual", nil), theirs) })
			b.Run("cold", func(b *testing.B) { compareProxies(b, load, load.overMemcached("eventual", withoutHotCache), theirs) })
			b.Run("leased", func(b *testing.B) {
				compareProxies(b, load, load.overMemcached("linearizable", withReadLeases), theirs)
			})
		})
	}
}

// Flags of the controllers.
var (
	withoutHotCache    = []string{"--hot-cache", "0"}
	withReadLeases     = []string{"--read-lease", "100ms"}
	withDefaultThreads = []string{"--threads", "0"}
)

// shortenIfAsked makes caches and rounds small under -short.
func (l *lookAside) shortenIfAsked() {
	if testing.Short() {
		l.cacheMiB /= 4
		l.round /= 6
	}
}

// overMemcached describes controllers with the given flags, each of which has a server of the load's size.
func (l lookAside) overMemcached(level string, args []string) testbed.Options {
	return testbed.Options{Level: level, Backend: "memcached", Memcached: serverArgs(l.cacheMiB), MemoryLimit: "1GiB", Args: args}
}

// proxiesFor returns memcached's proxies, filled by the load, or nil if there is no such program. All cells of a load share
// them, as filling takes longer than measuring.
func proxiesFor(b *testing.B, load lookAside) *fullSystem {
	attuneBinary(b) // skips if there is nothing to compare
	path := os.Getenv("ATTUNE_TEST_MEMCACHED_PROXY")
	if path == "" {
		return nil
	}
	b.Setenv("ATTUNE_TEST_MEMCACHED", path) // servers of an older release slow down only that proxy
	return load.fill(b, startProxies(b, path, load.cacheMiB))
}

// compareProxies loads controllers, those of the baseline, and the proxies in turns. theirs may be nil.
func compareProxies(b *testing.B, load lookAside, o testbed.Options, theirs *fullSystem) {
	_, controllers := startControllers(b, o)
	ours := load.fill(b, controllers)
	var baseline *fullSystem
	o.Binary = os.Getenv("ATTUNE_TEST_BASELINE")
	if o.Binary != "" {
		_, older := startControllers(b, o)
		baseline = load.fill(b, older)
	}
	if theirs == nil {
		b.Log("attune runs alone: ATTUNE_TEST_MEMCACHED_PROXY names no memcached that was built with --enable-proxy")
	}
	var rounds []figures
	for b.Loop() {
		f := ours.measure(b)
		if theirs != nil {
			f.include("their-", theirs.measure(b))
			if copies := f["their-copies/set"]; copies != 3 && !load.allFit {
				b.Fatalf("the proxies wrote %v copies of a set, want 3", copies)
			}
			f.addRatios("")
		}
		if baseline != nil {
			f.include("baseline-", baseline.measure(b))
			f.addRatios("baseline-")
			f["cpu-to-baseline"] = f["cpu-us/op"] / f["baseline-cpu-us/op"]
		}
		rounds = append(rounds, f)
	}
	reportMedians(b, rounds)
	logRanges(b, rounds, "cpu-ratio", "baseline-cpu-ratio", "cpu-to-baseline")
}

// logRanges logs the lowest and the highest figure of those units that the rounds have.
func logRanges(b *testing.B, rounds []figures, units ...string) {
	for _, unit := range units {
		if _, measured := rounds[0][unit]; measured {
			lowest, _, highest := spreadOf(rounds, unit)
			b.Logf("%s ranges from %.2f to %.2f", unit, lowest, highest)
		}
	}
}

// include adds the figures of another system, with a prefix.
func (f figures) include(prefix string, other figures) {
	for unit, figure := range other {
		f[prefix+unit] = figure
	}
}

// addRatios relates the figures with a prefix to those of memcached's proxy, as far as it has them.
func (f figures) addRatios(prefix string) {
	for ratio, unit := range map[string]string{"cpu-ratio": "cpu-us/op", "p50-ratio": "p50-us", "p99-ratio": "p99-us"} {
		if theirs, ok := f["their-"+unit]; ok {
			f[prefix+ratio] = f[prefix+unit] / theirs
		}
	}
}

// proxyRoutes configures a proxy, given the addresses of all servers and the number of its own. It reads from its own
// server, as a controller does. A set waits for all servers.
const proxyRoutes = `
local addresses, own = %q, %d

function mcp_config_pools()
	mcp.backend_read_timeout(60)
	local pools = {}
	for host, port in addresses:gmatch("([^ :]+):([0-9]+)") do
		table.insert(pools, mcp.pool({mcp.backend(port, host, tonumber(port))}))
	end
	return pools
end

function mcp_config_routes(pools)
	local get = mcp.funcgen_new()
	local one = get:new_handle(pools[own])
	get:ready({f = function(context)
		return function(request) return context:enqueue_and_wait(request, one) end
	end})
	mcp.attach(mcp.CMD_GET, get)

	local set, all = mcp.funcgen_new(), {}
	for i, pool in ipairs(pools) do all[i] = set:new_handle(pool) end
	set:ready({f = function(context)
		return function(request)
			context:enqueue(request, all)
			context:wait_cond(#all, mcp.WAIT_ANY)
			return context:res_any(all[own])
		end
	end})
	mcp.attach(mcp.CMD_SET, set)
end
`

// startProxies runs the memcached at proxy as the proxies, and as their servers.
func startProxies(b *testing.B, proxy string, cacheMiB int) (s system) {
	for range 3 {
		s.servers = append(s.servers, startLocalMemcached(b, proxy, serverArgs(cacheMiB)...))
	}
	s.fronts = startMemcachedProxies(b, proxy, proxyRoutes, s.servers)
	return s
}

// startMemcachedProxies starts a proxy for each server, and returns their addresses. routes is a format like proxyRoutes.
func startMemcachedProxies(b *testing.B, path, routes string, servers []string) (fronts []string) {
	for i := range servers {
		file := filepath.Join(b.TempDir(), "routes.lua")
		must(b, os.WriteFile(file, fmt.Appendf(nil, routes, strings.Join(servers, " "), i+1), 0o644))
		fronts = append(fronts, startLocalMemcached(b, path, "-t", "1", "-o", "proxy_config="+file))
	}
	return fronts
}

func startLocalMemcached(b *testing.B, path string, args ...string) (addr string) {
	m, err := testbed.StartMemcached(path, "", args...)
	must(b, err)
	b.Cleanup(func() { must(b, m.Kill()) })
	return m.Addr
}

// lookAside is a load that gets zipf keys, and sets those that miss.
type lookAside struct {
	name                           string
	meanSize, keysPerGet, cacheMiB int
	round                          time.Duration

	allFit bool // all values take a 16th of the cache, so every get hits; otherwise they would take four times the cache
	cold   bool // the controllers have no hot cache
	rate   int  // gets a second, at random times; 0 is full speed

	overwrites float64 // the share of these that are sets instead
	conns      int     // 0 is 48
	sameSize   bool    // all values have meanSize
	depth      int     // above 1, a client sends so many commands at once; needs allFit
}

// fullSystem is a system whose caches are filled, and its clients.
type fullSystem struct {
	system
	lookAside
	law     *zipf
	sizes   []int // of the values, by key
	filler  []byte
	clients []*plainClient
}

// fill connects the clients, and sets all keys if they fit. Otherwise it plays the load until they have set twice as much as fits.
func (l lookAside) fill(b *testing.B, to system) *fullSystem {
	const exponent, largest = 0.9, 1_000_000
	conns, sigma := cmp.Or(l.conns, 48), 0.5
	if l.sameSize {
		sigma = 0
	}
	fit := l.cacheMiB << 20 / l.meanSize
	keys := 4 * fit
	if l.allFit {
		keys = fit / 16
	}
	s := &fullSystem{system: to, lookAside: l, law: newZipf(int64(keys), exponent), filler: filler(largest)}
	rng := rand.New(rand.NewPCG(0, 0))
	for range keys {
		logNormal := math.Exp(sigma*rng.NormFloat64() - sigma*sigma/2) // its mean is 1
		s.sizes = append(s.sizes, min(int(float64(l.meanSize)*logNormal), largest))
	}
	for i := range conns {
		conn, err := net.Dial("tcp", s.fronts[i%len(s.fronts)])
		must(b, err)
		b.Cleanup(func() { conn.Close() })
		s.clients = append(s.clients, &plainClient{conn: conn, in: bufio.NewReaderSize(conn, 256<<10), rng: rand.New(rand.NewPCG(1, uint64(i)))})
	}
	if l.allFit {
		for n, size := range s.sizes {
			must(b, s.clients[0].set(s, keyNumbered(int64(n)), size, new(played)))
		}
		s.play(b) // warms the hot caches
		return s
	}
	unpaced := *s
	unpaced.rate = 0
	for sets := 0; sets < 2*fit; {
		sets += unpaced.play(b).sets
	}
	for i, front := range s.fronts {
		evictions := statistic(b, front, "evictions") // a controller evicts before its server has to
		if s.servers != nil {
			evictions += statistic(b, s.servers[i], "evictions")
		}
		if evictions == 0 {
			b.Fatalf("the cache of %s is not full: it has evicted nothing", front)
		}
	}
	return s
}

// played is what clients have done in a round.
type played struct {
	gets, overwrites []time.Duration
	sets, rejected   int // after misses
}

func (s *fullSystem) play(b *testing.B) (all played) {
	end := time.Now().Add(s.round)
	each, errs := make([]played, len(s.clients)), make([]error, len(s.clients))
	var wg sync.WaitGroup
	for i, c := range s.clients {
		wg.Go(func() {
			errs[i] = c.conn.SetDeadline(end.Add(testbed.Patience))
			for due := time.Now(); errs[i] == nil && time.Now().Before(end); {
				if s.rate > 0 {
					meanPause := float64(time.Second) * float64(len(s.clients)) / float64(s.rate)
					due = due.Add(time.Duration(c.rng.ExpFloat64() * meanPause))
					time.Sleep(time.Until(due))
				}
				switch {
				case s.depth > 1:
					errs[i] = c.pipeline(s, &each[i])
				case c.rng.Float64() < s.overwrites:
					errs[i] = c.overwrite(s, &each[i])
				default:
					errs[i] = c.lookUp(s, &each[i])
				}
			}
		})
	}
	wg.Wait()
	must(b, errors.Join(errs...))
	for _, p := range each {
		all.gets = append(all.gets, p.gets...)
		all.overwrites = append(all.overwrites, p.overwrites...)
		all.sets += p.sets
		all.rejected += p.rejected
	}
	return all
}

func (s *fullSystem) measure(b *testing.B) figures {
	copiesBefore, cpuBefore := s.sumOfServers(b, "cmd_set"), s.cpu(b)
	p := s.play(b)
	cpu := s.cpu(b) - cpuBefore
	if p.rejected > 0 {
		b.Logf("%v rejected %d of %d sets", s.fronts, p.rejected, p.sets)
	}
	slices.Sort(p.gets)
	reads, sets := float64(len(p.gets)*s.keysPerGet), float64(p.sets)
	ops := reads + sets + float64(len(p.overwrites))
	f := figures{
		"cpu-us/op": float64(cpu.Microseconds()) / ops,
		"ops/s":     ops / s.round.Seconds(),
		"MiB":       residentMiB(b, s.fronts),
		"%missed":   100 * sets / reads,
		// At full speed the cores are saturated, so latencies mostly show queues and the kernel's scheduler.
		"p50-us": float64(p.gets[len(p.gets)/2].Microseconds()),
		"p99-us": float64(p.gets[len(p.gets)*99/100].Microseconds()),
	}
	if s.allFit && sets > 0 {
		b.Fatalf("%v missed %d keys, although all fit", s.fronts, p.sets)
	}
	if len(p.overwrites) > 0 {
		slices.Sort(p.overwrites)
		f["set-p50-us"] = float64(p.overwrites[len(p.overwrites)/2].Microseconds())
	}
	if s.servers != nil && sets > 0 {
		f["copies/set"] = (s.sumOfServers(b, "cmd_set") - copiesBefore) / sets
		f["%full"] = 100 * s.sumOfServers(b, "bytes") / s.sumOfServers(b, "limit_maxbytes")
	}
	return f
}

func (s system) cpu(b *testing.B) (sum time.Duration) {
	for _, addr := range slices.Concat(s.fronts, s.servers) {
		used, err := serverCPU(statistic(b, addr, "pid"))
		must(b, err)
		sum += used
	}
	return sum
}

func (s system) sumOfServers(b *testing.B, name string) (sum float64) {
	for _, addr := range s.servers {
		sum += float64(statistic(b, addr, name))
	}
	return sum
}

// A plainClient has one request or pipeline in flight, and makes its own socket calls, as an application does.
type plainClient struct {
	conn net.Conn
	in   *bufio.Reader
	out  []byte
	rng  *rand.Rand
}

// lookUp sends one get, and then a set for each of its misses.
func (c *plainClient) lookUp(s *fullSystem, p *played) error {
	sizes := make(map[string]int, s.keysPerGet)
	for len(sizes) < s.keysPerGet {
		n := s.law.draw(c.rng) - 1
		sizes[keyNumbered(n)] = s.sizes[n]
	}
	began := time.Now()
	if err := c.get(sizes); err != nil {
		return err
	}
	p.gets = append(p.gets, time.Since(began))
	for key, size := range sizes {
		if err := c.set(s, key, size, p); err != nil {
			return err
		}
	}
	return nil
}

// overwrite sets a key without a get.
func (c *plainClient) overwrite(s *fullSystem, p *played) error {
	n, began := s.law.draw(c.rng)-1, time.Now()
	err := c.store(keyNumbered(n), s.sizes[n], 0)
	p.overwrites = append(p.overwrites, time.Since(began))
	return err
}

// pipeline sends gets and overwrites at once, and then reads their responses. Every get must hit.
func (c *plainClient) pipeline(s *fullSystem, p *played) error {
	keys, isSet := make([]int64, s.depth), make([]bool, s.depth)
	c.out = c.out[:0]
	for i := range keys {
		keys[i], isSet[i] = s.law.draw(c.rng)-1, c.rng.Float64() < s.overwrites
		key := []byte(keyNumbered(keys[i]))
		if isSet[i] {
			c.out = text{}.set(c.out, key, value{fill: s.filler, size: s.sizes[keys[i]]}, 0)
		} else {
			c.out = fmt.Appendf(c.out, "get %s\r\n", key)
		}
	}
	began := time.Now()
	if _, err := c.conn.Write(c.out); err != nil {
		return err
	}
	for i, n := range keys {
		line, err := c.in.ReadSlice('\n')
		switch {
		case err != nil:
		case isSet[i] && string(line) == "STORED\r\n":
			p.overwrites = append(p.overwrites, time.Since(began))
		case !isSet[i] && bytes.HasPrefix(line, []byte("VALUE ")):
			_, err = c.in.Discard(s.sizes[n] + len("\r\nEND\r\n"))
			p.gets = append(p.gets, time.Since(began))
		default:
			err = unexpected("pipeline", line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func keyNumbered(n int64) string { return fmt.Sprintf("%s%014d", keyPrefix, n) }

func (c *plainClient) set(s *fullSystem, key string, size int, p *played) error {
	c.out = text{}.set(c.out[:0], []byte(key), value{fill: s.filler, size: size}, 0)
	line, err := c.send()
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(line, "SERVER_ERROR"):
		p.rejected++
	case line != "STORED\r\n":
		return unexpected("set", []byte(line))
	}
	p.sets++
	return nil
}

// get reads the keys of sizes, and deletes those that hit.
func (c *plainClient) get(sizes map[string]int) error {
	c.out = append(c.out[:0], "get"...)
	for key := range sizes {
		c.out = append(append(c.out, ' '), key...)
	}
	c.out = append(c.out, crlf...)
	line, err := c.send()
	for err == nil && line != "END\r\n" {
		key, rest, _ := strings.Cut(strings.TrimPrefix(line, "VALUE "), " ")
		if rest != fmt.Sprintf("0 %d\r\n", sizes[key]) {
			return unexpected("get", []byte(line))
		}
		if _, err := c.in.Discard(sizes[key] + len(crlf)); err != nil {
			return err
		}
		delete(sizes, key)
		line, err = c.in.ReadString('\n')
	}
	return err
}

// send writes the request in out, and returns the first line of the response.
func (c *plainClient) send() (string, error) {
	if _, err := c.conn.Write(c.out); err != nil {
		return "", err
	}
	return c.in.ReadString('\n')
}
