package budget

import "sync"

const (
	// keepScratch is the capacity of the largest buffer that a Scratch keeps for itself between uses.
	keepScratch = 32 << 10
	// poolScratch is the capacity of the largest buffer that is returned to the shared pool.
	poolScratch = 8 << 20
)

var scratches sync.Pool // of *[]byte

// Scratch is a reusable buffer for encoding. Each shard has several. Large buffers therefore go to a shared pool
// between uses, so that no account has to count them. The zero value is ready for use.
type Scratch struct {
	own    []byte
	shared *[]byte // from the pool, between Take and Return
}

// Take returns an empty buffer.
func (s *Scratch) Take() []byte {
	if s.own != nil {
		return s.own[:0]
	}
	s.shared, _ = scratches.Get().(*[]byte)
	if s.shared == nil {
		return nil
	}
	return (*s.shared)[:0]
}

// Return releases the buffer from Take, which may have been reallocated. The caller must not use it any more.
func (s *Scratch) Return(buf []byte) {
	shared := s.shared
	*s = Scratch{}
	switch {
	case cap(buf) <= keepScratch:
		s.own = buf
	case cap(buf) <= poolScratch:
		if shared == nil {
			shared = new([]byte)
		}
		*shared = buf
		scratches.Put(shared)
	}
}
