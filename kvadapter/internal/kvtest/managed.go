package kvtest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

// Managed is a memcached or Valkey backend, with helpers that fail its test.
type Managed struct {
	kvadapter.Managed
	t *testing.T
}

// patient adds a timeout to a URL, so that a slow machine fails no test.
func patient(spec string) string {
	if strings.Contains(spec, "?") {
		return spec + "&timeout=2m"
	}
	return spec + "?timeout=2m"
}

// OpenManaged opens the backend of a URL, with a long timeout. It is closed with the test.
func OpenManaged(t *testing.T, spec string, opts ...kvadapter.Option) Managed {
	t.Helper()
	b, err := kvadapter.Open(patient(spec), opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return Managed{b.(kvadapter.Managed), t}
}

// MustReconfigure changes to another URL, with a long timeout.
func (m Managed) MustReconfigure(spec string) {
	m.t.Helper()
	if err := m.Managed.(kvadapter.Fleet).Reconfigure(patient(spec)); err != nil {
		m.t.Error(err)
	}
}

// MustWrite executes writes as one batch.
func (m Managed) MustWrite(writes ...kvadapter.Write) {
	m.t.Helper()
	errs := make([]error, len(writes))
	m.WriteMulti(m.t.Context(), writes, errs)
	if err := cmp.Or(errs...); err != nil {
		m.t.Fatal(err)
	}
}

// ProbeOne returns the outcome of a probe for rec.
func (m Managed) ProbeOne(key string, rec kvadapter.Record) error {
	errs := make([]error, 1)
	m.Probe(m.t.Context(), []kvadapter.Expected{{Key: Key(key), Stamp: rec.Stamp, Size: len(rec.Value)}}, errs)
	return errs[0]
}

// MustMeasure asks the servers for a new measurement.
func (m Managed) MustMeasure() kvadapter.Measurement {
	m.t.Helper()
	got, err := m.Measure(m.t.Context(), 0)
	if err != nil {
		m.t.Fatal(err)
	}
	return got
}

// Filler keeps records of one size within a number of bytes, by deleting random ones.
type Filler struct {
	Managed
	Record kvadapter.Record
	Keys   []string // of the records that it has kept
	Next   int      // the number of the next key
}

// Fill writes records that cost total bytes.
func (f *Filler) Fill(total, within int64) {
	f.t.Helper()
	cost := f.Cost()(len("key:00000000"), len(f.Record.Value))
	batch := min(max(512<<10/cost, 1), 500)
	for ; total > 0; total -= batch * cost {
		var deletes, puts []kvadapter.Write
		for (int64(len(f.Keys))+batch)*cost > within {
			i, last := rand.IntN(len(f.Keys)), len(f.Keys)-1
			deletes = append(deletes, kvadapter.Write{Key: Key(f.Keys[i]), Kind: kvadapter.Delete})
			f.Keys[i], f.Keys = f.Keys[last], f.Keys[:last]
		}
		for range batch {
			key := fmt.Sprintf("key:%08d", f.Next)
			f.Next, f.Keys = f.Next+1, append(f.Keys, key)
			puts = append(puts, kvadapter.Write{Key: Key(key), Record: f.Record, Keep: time.Hour})
		}
		f.MustWrite(append(puts, deletes...)...)
	}
}
