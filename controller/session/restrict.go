package session

import (
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// restrict refuses those commands of the batch that the client may not use.
func (c *client) restrict(batch []protocol.Request) {
	for i := range batch {
		r := &batch[i]
		switch isOp := r.Kind == protocol.Op; {
		case c.reports && r.Kind != protocol.Report:
			c.deny(r)
		case isOp && isFlushAll(&r.Op):
			c.restrictFlushAll(r)
		case r.FlushesByDelete() && !c.mayFlushByDelete():
			c.refuseFlushByDelete(r)
		case isOp && shard.IsReserved(r.Op.Key.Text):
			c.deny(r)
		case c.limited:
			c.restrictUser(r)
		}
	}
}

// restrictUser refuses a command that the options of the client's user forbid.
func (c *client) restrictUser(r *protocol.Request) {
	switch r.Kind {
	case protocol.Op:
		if !mayExecute(c.user, &r.Op) {
			c.deny(r)
		}
	case protocol.Stats:
		if changesStats(r.Args) {
			r.Deny()
		}
	case protocol.Dump: // a dump lists all keys of the namespace
		if !c.user.MayUse([]byte(c.namespace())) {
			r.Deny()
		}
	case protocol.Shutdown, protocol.RefreshCerts:
		c.deny(r)
	}
}

// changesStats reports whether a stats command with these arguments changes what other clients see.
func changesStats(args [][]byte) bool {
	if len(args) > 1 && string(args[0]) == "detail" {
		return string(args[1]) == "on" || string(args[1]) == "off"
	}
	return len(args) > 0 && string(args[0]) == "reset"
}
