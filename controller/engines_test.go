package controller

import "github.com/attunekv/attune/consistency"

// group returns the engine of a node whose level needs a quorum.
func (n *Node) group() (consistency.Group, bool) {
	g, ok := n.gate.Table().Root.Engine.(consistency.Group)
	return g, ok
}

// gossiping returns the engine of a node in a cluster whose replicas converge.
func (n *Node) gossiping() (consistency.Gossiping, bool) {
	g, ok := n.gate.Table().Root.Engine.(consistency.Gossiping)
	return g, ok
}
