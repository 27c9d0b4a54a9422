package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/budget"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/room"
)

var (
	bufferDesc      = prometheus.NewDesc("attune_buffer_bytes", "Memory besides items and caches, by purpose.", []string{"part"}, nil)
	bufferLimitDesc = prometheus.NewDesc("attune_buffer_limit_bytes", "Limit of that memory.", []string{"part"}, nil)
	spillDesc       = prometheus.NewDesc("attune_spill_bytes", "Data in the temporary file, which does not fit that memory.", nil, nil)
)

// buffers lists the memory in use besides items and caches, by purpose. r is the sum of the statistics of the replicas.
func (a *Server) buffers(r *replica.Stats) (all []web.Buffer) {
	a.o.Budget.Each(func(name string, account *budget.Account) {
		all = append(all, web.Buffer{Name: name, Bytes: account.Used(), Limit: account.Limit()})
	})
	return append(all, web.Buffer{Name: "tombstones", Bytes: r.Tombstones * room.TombstoneBytes, Limit: a.o.Budget.Tombstones()})
}

func (a *Server) collectBuffers(s *Scrape, r *replica.Stats) {
	s.Gauge(spillDesc, float64(a.o.Budget.Spill.Used()))
	for _, b := range a.buffers(r) {
		s.Gauge(bufferDesc, float64(b.Bytes), b.Name)
		if b.Limit > 0 {
			s.Gauge(bufferLimitDesc, float64(b.Limit), b.Name)
		}
	}
}
