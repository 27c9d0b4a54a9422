package cluster

import "time"

// A member that restarts without data has a new id, and its Join may lead to no live member. It is recognized by that
// Join: a controller is the successor of the member that had its address and the same Join. Names are not compared, as
// containers swap addresses.

// soughtJoin returns the hash by which the successor of a member knows that a knock means it. It returns 0 if that Join
// leads to this controller: a successor then needs no knock, and the same text may name another service elsewhere.
func (d *discovery) soughtJoin(name string) uint64 {
	join := d.members.JoinOf(name)
	if join == d.self.joinHash && d.seeds.leadHere.Load() {
		return 0
	}
	return join
}

// withDoubt puts a recent doubt before the reason for which a bootstrap waits, as that may advise an empty cluster.
func (d *discovery) withDoubt(waiting string) string {
	last := d.doubt.Load()
	if waiting == "" || last == nil || time.Since(last.met) > strangerFor {
		return waiting
	}
	return last.text + "; otherwise: " + waiting
}
