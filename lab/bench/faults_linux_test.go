package bench

import (
	"context"
	"fmt"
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

// The times of a run of BenchmarkFaults.
const beforeFault, duringFault, afterFault = 2 * time.Second, 10 * time.Second, 10 * time.Second

// A runningCache is a cache, with the server that meets the fault.
type runningCache struct {
	fronts      []string // the address that each of the application's machines uses
	machine     int      // of that server
	kill, start func() error
}

var caches = []struct {
	name, title string
	start       func(*testing.B, *testbed.Machines) runningCache
}{
	{"attune", "attune", startAttuneCache},
	{"memcached", "one memcached", startMemcachedCache},
	{"proxy", "memcached's proxy, three copies", startProxyCache},
}

// A faultStep begins or ends a fault.
type faultStep func(*testbed.Machines, runningCache) error

func unplug(m *testbed.Machines, t runningCache) error { return m.Unplug(t.machine) }

var faults = []struct {
	name, title string
	begin, end  faultStep
}{
	{
		"crash", "a server crashes, and restarts empty",
		func(_ *testbed.Machines, t runningCache) error { return t.kill() },
		func(_ *testbed.Machines, t runningCache) error { return t.start() },
	},
	{"silence", "a machine falls silent for good", unplug, func(*testbed.Machines, runningCache) error { return nil }},
	{"cut", "a machine is cut off, and returns", unplug, func(m *testbed.Machines, t runningCache) error { return m.Plug(t.machine) }},
}

// BenchmarkFaults takes an application through the same faults on attune, on one memcached, and on memcached's proxy with three
// copies. It prints the README's first table. Each row is one run on new servers, so give it -benchtime 1x.
func BenchmarkFaults(b *testing.B) {
	attuneBinary(b) // skips if there is nothing to compare
	memcachedWithProxy(b)
	interfaces, err := net.Interfaces()
	must(b, err)
	if slices.ContainsFunc(interfaces, func(i net.Interface) bool { return i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0 }) {
		b.Skip("it builds a network, and so must run in a namespace of its own, as make bench-faults does")
	}
	var table strings.Builder
	for _, fault := range faults {
		for _, cache := range caches {
			b.Run(fault.name+"/"+cache.name, func(b *testing.B) {
				f := runFault(b, cache.start, fault.begin, fault.end)
				reportMedians(b, []figures{f})
				fmt.Fprintf(&table, "| %s | %s | %.0f of %.0f | %.0f | %.0f of %.0f | %.0f of %.0f |\n", fault.title, cache.title,
					f["failed"], f["commands"], f["old-values"], f["lost-sessions"], f["sessions"], f["second-holders"], f["locks"])
			})
		}
	}
	fmt.Printf("\n| fault | cache | failed commands | old values | lost sessions | locks with two holders |\n|---|---|---|---|---|---|\n%s", &table)
}

func runFault(b *testing.B, start func(*testing.B, *testbed.Machines) runningCache, begin, end faultStep) figures {
	machines, err := testbed.StartMachines(3)
	must(b, err)
	b.Cleanup(func() { must(b, machines.Close()) })
	cache := start(b, machines)
	app := newApplication(b, cache.fronts)

	ctx, stop := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() { app.run(ctx) })
	defer running.Wait()
	defer stop()
	time.Sleep(beforeFault)
	must(b, begin(machines, cache))
	time.Sleep(duringFault)
	must(b, end(machines, cache))
	time.Sleep(afterFault)
	stop()
	running.Wait()
	app.checkSessions()
	return app.figures()
}

// startAttuneCache starts three controllers and three proxies. The fault meets the leader, whose loss takes longest.
func startAttuneCache(b *testing.B, machines *testbed.Machines) runningCache {
	cluster, controllers := startControllers(b, testbed.Options{Level: "linearizable", Host: machines.Host, Args: withDefaultThreads})
	var t runningCache
	for range cluster.Nodes {
		listen, _ := startAttuneProxy(b, attuneBinary(b), controllers.fronts)
		t.fronts = append(t.fronts, listen)
	}
	leader := awaitLeader(b, cluster)
	t.machine, t.kill, t.start = slices.Index(cluster.Nodes, leader), leader.Kill, func() error { return leader.Start() }
	return t
}

func startMemcachedCache(b *testing.B, machines *testbed.Machines) runningCache {
	server := startMemcachedOn(b, machines, 0)
	return runningCache{fronts: slices.Repeat([]string{server.Addr}, 3), kill: server.Kill, start: server.Start}
}

func startMemcachedOn(b *testing.B, machines *testbed.Machines, i int) *testbed.Memcached {
	script := filepath.Join(b.TempDir(), "memcached")
	line := strings.Join(machines.Enter(i, `"$ATTUNE_TEST_MEMCACHED_PROXY" "$@"`), " ")
	must(b, os.WriteFile(script, []byte("#!/bin/sh\nexec "+line+"\n"), 0o755))
	server, err := testbed.StartMemcached(script, machines.Addr(i)+":11211")
	must(b, err)
	b.Cleanup(func() { must(b, server.Kill()) })
	return server
}

func startProxyCache(b *testing.B, machines *testbed.Machines) runningCache {
	first := startMemcachedOn(b, machines, 0)
	servers := []string{first.Addr, startMemcachedOn(b, machines, 1).Addr, startMemcachedOn(b, machines, 2).Addr}
	fronts := startMemcachedProxies(b, memcachedWithProxy(b), tolerantRoutes, servers)
	return runningCache{fronts: fronts, kill: first.Kill, start: first.Start}
}

// tolerantRoutes is like proxyRoutes, but makes the most of three copies in a failure. A server is given up as soon as attune's proxy
// gives up a controller. A get asks the other servers after an error or a miss. A set or delete waits for all servers, and
// succeeds if one has executed it. An add succeeds if two have stored it.
const tolerantRoutes = `
local addresses, own = %q, %d

function mcp_config_pools()
	mcp.backend_read_timeout(0.3)
	mcp.backend_connect_timeout(0.3)
	mcp.backend_retry_waittime(1)
	local pools = {}
	for host, port in addresses:gmatch("([^ :]+):([0-9]+)") do
		table.insert(pools, mcp.pool({mcp.backend(host, host, tonumber(port))}))
	end
	return pools
end

-- attach gives a command a route, which gets the handles of the servers, beginning with the own one.
local function attach(command, pools, route)
	local generator, handles = mcp.funcgen_new(), {}
	for i = 1, #pools do handles[i] = generator:new_handle(pools[(own + i - 2) %% #pools + 1]) end
	generator:ready({f = function(context)
		return function(request) return route(context, request, handles) end
	end})
	mcp.attach(command, generator)
end

local function first_hit(context, request, handles)
	local best
	for _, handle in ipairs(handles) do
		local result = context:enqueue_and_wait(request, handle)
		if result:hit() then return result end
		if result:ok() or not best then best = result end
	end
	return best
end

local function ask_all(context, request, handles)
	context:enqueue(request, handles)
	context:wait_cond(#handles, mcp.WAIT_ANY)
	local answers = {}
	for _, handle in ipairs(handles) do
		local result = context:res_any(handle)
		if result:ok() then table.insert(answers, result) end
	end
	return answers
end

local function any_answer(context, request, handles)
	return ask_all(context, request, handles)[1] or "SERVER_ERROR no server has answered\r\n"
end

local function majority_stored(context, request, handles)
	local stored = 0
	for _, result in ipairs(ask_all(context, request, handles)) do
		if result:code() == mcp.MCMC_CODE_STORED then stored = stored + 1 end
	end
	return stored >= 2 and "STORED\r\n" or "NOT_STORED\r\n"
end

function mcp_config_routes(pools)
	attach(mcp.CMD_GETS, pools, first_hit)
	attach(mcp.CMD_GET, pools, first_hit)
	attach(mcp.CMD_SET, pools, any_answer)
	attach(mcp.CMD_DELETE, pools, any_answer)
	attach(mcp.CMD_ADD, pools, majority_stored)
end
`
