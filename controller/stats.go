package controller

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica"
)

// inspect answers the commands that concern the controller as a whole.
func (n *Node) inspect(s *session, r *protocol.Request) {
	switch r.Kind {
	case protocol.Stats:
		n.stats(s, r)
	case protocol.Shutdown:
		n.shutdown(s, r)
	case protocol.Dump:
		n.dump(s, r)
	case protocol.Config:
		version, servers := n.servers(s.local, s.secure)
		s.out.grew(r.AppendConfig(s.out.buf, version, servers))
	case protocol.RefreshCerts: // files may be slow to read
		s.detached = func(emit func([]byte) error) error { return emit(r.AppendText(nil, n.certificates.refresh())) }
	}
}

// servers answers `config get cluster`: the addresses of ready controllers, for clients that update
// their list of servers with it. asked is the address at which the client has reached this controller,
// and secure says that it speaks TLS.
func (n *Node) servers(asked string, secure bool) (version int64, servers []protocol.Server) {
	if c := n.cluster.Load(); c != nil {
		return n.discovery.list(c, secure)
	}
	var own serverList
	for _, a := range n.Addrs() {
		own.add(a, asked)
	}
	servers = own.of(secure)
	return n.started.Unix(), servers[:min(len(servers), 1)]
}

// stats answers the stats command. Names are those of memcached, if it has the figure, as
// memcached_exporter, memcached-tool and dashboards expect them; figures without a meaning here are
// omitted.
func (n *Node) stats(s *session, r *protocol.Request) {
	section := ""
	if len(r.Args) > 0 {
		section = string(r.Args[0])
	}
	emit := func(name string, value any) {
		s.out.grew(r.AppendStat(s.out.buf, name, fmt.Sprint(value)))
	}
	switch section {
	case "":
		// Include what this session has not added to its counters yet.
		s.tally.flushCounts(s.counts)
		n.generalStats(emit)
	case "settings":
		n.settingStats(emit)
	case "items":
		n.itemStats(emit)
	case "slabs":
		n.slabStats(emit)
	case "conns":
		n.server.connStats(emit)
	case "sizes":
		// A scan of all items would block other connections.
		s.detached = func(line func([]byte) error) error { return n.sizeStats(r, line) }
		return
	case "shards":
		s.detached = func(send func([]byte) error) error { return n.shardStats(r, send) }
		return
	case "reset":
		s.tally.flushCounts(s.counts)
		f := n.figures()
		n.resetAt.Store(&f)
		s.out.grew(r.AppendText(s.out.buf, "RESET"))
		return
	case "detail":
		s.out.grew(r.AppendText(s.out.buf, detailReply(r.Args[1:])))
		return
	case "attune":
		if o := n.old; o != nil {
			emit("old_fleet_found", o.found.Load())
			emit("old_fleet_missing", o.missed.Load())
			emit("old_fleet_failed", o.failed.Load())
			emit("old_fleet_kept", o.kept.Load())
		}
		emit("level", n.shards.level())
		emit("shards", n.shards.count())
		n.shards.keyspaceStats(emit)
		emit("name", n.cfg.Name)
		emit("attune_version", n.cfg.Version)
		emit("uptime", int64(time.Since(n.started)/time.Second))
		emit("admin", cmp.Or(n.adminAddr, "-"))
		if ports := n.unprotected(); ports != "" {
			emit("unprotected", ports)
		}
		if err := n.storage.room.Err(); err != nil {
			emit("writes_refused", err)
		}
		n.admin.Stats(emit)
	default:
		s.out.grew(r.AppendText(s.out.buf, "ERROR"))
		return
	}
	s.out.grew(r.AppendStatEnd(s.out.buf))
}

// detailReply answers `stats detail`, with which memcached counts by key prefix. Here nothing is
// counted, so a dump is empty.
func detailReply(args [][]byte) string {
	if len(args) == 1 {
		switch string(args[0]) {
		case "on", "off":
			return "OK"
		case "dump":
			return "END"
		}
	}
	return "CLIENT_ERROR usage: stats detail on|off|dump"
}

// figures are the counters of `stats`, which `stats reset` resets.
type figures struct {
	totals
	replica            replica.Stats
	accepted, rejected uint64 // connections
	idle               uint64 // connections closed by idle-timeout
}

// figures returns the counters since the start, regardless of resets.
func (n *Node) figures() figures {
	return figures{n.stripes.totals(), n.replicaStats(), n.server.counts.accepted.Load(), n.server.counts.rejected.Load(), n.server.counts.idle.Load()}
}

// sinceReset returns the counters since the last reset. Gauges of the replica, such as its items,
// are never reset.
func (n *Node) sinceReset() figures {
	f, at := n.figures(), n.resetAt.Load()
	for i := range f.n {
		f.n[i] -= at.n[i]
	}
	f.accepted -= at.accepted
	f.rejected -= at.rejected
	f.idle -= at.idle
	r := &f.replica
	r.Stored -= at.replica.Stored
	r.Evicted -= at.replica.Evicted
	r.EvictedUnfetched -= at.replica.EvictedUnfetched
	r.Expired -= at.replica.Expired
	r.ExpiredUnfetched -= at.replica.ExpiredUnfetched
	r.Flushed -= at.replica.Flushed
	return f
}

func (n *Node) generalStats(emit func(string, any)) {
	now := time.Now()
	f := n.sinceReset()
	emit("pid", os.Getpid())
	emit("uptime", int64(now.Sub(n.started)/time.Second))
	emit("time", n.cluster.Load().WallClock().Unix())
	emit("version", wireVersion)
	emit("attune_version", n.cfg.Version)
	emit("pointer_size", strconv.IntSize)
	user, system := rusage()
	emit("rusage_user", user)
	emit("rusage_system", system)
	emit("max_connections", n.inUse().MaxConns)
	emit("curr_connections", n.server.counts.open.Load())
	emit("total_connections", f.accepted)
	emit("rejected_connections", f.rejected)
	if n.inUse().IdleTimeout > 0 {
		emit("idle_kicks", f.idle)
	}
	emit("connection_structures", n.server.counts.open.Load())
	for i, name := range counterNames {
		emit(name, f.n[i])
	}
	r := &f.replica
	emit("get_flushed", r.Flushed)
	ok, wrong := n.logins.ok.Load(), n.logins.wrong.Load()
	emit("auth_cmds", ok+wrong)
	emit("auth_errors", wrong)
	if n.cfg.clientsTLS() {
		if !n.cfg.DisableTLSResumption {
			emit("ssl_new_sessions", n.server.handshakes.full.Load())
		}
		emit("ssl_handshake_errors", n.server.handshakes.failed.Load())
		if files, err := n.certificates.ofPort(n.cfg.ListenTLS); err == nil {
			emit("time_since_server_cert_refresh", int64(now.Sub(files.Read())/time.Second))
		}
	}
	emit("limit_maxbytes", n.inUse().MemoryLimit)
	accepting := 1
	if n.draining.Load() {
		accepting = 0
	}
	emit("accepting_conns", accepting)
	emit("listen_disabled_num", 0)
	emit("time_in_listen_disabled_us", 0)
	emit("threads", n.cfg.threads())
	emit("conn_yields", 0)
	emit("hash_bytes", r.IndexBytes)
	emit("bytes", r.UsedBytes)
	emit("curr_items", r.Items)
	emit("total_items", r.Stored)
	emit("expired_unfetched", r.ExpiredUnfetched)
	emit("evicted_unfetched", r.EvictedUnfetched)
	emit("evictions", r.Evicted)
	emit("reclaimed", r.Expired)
	emit("malloc_fails", 0)
	emit("consistency", n.shards.level())
}

func (n *Node) settingStats(emit func(string, any)) {
	yes := func(b bool) string {
		if b {
			return "yes"
		}
		return "no"
	}
	emit("maxbytes", n.inUse().MemoryLimit)
	emit("maxconns", n.inUse().MaxConns)
	for _, a := range n.Addrs() {
		a, _ = splitTLS(a)
		if network, address := splitAddr(a); network == "unix" {
			emit("domain_socket", address)
		} else {
			emit("inter", address)
		}
	}
	emit("verbosity", 0)
	if n.inUse().Eviction == replica.None {
		emit("evictions", "off")
	} else {
		emit("evictions", "on")
	}
	emit("eviction", n.inUse().Eviction)
	emit("num_threads", n.cfg.threads())
	emit("cas_enabled", "yes")
	emit("binding_protocol", "auto-negotiate")
	emit("auth_enabled_sasl", yes(n.logins.users != nil))
	emit("auth_enabled_ascii", cmp.Or(n.cfg.AuthFile, "no"))
	emit("ssl_enabled", yes(n.cfg.clientsTLS()))
	if n.cfg.clientsTLS() {
		files := n.cfg.ListenTLS.Or(n.cfg.TLS)
		emit("ssl_chain_cert", files.Cert)
		emit("ssl_key", cmp.Or(files.Key, files.Cert))
		emit("ssl_ca_cert", cmp.Or(files.CA, "NULL"))
		emit("ssl_verify_mode", map[TLSClients]int{OptionalCertificate: 1, RequireCertificate: 3}[n.cfg.TLSClients]) // as OpenSSL has them
		emit("ssl_session_cache", yes(!n.cfg.DisableTLSResumption))
		oldest := "tlsv1.2"
		if n.cfg.TLSMinVersion == tls.VersionTLS13 {
			oldest = "tlsv1.3"
		}
		emit("ssl_min_version", oldest)
		emit("ssl_keyformat", 1)    // PEM
		emit("ssl_ciphers", "NULL") // the default ones
		emit("ssl_wbuf_size", 16<<10)
		emit("ssl_kernel_tls", "no")
	}
	emit("item_size_max", n.inUse().MaxItemSize)
	emit("maxconns_fast", "yes")
	emit("flush_enabled", yes(!n.inUse().DisableFlush))
	emit("shutdown_command", yes(n.inUse().EnableShutdown))
	emit("dump_enabled", yes(!n.inUse().DisableDumping))
	emit("hash_algorithm", "xxh3")
	emit("idle_timeout", int64(n.inUse().IdleTimeout/time.Second))
	emit("consistency", n.shards.level())
	emit("backend", n.inUse().Backend)
	if n.storage.backends[""].External() {
		emit("hot_cache", n.inUse().HotCache)
	}
	if n.cfg.WarmFrom != "" {
		emit("warm_from", n.cfg.WarmFrom)
	}
	emit("op_timeout", n.inUse().OpTimeout)
	emit("drain_timeout", n.inUse().DrainTimeout)
	emit("max_staleness", n.inUse().Reads.MaxStaleness)
	emit("when_behind", n.inUse().Reads.WhenBehind)
	emit("fallback", n.inUse().Reads.Fallback)
	emit("name", n.cfg.Name)
	if n.cluster.Load() == nil {
		return
	}
	emit("peer", n.cfg.Peer)
	emit("peer_advertise", cmp.Or(n.cfg.PeerAdvertise, "-"))
	emit("gossip", n.cfg.Gossip)
	emit("join", cmp.Or(strings.Join(n.cfg.Join, ","), "-"))
	emit("expect", n.cfg.Expect)
	emit("shards", n.shards.count())
	if k := n.shards.keeper.Load(); k != nil {
		if plan := k.routes.Load().plan; plan != nil {
			emit("replicas", plan.Replicas)
		}
		emit("zone", cmp.Or(n.cfg.Zone, "-"))
		emit("replace_after", n.cfg.ReplaceAfter)
	}
	emit("data_dir", cmp.Or(n.cfg.DataDir, "-"))
	emit("sync", n.cfg.Sync)
	if n.cfg.Level >= consistency.Causal {
		acks := fmt.Sprint(n.inUse().WriteAcks)
		if n.inUse().WriteAcks == consistency.AllAcks {
			acks = "all"
		}
		emit("write_acks", acks)
		emit("max_skew", n.inUse().MaxSkew)
		emit("tombstone_max_age", n.inUse().TombstoneMaxAge)
	}
}

// itemStats and slabStats have one class, number 1, for all items: the size classes of the backend
// are not those of memcached.
func (n *Node) itemStats(emit func(string, any)) {
	f := n.sinceReset()
	r := &f.replica
	if r.Items == 0 {
		return
	}
	var age, evictedAge time.Duration
	for sh := range n.shards.serving() {
		oldest, evicted := sh.replica.Ages()
		age, evictedAge = max(age, oldest), max(evictedAge, evicted)
	}
	for _, st := range []struct {
		name  string
		value any
	}{
		{"number", r.Items},
		{"age", int64(age.Seconds())},
		{"mem_requested", r.UsedBytes},
		{"evicted", r.Evicted},
		{"evicted_time", int64(evictedAge.Seconds())},
		{"evicted_unfetched", r.EvictedUnfetched},
		{"expired_unfetched", r.ExpiredUnfetched},
		{"outofmemory", f.n[storeNoMemory]},
		{"reclaimed", r.Expired},
	} {
		emit("items:1:"+st.name, st.value)
	}
}

func (n *Node) slabStats(emit func(string, any)) {
	f := n.sinceReset()
	r := &f.replica
	used := r.UsedBytes
	active := 0
	if r.Items > 0 {
		active = 1
		emit("1:chunk_size", (used+r.Items-1)/r.Items) // rounded up: tools multiply it by the items, and subtract what these use
		emit("1:chunks_per_page", 1)
		emit("1:total_pages", r.Items)
		emit("1:total_chunks", r.Items)
		emit("1:used_chunks", r.Items)
		emit("1:free_chunks", 0)
		emit("1:free_chunks_end", 0)
		// No mem_requested: memcached_exporter takes it for the one of `stats items`, and rejects a
		// second one.
		for _, c := range []counter{getHits, cmdSet, deleteHits, incrHits, decrHits, casHits, casBadval, touchHits} {
			emit("1:"+counterNames[c], f.n[c])
		}
	}
	emit("active_slabs", active)
	emit("total_malloced", used)
}

// sizeStats scans all items for a histogram of their sizes in steps of 32 bytes, as in `stats
// sizes`.
func (n *Node) sizeStats(r *protocol.Request, line func([]byte) error) error {
	sizes := make(map[int]int)
	err := n.admin.Scan(n.ctx, func(key []byte, it attune.Item) bool {
		sizes[(len(key)+it.Size+31)/32*32]++
		return true
	})
	if err != nil {
		return line(r.AppendError(nil, err.Error()))
	}
	steps := make([]int, 0, len(sizes))
	for size := range sizes {
		steps = append(steps, size)
	}
	sort.Ints(steps)
	var buf []byte
	for _, size := range steps {
		buf = r.AppendStat(buf[:0], strconv.Itoa(size), strconv.Itoa(sizes[size]))
		if err := line(buf); err != nil {
			return err
		}
	}
	return line(r.AppendStatEnd(nil))
}

// dump answers `stats cachedump CLASS LIMIT`, `lru_crawler metadump` and
// `lru_crawler mgdump`.
func (n *Node) dump(s *session, r *protocol.Request) {
	limit := -1
	form, begin, end := appendMetadump, "OK\r\n", "END\r\n"
	switch string(r.Args[0]) {
	case "cachedump": // the parser has checked that these are numbers
		class, _ := strconv.ParseUint(string(r.Args[1]), 10, 32)
		most, _ := strconv.ParseUint(string(r.Args[2]), 10, 32)
		if form, begin = appendCachedump, ""; class != 1 {
			limit = 0
		} else if most > 0 {
			limit = int(most)
		}
	case "mgdump":
		form, end = appendMgdump, "EN\r\n"
		fallthrough
	default: // of all, hash, or classes, where 1 has all items
		which := string(r.Args[1])
		if which != "all" && which != "hash" && !slices.Contains(strings.Split(which, ","), "1") {
			limit = 0
		}
	}
	s.detached = func(line func([]byte) error) error {
		buf := []byte(begin) // with the first line: a list that cannot be made is an error alone
		var failed error
		if limit != 0 {
			err := n.admin.Scan(n.ctx, func(key []byte, it attune.Item) bool {
				buf = form(buf, key, &it)
				failed = line(buf)
				buf = buf[:0]
				limit--
				return failed == nil && limit != 0
			})
			if failed != nil {
				return failed
			}
			if err != nil {
				return line(r.AppendError(nil, err.Error()))
			}
		}
		return line(append(buf, end...))
	}
}

func appendCachedump(dst, key []byte, it *attune.Item) []byte {
	dst = append(append(dst, "ITEM "...), key...)
	dst = strconv.AppendInt(append(dst, " ["...), int64(it.Size), 10)
	dst = strconv.AppendInt(append(dst, " b; "...), it.Expires/1000, 10)
	return append(dst, " s]\r\n"...)
}

// appendMgdump appends a command that reads the item. memcached encodes the keys that it received
// encoded; here it is those that would break the line.
func appendMgdump(dst, key []byte, _ *attune.Item) []byte {
	dst = append(dst, "mg "...)
	if bytes.ContainsAny(key, " \r\n") {
		dst = append(base64.StdEncoding.AppendEncode(dst, key), " b"...)
	} else {
		dst = append(dst, key...)
	}
	return append(dst, '\r', '\n')
}

// appendEscaped appends key with URL escapes, as memcached does in metadump.
func appendEscaped(dst, key []byte) []byte {
	for _, c := range key {
		if c > ' ' && c < 0x7f && c != '%' && c != '=' && c != '+' && c != '&' && c != '"' {
			dst = append(dst, c)
		} else {
			const hex = "0123456789ABCDEF"
			dst = append(dst, '%', hex[c>>4], hex[c&15])
		}
	}
	return dst
}

func appendMetadump(dst, key []byte, it *attune.Item) []byte {
	dst = appendEscaped(append(dst, "key="...), key)
	exp := int64(-1)
	if it.Expires != 0 {
		exp = it.Expires / 1000
	}
	dst = strconv.AppendInt(append(dst, " exp="...), exp, 10)
	dst = strconv.AppendInt(append(dst, " la="...), it.Accessed, 10)
	dst = strconv.AppendUint(append(dst, " cas="...), it.CAS, 10)
	fetch := "no"
	if it.Fetched {
		fetch = "yes"
	}
	dst = append(append(dst, " fetch="...), fetch...)
	dst = strconv.AppendInt(append(dst, " cls=1 size="...), int64(len(key)+it.Size), 10)
	dst = strconv.AppendUint(append(dst, " flags="...), uint64(it.Flags), 10)
	return append(dst, ' ', '\n') // no CR here
}

// shutdown stops the node if clients are allowed to.
func (n *Node) shutdown(s *session, r *protocol.Request) {
	if !n.inUse().EnableShutdown {
		s.out.grew(r.AppendText(s.out.buf, "SERVER_ERROR: shutdown not enabled"))
		return
	}
	if len(r.Args) > 1 || len(r.Args) == 1 && string(r.Args[0]) != "graceful" { // which every stop is
		s.out.grew(r.AppendText(s.out.buf, "CLIENT_ERROR invalid shutdown mode"))
		return
	}
	s.audit("shutdown")
	s.closing = true
	s.n = s.next + 1
	n.stopOnce.Do(func() { close(n.stop) })
}

// replicaStats adds up the replicas of all shards.
func (n *Node) replicaStats() replica.Stats { return admin.ReplicaStats(n.shards.list()) }
