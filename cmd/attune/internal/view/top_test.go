package view

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/controller/top/curve"
)

func TestTopFitsEveryTerminal(t *testing.T) {
	r := &top.Report{
		Controllers: []top.Controller{{Name: "n1"}, {Name: "n2", Missing: "is down"}, {Name: "n3", Missing: "is down"}},
		Curve:       curve.Curve{Summary: "twice the memory: 9 % of gets miss instead of 14 %", Points: []curve.Point{{Factor: 1, MissRatio: 0.14}}},
		Keyspaces:   []top.KeyspaceCurve{{Keyspace: "a:"}, {}},
	}
	for i := range top.MaxRows {
		name := fmt.Sprint("\x1b[2J", strings.Repeat("日本x", 30), "end", i)
		r.HottestByCommands = append(r.HottestByCommands, top.Key{Key: name})
		r.Prefixes = append(r.Prefixes, top.Prefix{Prefix: name, Items: 1})
		r.Clients = append(r.Clients, top.Client{User: name})
		r.Slowest = append(r.Slowest, top.Slow{Key: name, Seconds: 1, Phases: []top.Phase{{Name: "write", Seconds: 1}}})
	}
	unstyled := strings.NewReplacer(bold, "", inverse, "", plainStyle, "")
	for page := range topPages {
		for _, size := range [][2]int{{1, 1}, {20, 5}, {80, 24}, {300, 200}} {
			s := topScreen{report: r, page: page, failed: errors.New("refused\n")}
			lines := s.lines(size[0], size[1])
			if len(lines) != size[1] {
				t.Errorf("page %d at %v has %d lines", page, size, len(lines))
			}
			for _, line := range lines {
				if text := unstyled.Replace(line); columns(text) > size[0] || text != console.WithoutControls(text) {
					t.Errorf("page %d at %v has %q", page, size, line)
				}
			}
		}
	}
	overview := strings.Join((&topScreen{report: r}).lines(80, 24), "\n")
	for _, want := range []string{"1 of 3 controllers", "each of n2, n3 is down", r.Curve.Summary, "HOTTEST KEYS", "end0", "UNREAD", "q quit"} {
		if !strings.Contains(overview, want) {
			t.Errorf("the overview lacks %q:\n%s", want, overview)
		}
	}
}

func TestTopKeys(t *testing.T) {
	for keys, want := range map[string]int{"3": 2, "6\t": 0, "\x1b[D": 5, "\x1b[C": 1, "\x1b[5~": 0, "2q4": 1, "07x": 0} {
		var s topScreen
		readKeys(strings.NewReader(keys), func(change func(*topScreen)) { change(&s) })
		if s.page != want {
			t.Errorf("%q leads to page %d, want %d", keys, s.page, want)
		}
	}
}

func TestTopNumbers(t *testing.T) {
	have := []string{
		quantity(0), quantity(0.26), quantity(999.7), quantity(15_600), byteSize(999), byteSize(128 << 20), latency(0.0123),
		lifetime(90), lifetime(300), lifetime(3600), percentage(0.004), percentage(0.3), percentage(0.996), percentage(1),
	}
	if text := strings.Join(have, "|"); text != "0|0.3|1.0k|16k|999 B|128 MiB|12 ms|90s|5m|1h|0.4%|30%|99.6%|100%" {
		t.Error(text)
	}
}
