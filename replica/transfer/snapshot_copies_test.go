package transfer

import (
	"bytes"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/attunetest"
)

// The whole index changes before a snapshot is read. The copies wait in the temporary file if there is one, and the
// snapshot has the earlier state in any case, also if it is read while they are being moved.
func TestCopiesOfASnapshotAreBounded(t *testing.T) {
	attunetest.Slow(t)
	const n = 120_000
	for _, how := range []string{"read", "read at once", "closed", "no file"} {
		synctest.Test(t, func(t *testing.T) {
			r := open(embedded(t))
			setAll := func(from int) {
				for i := range n {
					mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), attune.Version(from+i), ""))
				}
			}
			setAll(1)
			want, account := r.index.Digest(), &r.budget.Index
			account.SetLimit(1 << 20)
			if how == "no file" {
				r.budget.Spill.Dir = "/missing"
			}
			c, err := r.IndexSnapshot()
			if err != nil {
				t.Fatal(err)
			}
			setAll(1 + n)
			if how != "read at once" {
				synctest.Wait()
				if bounded := account.Used() <= index.Segments*(leastSpilledPages+1)*flatPageBytes; bounded == (how == "no file") {
					t.Errorf("%s: %d bytes are in memory", how, account.Used())
				}
			}
			if how != "closed" && digestOf(t, c) != want {
				t.Errorf("%s: the snapshot differs from the index of its time", how)
			}
			c.Close()
			synctest.Wait()
			if account.Used() != 0 || r.budget.Spill.Used() != 0 {
				t.Errorf("%s: %d bytes are left in memory, and %d in the file", how, account.Used(), r.budget.Spill.Used())
			}
		})
	}
}

func digestOf(t *testing.T, snapshot io.WriterTo) uint64 {
	var stream bytes.Buffer
	if _, err := snapshot.WriteTo(&stream); err != nil {
		t.Fatal(err)
	}
	peer := open(embedded(t))
	mustInstall(t, peer, stream.Bytes())
	return peer.index.Digest()
}
