package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/transport/address"
)

// answerKnock contacts a sender that has meant this controller. If the two belong to different clusters, both report that.
func (d *discovery) answerKnock(k knock) {
	if k.reason == forSplit {
		d.answerSplit(k)
		return
	}
	if k.reason == forRecall && d.self.hash.Load() != 0 {
		return // there is no bootstrap to prevent, and recalls are too frequent to answer
	}
	meant := d.isMeant(k)
	if !meant {
		d.noteDoubt(k)
	}
	sameCluster := k.sender.Cluster != 0 && k.sender.Cluster == d.self.hash.Load() // its data was read since the exchange
	switch {
	case members.Foreign(k.sender.Cluster, d.self.hash.Load()):
		d.noteSuccessor(k.name, k.gossip, k.sender)
		joinLeadsHere := k.reason != forMember && k.soughtID == 0
		if !meant && !joinLeadsHere && k.reason != forKnock {
			return
		}
		d.meetStranger(k.name, k.gossip, k.sender)
	case k.reason == forOperator:
		d.seeds.added.Store(&k.gossip)
	case !meant && !sameCluster:
		return
	}
	if k.reason != forKnock {
		d.contact(k.gossip, forKnock)
	}
}

// isMeant reports whether a knock is for this controller. One whose Join names no peer can only wait to be found.
func (d *discovery) isMeant(k knock) bool {
	sameJoin := k.soughtJoin != 0 && k.soughtJoin == d.self.joinHash
	switch {
	case k.reason == forOperator, k.soughtID == d.self.o.ID:
		return true
	case !d.seeds.leadNowhere():
		return sameJoin
	case k.reason == forSeed:
		return k.soughtID == 0 || k.soughtName == d.self.o.Name
	}
	// The name of a pool has only this address at first. And pods in two namespaces may have the same name.
	mayBeOtherPool := !sameJoin && slices.ContainsFunc(d.self.o.Join, hasHostName)
	return k.soughtName == d.self.o.Name && !mayBeOtherPool
}

func hasHostName(seed string) bool {
	return !address.Of(seed).Host().IsIP()
}

// noteDoubt reports a knock that has not meant this controller, if it is a [doubt].
func (d *discovery) noteDoubt(k knock) {
	isNamesake := k.soughtName == d.self.o.Name
	sameHeading := k.sender.Heading() == d.self.heading()
	fromSeed := d.seeds.reasonAt(k.gossip) != forMember
	if !isNamesake || sameHeading || fromSeed {
		return
	}
	const format = "%s at %s searches for a member with this name and address: if that is the right cluster, add its address to join, and restart without data"
	text := fmt.Sprintf(format, printable([]byte(k.name)), k.gossip)
	d.doubt.Store(&doubt{text: text, met: time.Now()})
	if d.self.warnings.shouldLog("", format) {
		d.self.log.Warn(text)
	}
}

// answerSplit records the sender of a knock forSplit, and knocks back, so that it records this controller.
func (d *discovery) answerSplit(k knock) {
	if members.Foreign(k.sender.Cluster, d.self.hash.Load()) {
		d.stranger.noteMeeting(k.name, k.gossip)
		d.contact(k.gossip, forKnock)
	}
}
