package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/usage"
	"github.com/attunekv/attune/replica"
)

const (
	// checkRounds is how often each peer is asked before missing values are left to read repair.
	checkRounds = 2
	// A disk is checked for all keys when backfillSlack reads between two polls have not found their values.
	backfillSlack = 16
	// The pause after such a check doubles from minCheckPause to maxCheckPause while the signs of a loss last.
	minCheckPause = 4 * time.Second
	maxCheckPause = 10 * time.Minute
)

// Run backfills the backend as needed, until ctx ends. Call it once the replica serves. judge decides which values are
// lost, and remove is [replica.Refill.Remove].
func (f *Backfiller) Run(ctx context.Context, judge *Fetcher, remove func(context.Context, []attune.Change)) {
	s := &search{Backfiller: f}
	refill := replica.Refill{Replica: f.replica, Due: s.due, Fetch: s.fetch, Judge: judge.judgeAll, LearnUse: s.learnUse, Remove: remove}
	refill.Run(ctx)
}

// Unchecked returns how often items were indexed without their values since the peers were last asked for these.
func (f *Backfiller) Unchecked() int64 { return f.replica.WithoutValues() - f.checked.Load() }

// search is the state of Run. A single peer may have a missing value, so all are asked, however few are missing.
type search struct {
	*Backfiller
	gaps     int64    // [replica.Replica.WithoutValues] when the search began
	found    bool     // no value is missing
	asked    []source // the live peers that have sent what they have, or were given up
	failures int      // consecutive rounds in which a peer has failed
	disk     diskLosses
}

// source is a peer in a search. It counts as another one once it is ready or upgraded, as it may know more then.
type source struct {
	id      uint64
	ready   bool
	release string
}

func (s *search) restart() {
	s.gaps, s.found, s.asked, s.failures = s.replica.WithoutValues(), false, nil, 0
}

func (s *search) mustAsk(m cluster.Member) bool {
	return !s.found && !slices.Contains(s.asked, source{m.ID, m.Ready, m.Release})
}

// due implements [replica.Refill.Due].
func (s *search) due() bool {
	peers := s.peers()
	s.asked = slices.DeleteFunc(s.asked, func(asked source) bool { // an absent peer is asked again when it returns
		return !slices.ContainsFunc(peers, func(m cluster.Member) bool { return m.ID == asked.id })
	})
	if !s.replica.Immediate() && !s.replica.Managed() {
		s.disk.note(s.replica.Stats(), len(peers))
	}
	return slices.ContainsFunc(peers, s.mustAsk) || s.disk.passesDue > 0
}

// fetch implements [replica.Refill.Fetch].
func (s *search) fetch(ctx context.Context) error {
	if s.replica.Managed() { // cache servers may lose and regain any value, so no peer is done or given up
		s.restart()
		return s.askPeers(ctx, s.peers())
	}
	if s.replica.WithoutValues() != s.gaps {
		s.restart()
	}
	peers := s.peers()
	failed := s.askPeers(ctx, peers)
	if failed == nil {
		s.checked.Store(s.gaps)
	}
	s.setBlocked(ctx, cmp.Or(failed, s.checkDisk(ctx, peers)))
	return failed
}

// learnUse implements [replica.Refill.LearnUse].
func (s *search) learnUse(ctx context.Context) error {
	for _, m := range s.peers() {
		if err := usage.Fetch(ctx, s.cluster, s.replica, m.ID); err != nil {
			return fmt.Errorf("the use of items could not be fetched from %s: %w", m.Name, err)
		}
	}
	return nil
}

// askPeers asks those peers for the [replica.Replica.Wanted] values that have not been asked yet, until none is missing.
// It returns the error of a peer that it will ask again.
func (s *search) askPeers(ctx context.Context, peers []cluster.Member) (failed error) {
	for _, m := range peers {
		if !s.mustAsk(m) || ctx.Err() != nil {
			continue
		}
		n, hashes := s.replica.Wanted()
		s.found = n == 0
		if s.found {
			failed = nil
			break
		}
		if err := s.ask(ctx, m, selection{hashes: hashes}); err != nil && s.failures+1 < checkRounds {
			failed = err
		} else {
			s.asked = append(s.asked, source{m.ID, m.Ready, m.Release})
		}
	}
	s.failures++
	if failed == nil {
		s.failures = 0
	}
	return failed
}

// ask is pass, and logs a failure.
func (s *search) ask(ctx context.Context, m cluster.Member, keys selection) error {
	err := s.pass(ctx, m, keys)
	if err == nil || ctx.Err() != nil {
		return context.Cause(ctx)
	}
	s.log.Warn("values that the backend lacks could not be fetched; retrying", zap.String("from", m.Name), zap.Error(err))
	return fmt.Errorf("values could not be fetched from %s: %w", m.Name, err)
}

// diskLosses has the signs that a backend on disk has lost values. The index does not know which, so a pass checks all keys.
type diskLosses struct {
	gone, damages int64 // of the last [replica.Stats]
	passesDue     int
	turn          int // counts the passes: each uses another peer, which may have other values
	pause         time.Duration
	notBefore     time.Time
	failed        error // of the last pass
}

// note makes a pass with each peer due after damage, and one after many reads of lost values.
func (d *diskLosses) note(st replica.Stats, peers int) {
	if peers == 0 {
		return
	}
	if st.Damages > d.damages {
		d.passesDue, d.notBefore = peers, time.Time{}
	} else if st.Gone-d.gone >= backfillSlack {
		d.passesDue = max(d.passesDue, 1)
	}
	d.gone, d.damages = st.Gone, st.Damages
	if d.passesDue == 0 {
		d.pause = 0
	}
}

// checkDisk makes a pass over all keys if one is due. It returns the error of the last such pass.
func (s *search) checkDisk(ctx context.Context, peers []cluster.Member) error {
	d, began := &s.disk, time.Now()
	if d.passesDue == 0 || len(peers) == 0 {
		return nil
	}
	if fillRuns := s.Status().From != ""; fillRuns || began.Before(d.notBefore) {
		return d.failed
	}
	d.failed = s.ask(ctx, peers[d.turn%len(peers)], selection{all: true})
	d.turn++
	if d.failed == nil {
		d.passesDue--
		d.gone = s.replica.Stats().Gone // the reads during the pass are no reason for another
	}
	d.pause = min(max(2*d.pause, minCheckPause), maxCheckPause)
	d.notBefore = time.Now().Add(max(d.pause, 2*time.Since(began)))
	return d.failed
}
