package storetest

import (
	"context"
	"errors"

	"github.com/attunekv/attune/kvadapter"
)

func (s *suite) managed() kvadapter.Managed {
	m, ok := s.b.(kvadapter.Managed)
	if !ok {
		s.Skip("not Managed")
	}
	return m
}

func (s *suite) probe() {
	m := s.managed()
	var writes []kvadapter.Write
	for i := range 200 {
		writes = append(writes, kvadapter.Write{Key: s.key("%d", i), Record: record(i, uint64(i))})
	}
	writes = append(writes,
		kvadapter.Write{Key: s.key("a b\r\n"), Record: record(10, 1)},
		kvadapter.Write{Key: s.key("%0233d", 0), Record: record(10, 1)},
		kvadapter.Write{Key: s.key("large"), Record: record(s.o.MaxValue, 1)})
	s.writeAll(writes)
	var wanted []kvadapter.Expected
	var want []error
	for _, w := range writes {
		right := kvadapter.Expected{Key: w.Key, Stamp: w.Record.Stamp, Size: len(w.Record.Value)}
		key, gen, version, size := right, right, right, right
		key.Key = s.key("absent")
		gen.Stamp.Gen++
		version.Stamp.Version++
		size.Size++
		wanted, want = append(wanted, right), append(want, nil)
		for _, wrong := range []kvadapter.Expected{key, gen, version, size} {
			wanted, want = append(wanted, wrong), append(want, kvadapter.ErrNotFound)
		}
	}
	errs := make([]error, len(wanted))
	m.Probe(s.Context(), nil, nil)
	m.Probe(s.Context(), wanted, errs)
	for i, w := range wanted {
		if !errors.Is(errs[i], want[i]) {
			s.Fatalf("Probe of %q with %v and %d bytes: %v, want %v", w.Key.Text, w.Stamp, w.Size, errs[i], want[i])
		}
	}
	m.Probe(ended(), wanted, errs)
	for _, err := range errs {
		if !errors.Is(err, errEnded) {
			s.Fatalf("Probe with a done context: %v", err)
		}
	}
}

var errEnded = errors.New("the caller has given up")

// ended returns a context whose cause is errEnded.
func ended() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errEnded)
	return ctx
}

func (s *suite) measure() {
	m := s.managed()
	if _, err := m.Measure(ended(), 0); !errors.Is(err, errEnded) {
		s.Errorf("Measure with a done context: %v", err)
	}
	first, err := m.Measure(s.Context(), 0)
	if err != nil || first != m.Measured() || first.Memory < 0 || first.Memory > first.Capacity {
		s.Errorf("Measure: %+v, %v; Measured: %+v", first, err, m.Measured())
	}
	s.put(s.key("k"), record(100, 1))
	if next, err := m.Measure(s.Context(), 0); err != nil || next.Resets != first.Resets || next.Evictions < first.Evictions {
		s.Errorf("Measure after a Put: %+v, %v; before it: %+v", next, err, first)
	}
	for _, size := range sizesUpTo(s.o.MaxValue) {
		if cost := m.Cost()(250, size); cost < int64(250+size) {
			s.Errorf("a key of 250 bytes and a value of %d cost %d", size, cost)
		}
	}
}

func (s *suite) pin() {
	m := s.managed()
	release := m.Pin()
	s.writeAll([]kvadapter.Write{{Key: s.key("k"), Record: record(100, 1), Kind: kvadapter.Move}})
	if m.Measured().Moving {
		s.Error("Moving is set without a former list")
	}
	release()
	s.want(s.key("k"), record(100, 1))
}
