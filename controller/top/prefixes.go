package top

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// The prefixes of all keys form a tree. A report shows a node if it has a noticeable share, and its children in its
// place if a few of them make up most of it: "app:" gives way to "app:user:" and "app:page:", and "user:" does not give
// way to a million users.
const (
	minShare    = 0.005
	maxChildren = 12
	minCovered  = 0.8 // of the memory of the parent
	minItems    = 5   // of a child
)

// node is a prefix. Its figures include those of its descendants.
type node struct {
	prefix        string
	children      map[string]*node
	items, memory float64
	traffic       counts
}

// path calls visit with the node and its descendants down to a prefix, and creates those that are missing.
func (n *node) path(prefix string, visit func(*node)) (last *node) {
	visit(n)
	for end := range prefixEnds(prefix) {
		child := n.children[prefix[:end]]
		if child == nil {
			child = &node{prefix: prefix[:end]}
			if n.children == nil {
				n.children = make(map[string]*node)
			}
			n.children[child.prefix] = child
		}
		n = child
		visit(n)
	}
	return n
}

// shareOf returns the largest of the shares that n has of the root.
func (n *node) shareOf(root *node) float64 {
	return max(
		share(n.items, root.items), share(n.memory, root.memory),
		share(n.traffic.Commands, root.traffic.Commands), share(n.traffic.Evictions, root.traffic.Evictions),
	)
}

// exclude subtracts a descendant.
func (n *node) exclude(o *node) {
	n.items, n.memory = max(n.items-o.items, 0), max(n.memory-o.memory, 0)
	t := &n.traffic
	t.Commands, t.Evictions = max(t.Commands-o.traffic.Commands, 0), max(t.Evictions-o.traffic.Evictions, 0)
	t.Gets, t.Hits = max(t.Gets-o.traffic.Gets, 0), max(t.Hits-o.traffic.Hits, 0)
}

// rows returns the disjoint parts of n that deserve a row.
func (n *node) rows(root *node) (rows []*node) {
	var children []*node
	var covered float64
	for _, child := range n.children {
		isNumber := strings.Trim(child.prefix[len(n.prefix):len(child.prefix)-1], "0123456789") == ""
		isGroup := n == root || (child.items >= minItems && !isNumber)
		if isGroup && child.shareOf(root) >= minShare {
			children = append(children, child)
			covered += child.memory
		}
	}
	rest := *n
	if n == root || (len(children) <= maxChildren && covered >= minCovered*n.memory) {
		for _, child := range children {
			rows = append(rows, child.rows(root)...)
			rest.exclude(child)
		}
	}
	if n != root && rest.shareOf(root) >= minShare {
		rows = append(rows, &rest)
	}
	return rows
}

// findPrefixes returns up to most disjoint prefixes, by descending memory. The prefix "" covers all other keys.
func findPrefixes(sample []weighted, total shardTotal, t *traffic, most int) []Prefix {
	root := &node{traffic: t.Total}
	for _, it := range sample {
		root.path(it.Stem, func(n *node) {
			n.items += it.weight
			n.memory += it.weight * float64(it.Memory)
		})
	}
	for prefix, c := range t.Prefixes {
		root.path(prefix, func(*node) {}).traffic = c
	}
	shown := root.rows(root)
	slices.SortFunc(shown, func(a, b *node) int {
		return cmp.Or(cmp.Compare(b.shareOf(root), a.shareOf(root)), strings.Compare(a.prefix, b.prefix))
	})
	if len(shown) >= most {
		shown = shown[:most-1]
	}
	others := *root
	rows := make(map[string]*node)
	for _, n := range shown {
		rows[n.prefix] = n
		others.exclude(n)
	}
	const roundingError = 1e-6
	if others.shareOf(root) > roundingError {
		rows[""] = &others
	}

	members := make(map[string][]weighted)
	for _, it := range sample {
		prefix := ""
		for end := range prefixEnds(it.Stem) {
			if rows[it.Stem[:end]] != nil {
				prefix = it.Stem[:end]
			}
		}
		members[prefix] = append(members[prefix], it)
	}
	all := []Prefix{}
	for _, prefix := range slices.Sorted(maps.Keys(rows)) {
		n := rows[prefix]
		p := Prefix{
			Prefix: prefix, Items: int64(share(n.items, root.items)*float64(total.Items) + 0.5),
			Memory: int64(share(n.memory, root.memory) * float64(total.Memory)), MemoryShare: share(n.memory, root.memory),
			Commands: t.rate(n.traffic.Commands), HitRatio: n.traffic.hitRatio(), Evictions: t.rate(n.traffic.Evictions),
		}
		p.describeItems(members[prefix])
		all = append(all, p)
	}
	slices.SortStableFunc(all, func(a, b Prefix) int { return cmp.Compare(b.Memory, a.Memory) })
	return all
}

// describeItems sets the figures that come from the TTLs and the reads of a sample, which it sorts.
func (p *Prefix) describeItems(sample []weighted) {
	var items, lasting, unread float64
	for _, it := range sample {
		items += it.weight
		if it.TTL == 0 {
			lasting += it.weight
		}
		if !it.Fetched {
			unread += it.weight
		}
	}
	p.NoTTLShare, p.NeverReadShare = share(lasting, items), share(unread, items)
	slices.SortFunc(sample, func(a, b weighted) int { return cmp.Compare(a.TTL, b.TTL) })
	var seen float64
	for _, it := range sample {
		seen += it.weight
		if it.TTL > 0 && seen >= (items+lasting)/2 {
			p.MedianTTL = &it.TTL
			return
		}
	}
}
