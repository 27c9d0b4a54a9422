package session

import (
	"cmp"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// enforce applies the limits of each command's keyspace to the commands of the batch.
func (c *client) enforce(batch []protocol.Request, routes *route.Table, at time.Time) {
	if !routes.HasLimits() {
		return
	}
	for i := range batch {
		r := &batch[i]
		if r.Kind != protocol.Op {
			continue
		}
		switch op, space := &r.Op, routes.Map.Spaces.Of(r.Op.Key.Text); {
		case op.Verb == attune.Flush:
			if !c.mayFlush(op, routes.Map.Spaces) {
				c.deny(r)
			}
		case !c.mayWrite(space) && !mayExecute(&users.User{ReadOnly: true}, op):
			c.deny(r)
		case space.MaxItemSize != 0 && len(op.Value) > space.MaxItemSize:
			r.RejectValue()
		case space.TTL != 0 || space.MaxTTL != 0:
			if op.Mode.Has(attune.Clear) { // else the item would lose its expiry
				op.Mode |= attune.Retime
			}
			now := at.UnixMilli()
			op.Exptime, op.VivifyTTL = limitTTL(space, op.Exptime, now), limitTTL(space, op.VivifyTTL, now)
		}
	}
}

// mayWrite reports whether the read-only option of a keyspace lets this client change items in that keyspace.
func (c *client) mayWrite(space *placement.Space) bool {
	if space.ReadOnly == "" {
		return true
	}
	if c.user != nil {
		for name := range strings.SplitSeq(space.ReadOnly, ",") {
			if c.logins.Users().Means(name, c.user) {
				return false
			}
		}
	}
	return space.MayWrite("")
}

// limitTTL applies a keyspace's default and maximum TTL to a client's exptime. now is in unix milliseconds.
func limitTTL(s *placement.Space, exptime, now int64) int64 {
	switch {
	case exptime == 0:
		return int64(cmp.Or(s.TTL, s.MaxTTL).Seconds())
	case s.MaxTTL != 0 && attune.Deadline(exptime, now)-now > s.MaxTTL.Milliseconds():
		return int64(s.MaxTTL.Seconds())
	}
	return exptime
}
