package view

import (
	"testing"

	"github.com/attunekv/attune/internal/report/status"
)

func TestMemoryLine(t *testing.T) {
	s := &status.Storage{MemoryUsed: 3 << 20, External: &status.External{HotBytes: 1 << 20}}
	s.Buffers = []status.Buffer{{Name: "log", Bytes: 1 << 19}, {Name: "peers", Bytes: 100}}
	if got, want := memoryLine(s), "memory in MiB: items 3.0, hot-cache 1.0, log 0.5\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestStayLine(t *testing.T) {
	for ms, want := range map[status.Millis]string{
		0:      "",
		850:    "The cache is full: at present an unused item stays for about 850ms.\n",
		6999:   "The cache is full: at present an unused item stays for about 6s.\n",
		754321: "The cache is full: at present an unused item stays for about 12m34s.\n",
	} {
		if got := stayLine(ms.Duration()); got != want {
			t.Errorf("%d: got %q, want %q", ms, got, want)
		}
	}
}
