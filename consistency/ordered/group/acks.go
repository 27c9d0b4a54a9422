package group

import (
	"slices"
	"time"
)

// Writes wait for each holder of a read lease. So the leader measures how long they would wait for each follower,
// whether it has a lease or not, and grants none to a follower that has built up too much of that debt.
const (
	// promptAck is how long after those of a quorum an acknowledgement may come without adding to the debt.
	promptAck = 3 * time.Millisecond
	// A follower is slow from a debt of slowDebt until it has repaid all. The debt shrinks by a 50th of the time.
	slowDebt, maxDebt = 60 * time.Millisecond, 120 * time.Millisecond
	repayment         = 50
	// If writes are rare, a distant follower builds up no debt. It is recognized by distantAcks late acknowledgements in
	// a row, the last of which is at most distantFor old.
	distantAcks = 8
	distantFor  = 10 * time.Second
)

// acks describes the acknowledgements of one follower.
type acks struct {
	id     uint64
	logged uint64 // the newest entry that it has acknowledged
	passed uint64 // the newest acknowledgement that Raft has seen

	owed   uint64 // an entry that it lacks, and that a quorum has had since owedAt; or 0
	owedAt time.Duration

	// These fields are as of the last acknowledgement, at ackedAt.
	ackedAt time.Duration
	delay   time.Duration // how long it came after those of a quorum
	late    int           // how many in a row were not prompt
	debt    time.Duration
	slow    bool
}

func (a *acks) debtAt(now time.Duration) time.Duration {
	return max(a.debt-(now-a.ackedAt)/repayment, 0)
}

// settle records that the follower has acknowledged the entry that it owed, or a new one that it did not owe yet.
func (a *acks) settle(now time.Duration) {
	a.debt = a.debtAt(now)
	a.slow = a.slow && a.debt > 0
	a.ackedAt = now
	a.delay = 0
	if a.owed != 0 {
		a.delay = now - a.owedAt
	}
	a.owed = 0
	if a.delay <= promptAck {
		a.late = 0
		return
	}
	a.late++
	a.debt = min(a.debt+a.delay-promptAck, maxDebt)
	a.slow = a.slow || a.debt >= slowDebt
}

// deserves reports whether the follower may get a lease of that length.
func (a *acks) deserves(length, now time.Duration) bool {
	slow := a.slow && a.debtAt(now) > 0
	distant := a.late >= distantAcks && now-a.ackedAt < distantFor
	// One that asks, but has stopped acknowledging, would hold up writes for ever.
	behind := a.owed != 0 && a.delay+now-a.owedAt > max(length/10, promptAck)
	return !slow && !distant && !behind
}

// ackTable has the acknowledgements that a leader has received in one term.
type ackTable struct {
	term      uint64
	followers []*acks
	quorum    uint64 // the newest entry that a quorum has
}

// of returns the row of a follower, which it adds if necessary.
func (t *ackTable) of(id uint64) *acks {
	i := slices.IndexFunc(t.followers, func(a *acks) bool { return a.id == id })
	if i < 0 {
		i = len(t.followers)
		t.followers = append(t.followers, &acks{id: id})
	}
	return t.followers[i]
}

func (t *ackTable) logged(id uint64) uint64 {
	i := slices.IndexFunc(t.followers, func(a *acks) bool { return a.id == id })
	if i < 0 {
		return 0
	}
	return t.followers[i].logged
}

// remove drops a former member.
func (t *ackTable) remove(id uint64) {
	t.followers = slices.DeleteFunc(t.followers, func(a *acks) bool { return a.id == id })
}

// record notes that a follower has the log up to an entry.
func (t *ackTable) record(a *acks, entry uint64, voters []uint64, now time.Duration) {
	if entry <= a.logged {
		return
	}
	a.logged = entry
	if entry >= a.owed {
		a.settle(now)
	}
	for _, f := range t.followers {
		if f.logged > t.quorum && t.hasQuorum(f.logged, voters) {
			t.quorum = f.logged
		}
	}
	for _, f := range t.followers {
		if f.owed == 0 && f.logged < t.quorum {
			f.owed, f.owedAt = t.quorum, now
		}
	}
}

// hasQuorum reports whether the leader and the followers that have an entry are a quorum.
func (t *ackTable) hasQuorum(entry uint64, voters []uint64) bool {
	have := 1
	for _, f := range t.followers {
		if f.logged >= entry && slices.Contains(voters, f.id) {
			have++
		}
	}
	return 2*have > len(voters)
}

// withheld reports whether Raft has yet to see some acknowledgement.
func (t *ackTable) withheld() bool {
	return slices.ContainsFunc(t.followers, func(a *acks) bool { return a.passed < a.logged })
}
