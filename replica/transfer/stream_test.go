package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakestore"
)

func TestRecordsAreReadAsWritten(t *testing.T) {
	sizes := []int{0, 5, kvadapter.Large, 2*kvadapter.Large + 1}
	var stream bytes.Buffer
	w := newRecordWriter(&stream)
	for i, size := range sizes {
		if err := w.write(fmt.Append(nil, i), attune.Version(i+1), bytes.Repeat([]byte{byte(i)}, size)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.end(); err != nil {
		t.Fatal(err)
	}
	for _, skip := range []bool{false, true} {
		r := newRecordReader(bytes.NewReader(stream.Bytes()))
		if err := r.begin(); err != nil {
			t.Fatal(err)
		}
		for i, want := range sizes {
			text, stored, size, err := r.head()
			if err != nil || string(text) != fmt.Sprint(i) || stored != attune.Version(i+1) || size != want {
				t.Fatalf("record %d: %q of version %d with %d bytes, %v", i, text, stored, size, err)
			}
			if value := make([]byte, size); skip {
				err = r.skip(size)
			} else {
				err = r.value(value)
				if bytes.Count(value, []byte{byte(i)}) != size {
					t.Errorf("record %d has another value", i)
				}
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if text, _, _, err := r.head(); text != nil || errors.Join(err, r.end()) != nil {
			t.Errorf("after the last record: %q, %v", text, err)
		}
	}
}

// Any byte that changes, and any that is missing, is an error, and nothing wrong
// was kept.
func TestSimImportOfCorruptStreams(t *testing.T) {
	attunetest.Slow(t)
	ctx := context.Background()
	a := open(fakestore.NewMemory())
	for i := range 20 {
		mustApply(t, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), fmt.Sprint("value", i)))
	}
	entries, stream := snapshot(t, a), export(t, a)
	rng := rand.New(rand.NewPCG(1, 1))
	check := func(what string, i int, bad []byte) {
		t.Helper()
		b := open(fakestore.NewMemory())
		mustInstall(t, b, entries)
		n, err := b.Import(ctx, values.NoRetries(), bytes.NewReader(bad))
		if !errors.Is(err, index.ErrCorrupt) && !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("%s %d: %v", what, i, err)
		}
		found := int64(0)
		for i := range 20 {
			it, err := b.get(keyOf(b, fmt.Sprint("key", i)))
			if errors.Is(err, errMissing) {
				continue
			}
			found++
			if err != nil || string(it.Value) != fmt.Sprint("value", i) {
				t.Fatalf("%s %d: key %d is %q, %v", what, i, i, it.Value, err)
			}
		}
		if found != n {
			t.Fatalf("%s %d: %d records were kept, of %d", what, i, found, n)
		}
	}
	for i := range stream {
		bad := bytes.Clone(stream)
		bad[i] ^= byte(1 + rng.IntN(255))
		check("a change of byte", i, bad)
		check("an end before byte", i, stream[:i])
	}
}

// cutRecords splits a stream into header, records and trailer, without their checksums.
func cutRecords(b []byte) (head []byte, recs [][]byte, end []byte) {
	head, b = b[:min(1, len(b))], b[min(1, len(b)):]
	for len(b) >= 13 && b[0] != 0 {
		n := 13 + int(b[0]) + int(le.Uint32(b[9:]))
		if n+4 > len(b) {
			break
		}
		recs, b = append(recs, b[:n]), b[n+4:]
	}
	if len(b) >= 13 && b[0] == 0 {
		b = b[:9]
	}
	return head, recs, b
}

// joinRecords is the reverse, with all sums and the count right.
func joinRecords(head []byte, recs [][]byte, end []byte) []byte {
	var out bytes.Buffer
	w := sumWriter{w: &out}
	own := len(head) == 1 && head[0] == recordFormatOwn
	add := func(b []byte) {
		_ = w.write(b)
		sum := w.crc
		_ = w.sum()
		if own {
			w.crc = crc32.Update(sum, castagnoli, le.AppendUint32(nil, sum))
		}
	}
	_ = w.write(head)
	for _, rec := range recs {
		add(rec)
	}
	if len(end) == 9 {
		end = le.AppendUint64([]byte{0}, uint64(len(recs)))
		add(end)
	} else {
		out.Write(end)
	}
	return out.Bytes()
}

// records is a stream as it would be if all its sums were right: of damaged
// records that is what gets furthest.
func records(b []byte) []byte { return joinRecords(cutRecords(b)) }

// raw is the records of a stream with the sums that they have.
func raw(b []byte) (recs [][]byte) {
	at := 1
	_, all, _ := cutRecords(b)
	for _, rec := range all {
		recs = append(recs, b[at:at+len(rec)+4])
		at += len(rec) + 4
	}
	return recs
}

// TestImportNoticesRecordsThatAreNotInTheirPlace, at the record after them, though
// their own bytes and their number are right.
func TestImportNoticesRecordsThatAreNotInTheirPlace(t *testing.T) {
	a := open(fakestore.NewMemory())
	for i := range 20 {
		mustApply(t, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), fmt.Sprint("value", i)))
	}
	entries, stream := snapshot(t, a), export(t, a)
	if whole := records(stream); !bytes.Equal(whole, stream) {
		t.Fatal("the test cannot read what Export writes")
	}
	for what, change := range map[string]func(recs [][]byte) [][]byte{
		"one is lost and another there twice": func(recs [][]byte) [][]byte { recs[5] = recs[6]; return recs },
		"two are exchanged":                   func(recs [][]byte) [][]byte { recs[5], recs[9] = recs[9], recs[5]; return recs },
		"the last two are exchanged":          func(recs [][]byte) [][]byte { recs[18], recs[19] = recs[19], recs[18]; return recs },
		"one is lost":                         func(recs [][]byte) [][]byte { return slices.Delete(recs, 5, 6) },
		"the last is lost":                    func(recs [][]byte) [][]byte { return recs[:19] },
	} {
		recs := change(raw(stream))
		bad := slices.Concat(stream[:1], slices.Concat(recs...))
		bad = le.AppendUint64(append(bad, 0), uint64(len(recs)))
		bad = append(bad, stream[len(stream)-4:]...)
		b := open(fakestore.NewMemory())
		mustInstall(t, b, entries)
		if _, err := b.Import(context.Background(), values.NoRetries(), bytes.NewReader(bad)); !errors.Is(err, index.ErrCorrupt) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestImportReadsFormat1, which states on disk may have.
func TestImportReadsFormat1(t *testing.T) {
	a := open(fakestore.NewMemory())
	for i := range 20 {
		mustApply(t, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), fmt.Sprint("value", i)))
	}
	_, recs, end := cutRecords(export(t, a))
	old := joinRecords([]byte{recordFormatOwn}, recs, end)
	b := open(fakestore.NewMemory())
	mustInstall(t, b, snapshot(t, a))
	if n, err := b.Import(context.Background(), values.NoRetries(), bytes.NewReader(old)); n != 20 || err != nil {
		t.Errorf("%d of 20 records: %v", n, err)
	}
}

func FuzzImport(f *testing.F) {
	a := open(fakestore.NewMemory())
	f.Add(export(f, a))
	for i, v := range []string{"", "value", "long value"} {
		mustApply(f, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), v))
		f.Add(export(f, a))
	}
	entries := snapshot(f, a)
	f.Fuzz(func(t *testing.T, stream []byte) {
		ctx := context.Background()
		b := open(fakestore.NewMemory())
		mustInstall(t, b, entries)
		n, err := b.Import(ctx, values.NoRetries(), bytes.NewReader(records(stream)))
		found := int64(0)
		for i := range 3 {
			it, e := b.get(keyOf(b, fmt.Sprint("key", i)))
			if e == nil && len(it.Value) == it.Size {
				found++
			} else if !errors.Is(e, errMissing) {
				t.Fatal(it, e)
			}
		}
		if found != n {
			t.Fatalf("%d records are there, kept were %d (%v)", found, n, err)
		}
	})
}
