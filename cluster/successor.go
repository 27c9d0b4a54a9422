package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/zeebo/xxh3"
)

// A member that restarts without data has a new id, and its Join may lead to no live member. It is recognized by that
// Join: a controller is the successor of the member that had its address and the same Join. Names are not compared, as
// containers swap addresses.

// hashJoin identifies a Join by its text, in any order, as the names of stopped containers do not resolve. It returns 0
// for an empty one, which any stranger may have.
func hashJoin(join []string) uint64 {
	if len(join) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(join))
	return max(xxh3.HashString(strings.Join(sorted, ",")), 1)
}

// soughtJoin returns the hash by which the successor of a member knows that a knock means it. It returns 0 if that Join
// leads to this controller: a successor then needs no knock, and the same text may name another service elsewhere.
func (d *discovery) soughtJoin(name string) uint64 {
	join := d.members.JoinOf(name)
	if join == d.self.joinHash && d.seeds.leadHere.Load() {
		return 0
	}
	return join
}

// doubt is a knock for the name and the address of this controller that has not meant it. Only the operator knows whether
// this is a stranger, or a member whose Join was edited. A doubt delays no bootstrap, or strangers could block that.
type doubt struct {
	text string
	met  time.Time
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

// withDoubt puts a recent doubt before the reason for which a bootstrap waits, as that may advise an empty cluster.
func (d *discovery) withDoubt(waiting string) string {
	last := d.doubt.Load()
	if waiting == "" || last == nil || time.Since(last.met) > strangerFor {
		return waiting
	}
	return last.text + "; otherwise: " + waiting
}
