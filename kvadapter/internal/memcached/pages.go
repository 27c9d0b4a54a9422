package memcached

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// A deleted record frees a chunk only for records of its own size. When sizes change, memcached takes many seconds to
// give the pages of such chunks to other slab classes, and evicts meanwhile. So the backend returns them to the
// server's pool of free pages before that runs out. memcached first moves the items of a page to free chunks.

const (
	// The pool is checked whenever 1/pageChecks of the headroom has been written, and is kept at half of the headroom.
	pageChecks = 8
	// A check delays its batch of writes by pageTime at most. A page takes about pagePause to move.
	pageTime  = 200 * time.Millisecond
	pagePause = time.Millisecond
)

// keepPagesFree notes that records of that many bytes were stored, and refills the pool of free pages if a check is
// due. Errors are left to the next write or measurement.
func (s *memcachedServer) keepPagesFree(ctx context.Context, stored int64) {
	r := s.gauge.last.Load()
	if r == nil {
		return
	}
	if sum := s.gauge.stored.Add(stored); sum >= r.headroom()/pageChecks && s.gauge.stored.CompareAndSwap(sum, 0) {
		s.refillPool(ctx, r.headroom()/2)
	}
}

// refillPool moves spare pages to the pool, until that has the wanted bytes.
func (s *memcachedServer) refillPool(ctx context.Context, wanted int64) {
	r := s.gauge.last.Load()
	// Extstore keeps a pool by itself. SASL needs the binary protocol, which has no command that moves a page.
	if r == nil || !r.movesPages || r.hasExtstore() || s.access.user != "" {
		return
	}
	limit := r.stats.Number("limit_maxbytes")
	for began := time.Now(); time.Since(began) < pageTime; time.Sleep(pagePause) {
		stats, err := s.askFigures(ctx, "stats")
		if err != nil {
			return
		}
		if stats.Number("slab_reassign_running") > 0 {
			continue
		}
		slabs, err := s.askFigures(ctx, "stats slabs")
		pages, emptiest := surveyPages(slabs)
		if err != nil || limit-pages*slabPage >= wanted || emptiest == 0 || !s.releasePage(ctx, emptiest) {
			return
		}
	}
}

// surveyPages reads the response to `stats slabs`. It returns the pages of all classes, and the class with the most
// free memory among those that can give up a page without evicting, or 0.
func surveyPages(slabs fleet.Figures) (pages int64, emptiest int) {
	most := 1.25 // pages; other writers may take some chunks while the page is emptied
	for class := 1; class <= slabClasses; class++ {
		own := ofClass(slabs, class, "total_pages")
		pages += own
		if own < 2 { // memcached leaves each class one page
			continue
		}
		if free := float64(ofClass(slabs, class, "free_chunks")) / float64(ofClass(slabs, class, "chunks_per_page")); free >= most {
			most, emptiest = free, class
		}
	}
	return pages, emptiest
}

// releasePage asks the server to move a page of a class to its pool, which is class 0. It reports whether the server
// is moving a page now.
func (s *memcachedServer) releasePage(ctx context.Context, class int) (moving bool) {
	_ = s.callAside(ctx, func(c *ownConn) error {
		if _, err := fmt.Fprintf(c, "slabs reassign %d 0\r\n", class); err != nil {
			return err
		}
		line, err := c.in.ReadSlice('\n')
		moving = string(line) == "OK\r\n" || strings.HasPrefix(string(line), "BUSY")
		return err
	})
	return moving
}
