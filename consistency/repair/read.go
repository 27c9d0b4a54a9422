package repair

import (
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/values"
)

const (
	// maxRounds is how often the peers are asked in one read repair at most.
	maxRounds = 5
	// At causal and eventual, silent peers are asked again only if the command has more time than patientAbove. With less,
	// a quick miss is worth more.
	patientAbove = 2 * time.Second
	// absentFor is how long reads fail, rather than evict an item whose value only an absent member may have. It begins
	// anew when any member returns: after a partition or a power failure, the others are about to follow.
	absentFor = 10 * time.Second
)

// Repair is read repair for an item whose value the local backend has not returned. It retains key. With [Found] it
// returns the item with its value, or the item that has replaced it, which may be the zero Item. Otherwise it returns the
// item as indexed now. After [Lost], which it logs and counts, the caller must evict that version.
//
// The verdict is [Unknown] exactly if there is an error: that of the local backend, [ErrSilent], or the cause of ctx.
func (f *Fetcher) Repair(ctx context.Context, key attune.Key, it attune.Item) (attune.Item, Verdict, error) {
	rules := f.rules()
	patient := rules.ordered || hasTime(ctx, patientAbove)
	for n := 1; ; n++ {
		r := round{f: f, key: key, item: it, hasty: n == 1 && rules.majorityDecides()}
		if err := r.run(ctx); err != nil {
			return attune.Item{}, Unknown, err
		}
		if r.value != nil {
			it.Value = r.value
			return it, Found, nil
		}
		current, here := f.replica.Get(ctx, key, nil, false)
		repairable, missing := Repairable(here)
		switch {
		case here == nil:
			f.unserved.remove(key.Hash)
			return current, Found, nil
		case !repairable:
			return attune.Item{}, Unknown, here
		case current.Stored != it.Stored:
			return current, Superseded, nil
		}

		verdict, votes := r.conclude(ctx, rules, missing)
		if f.replica.Peek(key, false).Stored != it.Stored { // conclude may have waited for peers
			return f.successor(ctx, key)
		}
		worthRepeating := r.cutShort() || (patient && r.timedOut())
		switch {
		case verdict == Lost && f.newcomers(r.peers) > 0 && n < maxRounds:
			continue
		case verdict.open() && r.arrived && n < maxRounds:
			continue
		case verdict.open() && worthRepeating && n < maxRounds && r.repeatsInTime(ctx):
			continue
		case verdict == Unknown && missing:
			return attune.Item{}, Unknown, ErrSilent
		case verdict == Unknown:
			return attune.Item{}, Unknown, here
		case verdict == Lost:
			f.evicted.Add(1)
			byMajority := votes.lacking() < votes.members() || (votes.former && votes.lasting)
			f.replica.ReportLoss([]attune.Change{{Key: key, Prior: current.Version}}, byMajority)
		case verdict == Unreachable, verdict == Late:
			f.unserved.add(key.Hash)
		}
		return current, verdict, nil
	}
}

// successor is the result of Repair for a key that was written meanwhile.
func (f *Fetcher) successor(ctx context.Context, key attune.Key) (attune.Item, Verdict, error) {
	it, err := f.replica.Get(ctx, key, nil, false)
	if repairable, _ := Repairable(err); repairable {
		return it, Superseded, nil
	}
	if err != nil {
		return attune.Item{}, Unknown, err
	}
	return it, Found, nil
}

func (f *Fetcher) rules() rules {
	return rules{ordered: f.ordered, servers: f.replica.Values.Forgets(), evicts: f.replica.Policy.Evicts()}
}

// open reports whether the answer of a silent member could still change what commands get.
func (v Verdict) open() bool { return v == Unknown || v == Late }

// conclude judges a round that has brought no value. missing reports that the local backend has answered without it, too.
func (r *round) conclude(ctx context.Context, rules rules, missing bool) (Verdict, tally) {
	t := r.tally
	t.former = r.f.awaitsFormerMember()
	t.lasting = rules.ordered && r.f.cluster.Steady() >= absentFor
	if missing {
		t.recount(1, values.VoteUnknown, values.VoteMissing)
	}
	// The members must check their servers to tell an eviction from a restart, so they are asked only if that may decide.
	mayOutvote := rules.majorityDecides() && t.isMajority(t.lacking())
	mayHaveArrived := r.timedOut() && len(r.without) > 0 // they have answered long ago
	if rules.judge(t).open() && (mayOutvote || mayHaveArrived) {
		ctx, cancel := context.WithTimeout(ctx, r.f.timeout)
		defer cancel()
		why := r.f.poll(ctx, r.without, []values.ID{{Hash: r.key.Hash, Stored: r.item.Stored}})[0]
		r.arrived = why.votes[values.VoteHas] > 0
		if mayOutvote && !r.arrived {
			t.recount(min(why.votes[values.VoteEvicted], t.lacking()), values.VoteMissing, values.VoteEvicted)
		}
	}
	return rules.judge(t), t
}

// fetch returns the bytes of exactly one version, which the index need not name any more, or nil if no peer sends them.
// Errors: the cause of ctx.
func (f *Fetcher) fetch(ctx context.Context, key attune.Key, it attune.Item) ([]byte, error) {
	for n := 1; ; n++ {
		r := round{f: f, key: key, item: it}
		err := r.run(ctx)
		if err != nil || r.value != nil || !r.timedOut() || n == maxRounds {
			return r.value, err
		}
	}
}

// hasTime reports whether ctx lasts for longer than d.
func hasTime(ctx context.Context, d time.Duration) bool {
	deadline, bounded := ctx.Deadline()
	return !bounded || time.Until(deadline) > d
}
