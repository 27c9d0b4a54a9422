package repair_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/fakestore"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
)

// stallingOnce are servers that take 200 ms for each batch of reads or probes, and fail these for a second.
type stallingOnce struct {
	*fakestore.Expirer
	from time.Time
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

func TestBothEndsOfAStreamOutlastAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 20 * values.BatchLen // these take 4 s
		servers := &stallingOnce{Expirer: newServers()}
		sender := filledNode(t, servers, items)
		servers.from = time.Now().Add(2 * time.Second)
		var stream bytes.Buffer
		if err := sender.Transfer.Export(t.Context(), &stream); err != nil {
			t.Fatal(err)
		}

		servers = &stallingOnce{Expirer: newServers()}
		receiver := restarted(t, sender, servers) // its index lacks the keys, so it probes before it writes
		servers.from = time.Now().Add(2 * time.Second)
		if n, err := receiver.Transfer.Import(values.BeginJob(t.Context()), &stream); n != items || err != nil {
			t.Errorf("%d of %d values were stored: %v", n, items, err)
		}
	})
}
