package replica

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/fakestore"
)

// smallDisk is a fake backend with a size. Put waits while it is held.
type smallDisk struct {
	*files
	capacity int64
	held     chan struct{}
}

func (d *smallDisk) Capacity() int64   { return d.capacity }
func (d *smallDisk) LogSegment() int64 { return 1 << 20 }
func (d *smallDisk) SetShare(float64)  {}

func (d *smallDisk) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	if d.held != nil {
		<-d.held
	}
	return d.files.Put(ctx, key, rec)
}

// thousand is a value that takes 1,000 bytes of the capacity under a key of 4 bytes.
var thousand = strings.Repeat("v", 1000-4-kvadapter.DiskOverhead)

func openSmallDisk(t *testing.T, o Options, capacity int64) (*Replica, *smallDisk) {
	d := &smallDisk{files: &files{Store: fakestore.NewStore()}, capacity: capacity}
	o.Backend, o.Gen, o.Seed = d, 1, 1
	r := Open(o)
	t.Cleanup(r.Queue().Close)
	return r, d
}

// fillUntilOver returns how many items make r exceed a limit.
func fillUntilOver(t *testing.T, r *Replica) (n int) {
	for ; !r.Room.Over(); n++ {
		applyTo(t, r, changeOf(r, fmt.Sprintf("%04x", n), attune.Version(n+1), thousand))
	}
	return n
}

func TestTheTighterLimitCounts(t *testing.T) {
	for _, memory := range []int64{0, 1 << 30} {
		r, _ := openSmallDisk(t, Options{MemoryLimit: memory}, 100_000)
		if n := fillUntilOver(t, r); n != 101 || r.Room.Excess() != 1000 || len(r.Policy.Filled()) == 0 {
			t.Errorf("memory %d: over by %d with %d items; reads are shared: %v", memory, r.Room.Excess(), n, len(r.Policy.Filled()) > 0)
		}
		victim, _ := r.Policy.Victim(attune.KeyHash{})
		victim.Stamp(1000)
		applyTo(t, r, victim)
		if r.Room.Over() || r.Room.Excess() != 0 {
			t.Errorf("memory %d: over by %d after an eviction", memory, r.Room.Excess())
		}
		more := changeOf(r, "more", 1001, "v")
		if r.Room.HasCapacity(&attune.Op{Verb: attune.Set}, &more, &attune.Item{}, 0) || r.Values.Fits(100_000) || !r.Values.Fits(99_000) {
			t.Errorf("memory %d: the room is misjudged", memory)
		}
	}
	r, _ := openSmallDisk(t, Options{MemoryLimit: 1 << 20}, 1<<40)
	fillUntilOver(t, r)
	if r.Room.Excess() != r.Room.Usage()-1<<20 {
		t.Errorf("over by %d with an index of %d bytes", r.Room.Excess(), r.Room.Usage())
	}
}

func TestInstalledItemsCountAgainstTheDisk(t *testing.T) {
	from, _ := openSmallDisk(t, Options{}, 100_000)
	fillUntilOver(t, from)
	to, _ := openSmallDisk(t, Options{}, 100_000)
	applyTo(t, to, changeOf(to, "replaced", 1, "v"))
	snapshot, err := from.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	var sent strings.Builder
	if _, err := snapshot.WriteTo(&sent); err != nil {
		t.Fatal(err)
	}
	if err := to.Transfer.Install(strings.NewReader(sent.String())); err != nil || to.Room.Excess() != 1000 {
		t.Errorf("over by %d: %v", to.Room.Excess(), err)
	}
}

// A full backend waits in Put for deletions. An item may also be evicted before its record is stored.
func TestEvictedRecordsAreDeletedWhilePutWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, d := openSmallDisk(t, Options{}, 100_000)
		go r.Values.Reclaim(t.Context(), zap.NewNop(), func(context.Context) error { return nil })
		evict := func(c *attune.Change) {
			eviction := index.Removal(c.Key.Hash, c.Item.Version)
			eviction.Stamp(c.Item.Version + 10)
			applyTo(t, r, eviction)
			synctest.Wait()
		}
		has := func(c *attune.Change) bool {
			_, _, ok := d.Load(c.Key.Hash, nil)
			return ok
		}
		stored := applyTo(t, r, changeOf(r, "stored", 1, "v"))
		synctest.Wait()
		d.held = make(chan struct{})
		queued := applyTo(t, r, changeOf(r, "queued", 2, "v"))
		evict(stored)
		evict(queued)
		if has(stored) {
			t.Error("the deletion waits behind the Put")
		}
		close(d.held)
		synctest.Wait()
		if has(queued) {
			t.Error("the record that was queued at its eviction stays")
		}
	})
}
