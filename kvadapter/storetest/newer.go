package storetest

import (
	"sync"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

// upTo returns w with the version of its record as UpTo.
func upTo(w kvadapter.Write) []kvadapter.Write {
	w.UpTo = w.Record.Stamp.Version
	return []kvadapter.Write{w}
}

func (s *suite) spareNewer() {
	s.managed()
	for _, size := range []int{0, 100, kvadapter.Large} {
		key := s.key("a b %d", size)
		older, newer := record(size, 1<<60+0xff), record(size, 1<<60+0x100)
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: older}))
		s.want(key, older)
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: newer}))
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: kvadapter.Record{Stamp: newer.Stamp}, Kind: kvadapter.Renew, Keep: time.Hour}))
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: older, Kind: kvadapter.Renew, Keep: time.Millisecond}))
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: older}))
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: older, Kind: kvadapter.Delete}))
		s.want(key, newer)

		older.Stamp.Gen++
		s.writeAll(upTo(kvadapter.Write{Key: key, Record: older}))
		s.want(key, older)
		for range 2 {
			s.writeAll(upTo(kvadapter.Write{Key: key, Record: older, Kind: kvadapter.Delete}))
			s.wantNone(key)
		}
	}
}

func (s *suite) newestWins() {
	const writers = 4
	m := s.managed()
	for round := range 20 {
		key := s.key("%d", round)
		var writing sync.WaitGroup
		for version := range uint64(writers) {
			writing.Go(func() {
				w := kvadapter.Write{Key: key, Record: record(10, version+1)}
				if version == 1 {
					w.Kind = kvadapter.Delete
				}
				errs := make([]error, 1)
				m.WriteMulti(s.Context(), upTo(w), errs)
				if errs[0] != nil {
					s.Error(errs[0])
				}
			})
		}
		writing.Wait()
		s.want(key, record(10, writers))
	}
}
