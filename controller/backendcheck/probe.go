package backendcheck

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// probeKeep is when a probe record expires that could not be deleted.
const probeKeep = time.Minute

// probe is the random number in the name of a probe record.
type probe uint64

func (p probe) key() attune.Key {
	return attune.Key{Text: fmt.Appendf(nil, "attune-probe-%x", uint64(p)), Hash: attune.KeyHash{uint64(p)}}
}

// put writes the record to all servers. A failure shows in the result of find.
func (p probe) put(ctx context.Context, servers []kvadapter.Batcher) {
	writeAll(ctx, servers, kvadapter.Write{Key: p.key(), Keep: probeKeep})
}

// remove deletes the record, even if ctx has ended. The timeout of the servers bounds that.
func (p probe) remove(ctx context.Context, servers []kvadapter.Batcher) {
	writeAll(context.WithoutCancel(ctx), servers, kvadapter.Write{Key: p.key(), Kind: kvadapter.Delete})
}

func writeAll(ctx context.Context, servers []kvadapter.Batcher, w kvadapter.Write) {
	var writing sync.WaitGroup
	for _, server := range servers {
		writing.Go(func() { server.WriteMulti(ctx, []kvadapter.Write{w}, make([]error, 1)) })
	}
	writing.Wait()
}

// find returns how many servers have the record, and the errors of those that did not respond.
func (p probe) find(ctx context.Context, servers []kvadapter.Batcher) (int, error) {
	var found atomic.Int64
	errs := make([]error, len(servers))
	var reading sync.WaitGroup
	for i, server := range servers {
		reading.Go(func() {
			server.GetMulti(ctx, []attune.Key{p.key()}, false, make([]kvadapter.Record, 1), errs[i:i+1])
			if errs[i] == nil {
				found.Add(1)
			} else if errors.Is(errs[i], kvadapter.ErrNotFound) {
				errs[i] = nil
			}
		})
	}
	reading.Wait()
	return int(found.Load()), errors.Join(errs...)
}
