package repair_test

import (
	"bytes"
	"context"
	"io"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
	"github.com/attunekv/attune/test/simnet"
)

// stallingOnce are servers that take 200 ms for each batch of reads or probes, and fail these for a second.
type stallingOnce struct {
	*fakestore.Expirer
	from     time.Time
	restarts bool // the statistics show a restart after the stall
}

func (k *stallingOnce) Measure(context.Context, time.Duration) (kvadapter.Measurement, error) {
	m, since := k.Measured(), time.Since(k.from)
	if since >= 0 && since <= time.Second {
		return m, kvadapter.ErrUnavailable
	}
	if since > 0 && k.restarts {
		m.Resets++
	}
	return m, nil
}

// fails waits for the response to a batch, and reports whether it has set its errors.
func (k *stallingOnce) fails(errs []error) bool {
	time.Sleep(200 * time.Millisecond)
	if since := time.Since(k.from); since < 0 || since > time.Second {
		return false
	}
	for i := range errs {
		errs[i] = kvadapter.ErrUnavailable
	}
	return true
}

func (k *stallingOnce) GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []kvadapter.Record, errs []error) {
	if !k.fails(errs) {
		k.Expirer.GetMulti(ctx, keys, large, recs, errs)
	}
}

func (k *stallingOnce) Probe(ctx context.Context, wanted []kvadapter.Expected, errs []error) {
	if !k.fails(errs) {
		k.Expirer.Probe(ctx, wanted, errs)
	}
}

func TestAStreamOutlastsAStallButNoRestart(t *testing.T) {
	const items = 20 * values.BatchLen // these take 4 s
	for name, c := range map[string]struct {
		statistics         kvadapter.Measurement
		restarts, outlasts bool
	}{
		"a stall":        {statistics: limitedServer, outlasts: true},
		"a restart":      {statistics: limitedServer, restarts: true},
		"behind a proxy": {statistics: proxy},
	} {
		stallSoon := func() *stallingOnce {
			k := &stallingOnce{Expirer: newServers(), from: time.Now().Add(2 * time.Second), restarts: c.restarts}
			k.Measurement = c.statistics
			return k
		}
		simnet.Run(t, name+", at the sender", func(t *testing.T) {
			sender := filledNode(t, stallSoon(), items)
			if err := sender.Transfer.Export(t.Context(), io.Discard); (err == nil) != c.outlasts {
				t.Errorf("the export ends with %v", err)
			}
		})
		simnet.Run(t, name+", at the receiver", func(t *testing.T) {
			sender := filledNode(t, newServers(), items)
			var stream bytes.Buffer
			if err := sender.Transfer.Export(t.Context(), &stream); err != nil {
				t.Fatal(err)
			}
			receiver := restarted(t, sender, stallSoon()) // its index lacks the keys, so it probes before it writes
			n, err := receiver.Transfer.Import(t.Context(), receiver.Values.BeginGuardedJob(), &stream)
			if (n == items) != c.outlasts || (err == nil) != c.outlasts {
				t.Errorf("%d of %d values were stored: %v", n, items, err)
			}
		})
	}
}

// The peer deletes its copy if TakeOver succeeds.
func TestATakeOverFailsIfAServerRestarts(t *testing.T) {
	for side, name := range []string{"at the receiver", "at the sender"} {
		simnet.Run(t, name, func(t *testing.T) {
			var servers [2]*stallingOnce
			for i := range servers {
				servers[i] = &stallingOnce{Expirer: newServers(), from: time.Now().Add(time.Hour), restarts: true}
				servers[i].Measurement = limitedServer
			}
			sender := filledNode(t, servers[1], 20*values.BatchLen)
			next, stop := iter.Pull(slices.Values([]node{restarted(t, sender, servers[0]), sender}))
			defer stop()
			all := peersOf(t, func() node { n, _ := next(); return n }, 2)
			servers[side].from = time.Now().Add(1500 * time.Millisecond)
			if all[0].filler.TakeOver(t.Context(), all[1].id, true) == nil {
				t.Error("it has succeeded")
			}
		})
	}
}
