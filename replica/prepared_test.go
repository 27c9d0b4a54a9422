package replica

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/transfer"
)

// setRange sets the keys from first to end, without end. Each gets a version above those of all lower keys.
func setRange(t *testing.T, r *Replica, first, end int) {
	for i := first; i < end; i++ {
		mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), attune.Version(i+1), fmt.Sprintf("%60d", i)))
	}
}

func mustHaveRange(t *testing.T, r *Replica, first, end int) {
	t.Helper()
	for i := first; i < end; i++ {
		mustGet(t, r, keyOf(r, fmt.Sprint(i)), fmt.Sprintf("%60d", i))
	}
}

func mustPrepare(t *testing.T, r *Replica, rd io.Reader) *transfer.Prepared {
	t.Helper()
	in, err := r.Transfer.Prepare(rd)
	if err != nil {
		t.Fatal(err)
	}
	return in
}

func TestFullReplicaStaysWithinItsLimitDuringAnInstall(t *testing.T) {
	const n = 20_000
	for _, missed := range []int{0, 100, n / 2, n} {
		r, peer := openEmbedded(t), openEmbedded(t)
		setRange(t, r, 0, n)
		setRange(t, peer, missed, n+missed)
		limit := r.Room.Usage()
		r.Resize(limit, 0)
		in := mustPrepare(t, r, bytes.NewReader(snapshot(t, peer)))
		if own := private(in, "own").FieldByName("items").FieldByName("v").Int(); own != int64(missed) || r.Room.Usage()+own*index.Overhead > limit+limit/32 {
			t.Errorf("%d items missed: %d entries are prepared beside %d bytes, with a limit of %d", missed, own, r.Room.Usage(), limit)
		}
		if missed <= 100 {
			mustHaveRange(t, r, 0, n) // there was no need to free anything
		}
		r.Transfer.Swap(in)
		audit(t, r)
		mustHaveRange(t, r, missed, n)
		if r.Index.Digest() != peer.Index.Digest() {
			t.Errorf("%d items missed: the replicas differ", missed)
		}
	}
}

// The log may overtake a snapshot that is being fetched. The snapshot is then discarded.
func TestPrepareFreesNoNewerBytes(t *testing.T) {
	const n = 5000
	r, peer := openEmbedded(t), openEmbedded(t)
	setRange(t, peer, 0, n)
	setRange(t, r, n/2, n+n/2)
	r.Resize(r.Room.Usage(), 0)
	stream := snapshot(t, peer)
	mustPrepare(t, r, bytes.NewReader(stream)).Close()
	if _, err := r.Transfer.Prepare(bytes.NewReader(stream[:len(stream)/2])); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatal(err)
	}
	mustHaveRange(t, r, n/2, n+n/2)
	for i := range index.Segments {
		if private(r.Index.SegmentAt(i), "views").Len() != 0 {
			t.Fatalf("segment %d still copies its entries", i)
		}
	}
}

// busyReader calls before ahead of each read.
type busyReader struct {
	io.Reader
	before func()
}

func (b busyReader) Read(p []byte) (int, error) {
	b.before()
	return b.Reader.Read(p)
}

func TestChangesDoNotReachAPreparedIndex(t *testing.T) {
	const n = 4000
	for seed := range uint64(5) {
		r, peer := openEmbedded(t), openEmbedded(t)
		setRange(t, r, 0, n)
		setRange(t, peer, 0, n)
		random, version, rewritten := rand.New(rand.NewPCG(seed, 0)), attune.Version(n), map[int]bool{}
		change := func(r *Replica) {
			i := random.IntN(n + n/10)
			key := keyOf(r, fmt.Sprint(i))
			version++
			switch old, kind := r.Peek(key, false), random.IntN(3); {
			case kind == 0 && old.Version != 0: // a touch
				old.Version, old.Expires = version, 4_000_000_000_000
				mustApply(t, r, &attune.Change{Key: key, Item: old, Prior: attune.AnyVersion})
				return
			case kind == 1 && old.Version != 0:
				mustApply(t, r, deleteOf(key, version))
			default:
				mustApply(t, r, put(key, version, "new"))
			}
			rewritten[i] = true
		}
		for range n / 4 {
			change(peer)
		}
		in := mustPrepare(t, r, busyReader{bytes.NewReader(snapshot(t, peer)), func() { change(r) }})
		for range n / 4 {
			change(r)
		}
		r.Transfer.Swap(in)
		audit(t, r)
		if r.Index.Digest() != peer.Index.Digest() {
			t.Fatalf("seed %d: the replicas differ", seed)
		}
		var intact int64
		for i := range n {
			if !rewritten[i] {
				mustHaveRange(t, r, i, i+1)
				intact++
			}
		}
		if records := backendStat(r, "records"); records != intact {
			t.Errorf("seed %d: %d records, want %d", seed, records, intact)
		}
	}
}

func TestEntriesThatDoNotFitWaitInTheTemporaryFile(t *testing.T) {
	const n = 20_000
	for _, hasFile := range []bool{true, false} {
		r, peer := Open(Options{Backend: kinds["remote"](), Gen: 1, Seed: 1}), Open(Options{Backend: embedded(t), Gen: 1, Seed: 1})
		t.Cleanup(r.Queue().Close)
		setRange(t, r, 0, n)
		setRange(t, peer, n*3/4, n*7/4)
		for i := range 20 {
			rule, _ := peer.Index.PrefixRule(fmt.Append(nil, "flushed", i))
			rule.Stamp(attune.Version(2*n + i))
			mustApply(t, peer, &rule)
			touch(t, peer, keyOf(peer, fmt.Sprint(n+i)), attune.Version(3*n+i))
		}
		r.Resize(r.Room.Usage(), 0)
		if !hasFile {
			r.Spill().Dir = "/missing"
		}
		mustPrepare(t, r, bytes.NewReader(snapshot(t, peer))).Close()
		in := mustPrepare(t, r, bytes.NewReader(snapshot(t, peer)))
		resident := 0
		for _, segment := range private(in, "own").FieldByName("segs").Seq2() {
			resident += int(segment.FieldByName("n").Uint())
		}
		if fits := resident < n/16; fits != hasFile {
			t.Errorf("file %t: %d entries are in memory", hasFile, resident)
		}
		mustHaveRange(t, r, 0, n)
		for i := n - 100; i < n; i++ { // these entries are shared, and their segments are spilled
			touch(t, r, keyOf(r, fmt.Sprint(i)), attune.Version(4*n+i))
		}
		r.Transfer.Swap(in)
		audit(t, r)
		mustHaveRange(t, r, n*3/4, n)
		if r.Index.Digest() != peer.Index.Digest() || r.Index.Prefixes() != 20 || r.Spill().Used() != 0 {
			t.Errorf("file %t: the replicas differ, or %d bytes are left in the file", hasFile, r.Spill().Used())
		}
	}
}

// BenchmarkSwap measures the pause of a replica in which all of a million entries are replaced.
func BenchmarkSwap(b *testing.B) {
	const n = 1_000_000
	streams := make([][]byte, 2)
	for i := range streams {
		peer := Open(Options{Backend: embedded(b)})
		for k := i * n; k < (i+1)*n; k++ {
			mustApply(b, peer, put(keyOf(peer, fmt.Sprint(k)), attune.Version(k+1), ""))
		}
		streams[i] = snapshot(b, peer)
	}
	r := Open(Options{Backend: kinds["remote"](), MemoryLimit: 1})
	mustInstall(b, r, streams[1])
	for i := 0; b.Loop(); i++ {
		b.StopTimer()
		in, err := r.Transfer.Prepare(bytes.NewReader(streams[i%2]))
		if err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		r.Transfer.Swap(in)
	}
}
