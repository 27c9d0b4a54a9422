package repair_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/fakestore"
	"github.com/attunekv/attune/test/simnet"
)

// exportPart writes a part of the bytes of an export, and fails.
func (n node) exportPart(ctx context.Context, w io.Writer, part float64) error {
	var whole bytes.Buffer
	if err := n.Transfer.Export(ctx, &whole); err != nil {
		return err
	}
	_, err := io.CopyN(w, &whole, int64(part*float64(whole.Len())))
	return errors.Join(err, kvadapter.ErrUnavailable)
}

func TestARefillIsOneStream(t *testing.T) {
	const items = 10_000
	for name, c := range map[string]struct {
		missing, streams int64
		refusal          error
		lists            bool
		breaksAt         float64 // after which part of its bytes the stream fails
	}{
		"most are missing": {missing: 9000, streams: 1},
		"some are missing": {missing: 4500, lists: true},
		"the peer refuses": {missing: 9000, streams: 1, refusal: kvadapter.ErrUnavailable, lists: true},
		"it breaks off":    {missing: 9000, streams: 1, breaksAt: 0.4, lists: true},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				all := peersOf(t, func() node {
					servers := fakestore.NewExpirer(func() int64 { return 0 })
					return node{Replica: replica.Open(replica.Options{Backend: servers, Tombstones: true})}
				}, 2)
				a, b := all[0], all[1]
				size := 1
				if c.breaksAt > 0 {
					size = 300 // so that records arrive before the break, despite buffers
				}
				var keys []attune.Key
				for i := range int64(items) {
					change := attune.Change{Key: a.key(fmt.Sprint("k", i)), Prior: attune.AnyVersion, Item: attune.Item{Value: make([]byte, size), Size: size}}
					change.Stamp(1)
					_, _, _, _ = b.Merge(&change, false, 0) // the counts show a failure
					if i < c.missing {
						change.Item.Value = nil
					}
					_, _, _, _ = a.Merge(&change, false, 0)
					keys = append(keys, change.Key)
				}
				time.Sleep(time.Second)
				if _, err := a.Missing.Among(t.Context(), keys); err != nil { // in place of an audit
					t.Fatal(err)
				}
				var streams atomic.Int64
				b.cluster.HandleStream(wire.StreamBytes, func(ctx context.Context, _ uint64, _ []byte, w io.Writer) error {
					streams.Add(1)
					if c.breaksAt > 0 {
						return b.exportPart(ctx, w, c.breaksAt)
					}
					if c.refusal != nil {
						return c.refusal
					}
					return b.Transfer.Export(ctx, w)
				})

				var running sync.WaitGroup
				t.Cleanup(running.Wait)
				running.Go(func() { a.filler.Run(t.Context(), wire.StreamBytes, a.fetcher, nil) })
				time.Sleep(10 * time.Second)
				if st := a.filler.Status(); st.Pending || st.Fetched != c.missing || st.Lacking != c.missing || st.Looked != items {
					t.Errorf("status %+v", st)
				}
				if served := b.filler.Served(); streams.Load() != c.streams || (served > 0) != c.lists {
					t.Errorf("%d streams, and %d bytes of listed keys and requested values", streams.Load(), served)
				}
			})
		})
	}
}
