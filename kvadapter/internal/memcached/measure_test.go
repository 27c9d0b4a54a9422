package memcached

import (
	"bufio"
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

func readerOf(text string) *bufio.Reader { return bufio.NewReader(strings.NewReader(text)) }

func TestRestartWithTheSamePidAndSecond(t *testing.T) {
	g := memcachedGauge{meter: new(fleet.Meter)}
	for _, n := range []string{"100", "105", "2"} {
		g.note(&memcachedReading{stats: fleet.Figures{"pid": "1", "time": "50", "uptime": "2", "total_items": n, "evictions": n}})
	}
	if resets, evictions := g.meter.Resets.Load(), g.meter.Evictions.Load(); resets != 1 || evictions != 7 {
		t.Errorf("%d resets and %d evictions, want 1 and 7", resets, evictions)
	}
}

func FuzzMemcachedFigures(f *testing.F) {
	f.Add("STAT growth_factor 1.25\r\nSTAT chunk_size 48\r\nSTAT slab_chunk_max 524288\r\nEND\r\n", uint32(700_000))
	f.Add("STAT growth_factor Inf\r\nSTAT slab_chunk_max 1025\r\nEND\r\n", uint32(1000))
	f.Add("STAT limit_maxbytes 9\r\nSTAT extstore_pages_free 8\r\nSTAT extstore_limit_maxbytes 99\r\nEND\r\n", uint32(0))
	f.Fuzz(func(t *testing.T, text string, size uint32) {
		stats, err := readFigures(readerOf(text))
		if err != nil {
			return
		}
		r, value := memcachedReading{stats: stats}, int(size%maxItemBytes)
		if cost := parseSlabSettings(stats).cost()(250, value); cost < int64(250+value) || r.memory() < 0 || r.disk() < 0 {
			t.Errorf("cost %d, memory %d, disk %d", cost, r.memory(), r.disk())
		}
	})
}

func FuzzMetaLine(f *testing.F) {
	for _, line := range []string{"HD f1 s17\r\n", "OK s17 f0 W\r\n", "EN\r\n", "ERROR\r\n"} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		flags, size, err := readMetaLine(readerOf(line))
		if err != nil {
			return
		}
		if f, s, err := readMetaLine(readerOf(fmt.Sprintf("HD f%d s%d\r\n", flags, size))); f != flags || s != size || err != nil {
			t.Errorf("flags %d and size %d are read again as %d, %d, %v", flags, size, f, s, err)
		}
	})
}
