package embedded

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Indexed is the embedded backend with an index that accepts any key.
type Indexed struct {
	Store
	*arena
	segments [4]struct {
		sync.Mutex
		handles map[attune.KeyHash]Handle
		stamps  map[attune.KeyHash]base.Stamp
	}
}

func NewIndexed() *Indexed {
	s := new(Indexed)
	s.arena = s.Attach(s).(*arena)
	for i := range s.segments {
		s.segments[i].handles = map[attune.KeyHash]Handle{}
		s.segments[i].stamps = map[attune.KeyHash]base.Stamp{}
	}
	return s
}

func (s *Indexed) Hash(text []byte) attune.KeyHash { return testKey(text).Hash }

func (s *Indexed) WithHandle(key attune.KeyHash, fn func(*Handle, base.Stamp)) {
	seg := &s.segments[key[0]%4]
	seg.Lock()
	defer seg.Unlock()
	h := seg.handles[key]
	fn(&h, seg.stamps[key])
	seg.handles[key] = h
}

// Put changes index and record together, as a replica does.
func (s *Indexed) Put(ctx context.Context, key attune.Key, rec base.Record) error {
	return s.withHandle(ctx, key, func(a *arena, h *Handle, _ base.Stamp) error {
		err := a.Write(h, key, rec)
		if err == nil {
			s.segments[key.Hash[0]%4].stamps[key.Hash] = rec.Stamp
		}
		return err
	})
}

// bound is what Records.Used promises of the memory taken.
func (s *Indexed) bound() int64 { return s.used.Load()*102/100 + 2<<20 }

// audit goes through the whole store and returns what does not add up.
func (s *Indexed) audit() error {
	// What the records hold.
	held := map[Handle]bool{}
	var used, larges, records, largeRecords int64
	for i := range s.segments {
		for key, h := range s.segments[i].handles {
			if h == 0 {
				continue
			}
			records++
			chunks := []Handle{h}
			for link := firstLink(s.chunk(h)); link != nil && linked(link) != 0; link = s.chunk(linked(link))[offLink:] {
				chunks = append(chunks, linked(link))
			}
			for _, c := range chunks {
				if held[c] || s.keyHash(s.chunk(c)) != key {
					return fmt.Errorf("chunk %#x is held twice, or by another key", c)
				}
				held[c] = true
			}
			text, size, _ := fields(s.chunk(h))
			sp := s.shape(len(text), size)
			if len(chunks) != 1+int(sp.parts) || sp.large != (len(s.larges[h]) >= base.Large) {
				return fmt.Errorf("record %#x has %d chunks and %d bytes outside, want %+v", h, len(chunks), len(s.larges[h]), sp)
			}
			larges += largeCost(s.larges[h])
			if sp.large {
				largeRecords++
			}
		}
	}
	if records != s.records.Load() || int(largeRecords) != len(s.larges) {
		return fmt.Errorf("%d records, %d large; counted %d and %d", records, largeRecords, s.records.Load(), len(s.larges))
	}
	// The state according to the pages.
	var pages int64
	free := make([]int64, len(s.classes))
	perClass := make([]int64, len(s.classes))
	for i := range s.top {
		lf := s.top[i].Load()
		if lf == nil {
			continue
		}
		for j := range lf.pages {
			pg := &lf.pages[j]
			if pg.buf == nil {
				continue
			}
			pages++
			perClass[pg.class]++
			cl := &s.classes[pg.class]
			live := 0
			for slot := range cl.perPage {
				h := Handle((i<<leafBits|j)<<slotBits | slot)
				if slot < int(pg.carved) && s.chunk(h)[offKind] != kindFree {
					live++
					used += cl.cost
					if !held[h] {
						return fmt.Errorf("chunk %#x is in use by no record", h)
					}
					delete(held, h)
				}
			}
			if live != int(pg.live) || live == 0 {
				return fmt.Errorf("page %d: %d chunks in use, counted %d", j, live, pg.live)
			}
			listed := 0
			for slot := pg.firstFree; slot != 0; listed++ {
				slot = binary.LittleEndian.Uint16(pg.buf[int(slot-1)*cl.size+offName:])
			}
			if listed != int(pg.carved)-live {
				return fmt.Errorf("page %d: %d free chunks listed, want %d", j, listed, int(pg.carved)-live)
			}
			free[pg.class] += int64(cl.perPage - live)
		}
	}
	if len(held) != 0 {
		return fmt.Errorf("%d chunks of records are not in use", len(held))
	}
	surplus := int64(len(s.spare))
	for c := range s.classes {
		surplus += free[c] / int64(s.classes[c].perPage)
	}
	if surplus != s.surplus.Load() {
		return fmt.Errorf("%d pages are surplus, counted %d", surplus, s.surplus.Load())
	}
	for c := range s.classes {
		cl := &s.classes[c]
		if cl.free.Load() != free[c] || cl.pages.Load() != perClass[c] {
			return fmt.Errorf("class of %d: %d free in %d pages, counted %d and %d", cl.size, free[c], perClass[c], cl.free.Load(), cl.pages.Load())
		}
		for band, n := range cl.bands {
			if (n != 0) != (cl.nonEmpty>>band&1 == 1) {
				return fmt.Errorf("class of %d: band %d and its bit differ", cl.size, band)
			}
			for ; n != 0; n = s.page(n).next {
				pg := s.page(n)
				if int(pg.band) != band || pg.draining || cl.bandOf(pg.live) != pg.band {
					return fmt.Errorf("page %d with %d chunks is in band %d", n, pg.live, band)
				}
				free[c] -= int64(cl.perPage) - int64(pg.live)
			}
		}
		if free[c] != 0 {
			return fmt.Errorf("class of %d: %d free chunks are on no list", cl.size, free[c])
		}
	}
	pages += int64(len(s.spare))
	if pages != s.pages.Load() {
		return fmt.Errorf("%d pages, counted %d", pages, s.pages.Load())
	}
	if want := used + larges; s.used.Load() != want {
		return fmt.Errorf("%d bytes used, counted %d", want, s.used.Load())
	}
	if want := pages*pageCost + larges; s.taken.Load() != want {
		return fmt.Errorf("%d bytes taken, counted %d", want, s.taken.Load())
	}
	return nil
}

// ShrinkSharedArena leaves the shared arena of an embedded backend one leaf of pages, and returns that arena.
func ShrinkSharedArena(b *Store) Records {
	a := b.arena.Load()
	a.end = 1
	return a
}
