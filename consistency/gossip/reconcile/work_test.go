package reconcile

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica/index"
)

// crowd gives members the same entries, all in one segment. That is then like a segment of a much larger index.
func crowd(first, n int, members ...*member) {
	for i := first; i < first+n; i++ {
		c := attune.Change{Key: attune.Key{Hash: attune.KeyHash{1, wire.Mix(1, uint64(i+1))}}, Item: attune.Item{Deleted: true}, Prior: attune.AnyVersion}
		c.Stamp(hlc.VersionAt(wall - 1000))
		for _, m := range members {
			m.state.Merge(&c, 0)
		}
	}
}

func TestSimPullScansEachEntryOnceAndFewAtATime(t *testing.T) {
	const n, differing = 100_000, 2000
	for _, causal := range []bool{false, true} {
		s := newPair(t, causal)
		crowd(0, n, s.source, s.puller)
		crowd(n, differing, s.source)
		s.intercept = func(byte, []byte) bool {
			s.puller.pull.parts = partsOf(n * index.Segments)
			return false
		}
		s.mustSync()
		// A part that does not decode may be requested again after the next segment was begun.
		if most := max(s.source.scanned, s.puller.scanned); most > 3*(n+differing) || s.longestScan > maxScan {
			t.Errorf("causal %v: %d of %d entries were scanned, up to %d at a time", causal, most, n, s.longestScan)
		}
	}
}

// The vector of a response covers its parts, also for a release that asks for it with the first part.
func TestListingIsNotOlderThanTheVector(t *testing.T) {
	s := newPair(t, false)
	for n := range uint64(3) {
		s.source.set(fmt.Sprint(n), []byte("v"))
		s.intercept = func(_ byte, body []byte) bool {
			rd := wire.NewReader(body)
			a, _ := parseAnswer(&rd)
			if part, _ := readPart(&rd); a.vector[0].Seq != n+1 || len(part.list) != int(n+1) {
				t.Errorf("after %d writes: vector %v, %d items", n+1, a.vector, len(part.list))
			}
			return true
		}
		q := request{kind: wire.FrameCells, session: 1, number: n + 1, flags: withVector, parts: 1, count: 1}
		s.source.Step(pullerID, q.kind, q.append(nil))
		s.run(time.Millisecond)
	}
}

func TestSimJoinTakesFewRoundTrips(t *testing.T) {
	const responses, roundTrip = 100, 2 * time.Millisecond
	s := newPair(t, false)
	value := make([]byte, recordsBytes/16)
	for i := range responses * 16 {
		s.source.set(fmt.Sprint(i), value)
	}
	s.mustSync()
	if trips := s.puller.Stats().Took / roundTrip; trips > responses/5 {
		t.Errorf("%d full responses took %d round trips", responses, trips)
	}
}

func TestWindowKeepsTheQueueOfASlowLinkShort(t *testing.T) {
	const perResponse = 100 * time.Millisecond
	var w window
	for now := time.Duration(0); now < 100*perResponse; now += perResponse {
		for w.hasRoom() {
			w.add(new(request), now)
		}
		if len(w.open) > 3 {
			t.Fatalf("%d responses are queued", len(w.open))
		}
		w.close(0, recordsBytes, 1<<30, now+perResponse)
	}
}

func TestKeyIsInItsPart(t *testing.T) {
	for parts := 1; parts <= maxParts; parts *= 2 {
		for i := range uint64(100) {
			key := wire.Mix(1, i)
			at, segment := partAt(partWith(key, parts), parts), int(key>>56)
			if segment < at.first || segment >= at.end || key%uint64(at.parts) != uint64(at.sub) {
				t.Fatalf("key %x of %d parts is not in %+v", key, parts, at)
			}
		}
	}
}
