package sim

import (
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// store is a compact backend. In very large simulations the nodes share the bytes,
// which are never modified.
type store struct {
	kvadapter.Backend // nil: simulations use the records only

	node *Node
	recs map[kvadapter.Handle]record
	last kvadapter.Handle
}

type record struct {
	text, value []byte
}

var _ kvadapter.Memory = (*store)(nil)

func (s *store) Attach(kvadapter.Index) kvadapter.Records {
	s.recs = make(map[kvadapter.Handle]record)
	return s
}

func (s *store) Read(h kvadapter.Handle, buf []byte) []byte {
	return append(buf[:0], s.recs[h].value...)
}

func (s *store) Head(h kvadapter.Handle) ([]byte, int) {
	r := s.recs[h]
	return r.text, len(r.value)
}

func (s *store) Write(h *kvadapter.Handle, key attune.Key, rec kvadapter.Record) error {
	r := record{key.Text, rec.Value}
	if len(s.node.net.Nodes) <= direct {
		r = record{slices.Clone(r.text), slices.Clone(r.value)}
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

func (s *store) Free(h kvadapter.Handle)   { delete(s.recs, h) }
func (s *store) Used() int64               { return 0 }
func (s *store) Unused() int64             { return 0 }
func (s *store) Prefetch(kvadapter.Handle) {}
func (s *store) Compact() bool             { return false }
