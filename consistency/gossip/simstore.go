package gossip

import (
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// simStore is a compact backend. In very large simulations the nodes share the bytes,
// which are never modified.
type simStore struct {
	kvadapter.Backend // nil: simulations use the records only

	node *simNode
	recs map[kvadapter.Handle]simRecord
	last kvadapter.Handle
}

type simRecord struct {
	text []byte
	rec  kvadapter.Record
}

var _ kvadapter.Memory = (*simStore)(nil)

func (s *simStore) Attach(kvadapter.Index, uint32) kvadapter.Records {
	s.recs = make(map[kvadapter.Handle]simRecord)
	return s
}

func (s *simStore) Read(h kvadapter.Handle, buf []byte) kvadapter.Record {
	rec := s.recs[h].rec
	rec.Value = append(buf[:0], rec.Value...)
	return rec
}

func (s *simStore) Head(h kvadapter.Handle) ([]byte, kvadapter.Stamp, int) {
	r := s.recs[h]
	return r.text, r.rec.Stamp, len(r.rec.Value)
}

func (s *simStore) Write(h *kvadapter.Handle, key attune.Key, rec kvadapter.Record) error {
	r := simRecord{key.Text, rec}
	if len(s.node.net.nodes) <= simDirect {
		r = simRecord{slices.Clone(r.text), kvadapter.Record{Stamp: rec.Stamp, Value: slices.Clone(rec.Value)}}
	}
	if *h == 0 {
		s.last++
		*h = s.last
	}
	s.recs[*h] = r
	if s.node.net.stored != nil {
		s.node.net.stored(s.node, rec.Stamp.Version)
	}
	return nil
}

func (s *simStore) Free(h kvadapter.Handle)   { delete(s.recs, h) }
func (s *simStore) Used() int64               { return 0 }
func (s *simStore) Prefetch(kvadapter.Handle) {}
func (s *simStore) Compact() bool             { return false }
