package valkey

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

const (
	// valkeyAskTimeout is added to the timeout for a request that counts or lists. Without a deadline, the client
	// would retry the request for ever.
	valkeyAskTimeout = 10 * time.Second
	// A listing waits layoutTimeout at most for the client to learn of a new primary of a Cluster, and
	// checks every layoutPause.
	layoutTimeout = 3 * topologyRefresh
	layoutPause   = 200 * time.Millisecond
)

// valkeyNode is a server that accepts writes.
type valkeyNode struct {
	client valkey.Client
	run    string // run_id: changes at each start
}

// ask sends commands that count or list. Its error is a failure of the connection; the results have the
// errors that the server replied.
func (s *valkeySite) ask(ctx context.Context, c valkey.Client, commands ...valkey.Completed) ([]valkey.ValkeyResult, error) {
	timeout := s.options.Timeout + valkeyAskTimeout
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, s.Unavailable(fmt.Sprintf("no answer within %v", timeout)))
	defer cancel()
	results := c.DoMulti(ctx, commands...)
	for i := range results {
		if err := results[i].NonValkeyError(); err != nil {
			return nil, s.explain(ctx, err)
		}
	}
	return results, nil
}

// askText is ask for commands that reply with a text. It returns all texts as one.
func (s *valkeySite) askText(ctx context.Context, c valkey.Client, commands ...valkey.Completed) (string, error) {
	results, err := s.ask(ctx, c, commands...)
	if err != nil {
		return "", err
	}
	var all strings.Builder
	for i := range results {
		text, err := results[i].ToString()
		if err != nil {
			return "", s.explain(ctx, err)
		}
		all.WriteString(strings.TrimPrefix(text, "txt:") + "\n") // RESP3 names the format
	}
	return all.String(), nil
}

// primaries returns the servers that have all records, at least one, and the client that reaches all of them.
func (s *valkeySite) primaries(ctx context.Context) (valkey.Client, []valkeyNode, error) {
	if ctx.Err() != nil {
		return nil, nil, context.Cause(ctx)
	}
	client, err := s.connect()
	if err != nil {
		return nil, nil, s.explain(ctx, err)
	}
	nodes, err := s.writable(ctx, client)
	if err == nil && len(nodes) == 0 {
		s.leaveReplica(client) // a new connection may reach the new primary
		nodes, err = s.writable(ctx, client)
	}
	if err == nil && len(nodes) == 0 {
		err = s.Unavailable(isReplica)
		s.MarkDown(err)
		s.leaveReplica(client)
	}
	return client, nodes, err
}

// writable returns the client's servers that accept writes.
func (s *valkeySite) writable(ctx context.Context, client valkey.Client) (nodes []valkeyNode, err error) {
	for _, c := range client.Nodes() {
		// Before Redis 7.0, INFO takes only one section.
		text, err := s.askText(ctx, c,
			c.B().Info().Section("server").Build().ToRetryable(),
			c.B().Info().Section("replication").Build().ToRetryable())
		if err != nil {
			return nil, err
		}
		if info := parseInfo(text); takesWrites(client, info) {
			nodes = append(nodes, valkeyNode{c, info["run_id"]})
		}
	}
	return nodes, nil
}

// takesWrites reports whether the client's server with that INFO accepts writes. A replica in a Cluster redirects
// them, whatever its setting is.
func takesWrites(client valkey.Client, info fleet.Figures) bool {
	return info["role"] != "slave" || (info["slave_read_only"] == "0" && client.Mode() != valkey.ClientModeCluster)
}

// valkeyLayout is where the records are at one time.
type valkeyLayout struct {
	client    valkey.Client
	primaries []valkeyNode
	// The rest is for a Cluster.
	slots  []string // for each primary, its id and its slots as it reports them; sorted
	moving bool     // a slot is being migrated
	absent string   // the id of a primary that may have records, and is not among primaries
}

// layout returns the current layout. It waits up to layoutTimeout until every primary that may have records is in
// it.
func (s *valkeySite) layout(ctx context.Context) (*valkeyLayout, error) {
	for start := time.Now(); ; {
		l, err := s.readLayout(ctx)
		if err != nil || l.absent == "" {
			return l, err
		}
		if time.Since(start) > layoutTimeout {
			return nil, s.Unavailable(fmt.Sprintf("the keys of primary %s of the Cluster cannot be listed: it has failed, or receives its first slot", l.absent))
		}
		if !sleep.For(ctx, layoutPause) {
			return nil, context.Cause(ctx)
		}
	}
}

func (s *valkeySite) readLayout(ctx context.Context) (l *valkeyLayout, err error) {
	l = new(valkeyLayout)
	l.client, l.primaries, err = s.primaries(ctx)
	if err != nil || l.client.Mode() != valkey.ClientModeCluster {
		return l, err
	}
	var holders []string
	reached := make(map[string]bool)
	for _, node := range l.primaries {
		text, err := s.askText(ctx, node.client, node.client.B().ClusterNodes().Build().ToRetryable())
		if err != nil {
			return nil, err
		}
		view := parseClusterNodes(text)
		reached[view.id] = true
		holders = append(holders, view.holders...)
		l.slots = append(l.slots, view.id+" "+view.slots)
		l.moving = l.moving || view.moving
	}
	slices.Sort(l.slots)
	if i := slices.IndexFunc(holders, func(id string) bool { return !reached[id] }); i >= 0 {
		l.absent = holders[i]
	}
	return l, nil
}

// clusterView is a Cluster as one member sees it.
type clusterView struct {
	id, slots string   // the id and the slots of that member
	moving    bool     // that member is sending or receiving a slot
	holders   []string // ids of the members that have slots, or are receiving a slot from that member
}

// slotCount returns how many slots the member has. One that it is receiving does not count.
func (v clusterView) slotCount() (n int) {
	for slots := range strings.FieldsSeq(v.slots) {
		from, to, _ := strings.Cut(slots, "-")
		first, badFirst := strconv.ParseUint(from, 10, 16)
		last, badLast := strconv.ParseUint(cmp.Or(to, from), 10, 16)
		if badFirst == nil && badLast == nil && first <= last {
			n += int(last-first) + 1
		}
	}
	return n
}

// parseClusterNodes reads the reply to CLUSTER NODES, a line for each member:
//
//	id address flags primary ping pong epoch link slot slot-slot [slot->-id] [slot-<-id]
//
// The slots in brackets are being sent to another member, or received from it.
func parseClusterNodes(text string) (view clusterView) {
	const flagsField, slotsField = 2, 8
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < slotsField {
			continue
		}
		id, slots := fields[0], fields[slotsField:]
		if slices.Contains(strings.Split(fields[flagsField], ","), "myself") {
			view.id, view.slots = id, strings.Join(slots, " ")
		}
		if len(slots) > 0 {
			view.holders = append(view.holders, id)
		}
		for _, slot := range slots {
			view.moving = view.moving || slot[0] == '['
			if _, target, sent := strings.Cut(slot, "->-"); sent {
				view.holders = append(view.holders, strings.TrimSuffix(target, "]"))
			}
		}
	}
	return view
}
