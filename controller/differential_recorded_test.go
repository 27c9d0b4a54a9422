package controller_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/simnet"
)

var record = flag.Bool("record", false, "record what the memcached named in ATTUNE_TEST_MEMCACHED answers, for TestLikeRecordedMemcached")

// recorded are the answers of the newest memcached, which no distribution has yet: a
// file per kind of script.
const recorded = "testdata/memcached"

// A recordedScript says which script it is, how much of it counts, as differences are
// allowed that end the comparison, and what memcached answered to that.
type recordedScript struct {
	seed    uint64
	cut     *place
	replies []byte
}

// append writes a header line, and then the replies, a quoted line each, with how often
// it comes in a row.
func (r *recordedScript) append(dst []byte) []byte {
	dst = fmt.Appendf(dst, "== %d", r.seed)
	if r.cut != nil {
		dst = fmt.Appendf(dst, " %d %d", r.cut.batch, r.cut.offset)
	}
	dst = append(dst, '\n')
	lines := bytes.SplitAfter(r.replies, []byte("\n"))
	for i := 0; i < len(lines); {
		n := 1
		for i+n < len(lines) && bytes.Equal(lines[i], lines[i+n]) {
			n++
		}
		dst = fmt.Appendf(dst, "%d %q\n", n, lines[i])
		i += n
	}
	return dst
}

func readRecorded(t *testing.T, file string) (all []recordedScript) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		first, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		if first == "==" {
			r := recordedScript{cut: new(place)}
			if n, _ := fmt.Sscan(rest, &r.seed, &r.cut.batch, &r.cut.offset); n < 3 {
				r.cut = nil
			}
			all = append(all, r)
			continue
		}
		n, err := strconv.Atoi(first)
		text, err2 := strconv.Unquote(rest)
		err = errors.Join(err, err2)
		if err != nil {
			t.Fatalf("%s: %q: %v", file, line, err)
		}
		r := &all[len(all)-1]
		r.replies = append(r.replies, strings.Repeat(text, n)...)
	}
	return all
}

// recordedKinds are the scripts that are recorded, and how many of each.
var recordedKinds = []struct {
	name string
	n    uint64
	make func(seed uint64) script
}{
	{"edges", uint64(len(edges)), func(seed uint64) script { return script{{[]byte(edges[seed-1])}} }},
	{"classic", 30, func(seed uint64) script { return newScript(seed, "classic") }},
	{"meta", 30, func(seed uint64) script { return newScript(seed, "meta") }},
	{"binary", 30, func(seed uint64) script { return newScript(seed, "binary") }},
	{"classic broken", 30, func(seed uint64) script { return brokenScript(seed, "classic") }},
	{"meta broken", 30, func(seed uint64) script { return brokenScript(seed, "meta") }},
	{"binary broken", 30, func(seed uint64) script { return brokenScript(seed, "binary") }},
}

// A client cannot tell attune from the newest memcached either, which need not be here:
// its answers are recorded. Where scripts have changed, record them anew:
//
//	ATTUNE_TEST_MEMCACHED=/path/to/memcached go test ./controller -run RecordedMemcached -record
func TestLikeRecordedMemcached(t *testing.T) {
	for _, kind := range recordedKinds {
		t.Run(kind.name, func(t *testing.T) {
			file := filepath.Join(recorded, strings.ReplaceAll(kind.name, " ", "_")+".txt")
			if *record {
				recordScripts(t, file, kind.n, kind.make)
				return
			}
			simnet.Test(t, func(t *testing.T) { replayScripts(t, file, kind.make) })
			replayScripts(t, file, kind.make) // on the event loop
		})
	}
}

func replayScripts(t *testing.T, file string, make func(seed uint64) script) {
	all := readRecorded(t, file)
	if len(all) == 0 {
		t.Fatal("nothing was recorded")
	}
	server := startNode(t, nil)
	for _, r := range all {
		s := make(r.seed)
		if r.cut != nil {
			s = s.before(*r.cut)
		}
		got, err := replies(server, s, 0)
		if err != nil {
			t.Fatal(err)
		}
		if fixed(pair{}, s, r.replies, got) == "" {
			t.Errorf("script %d: %.3000q\n%s", r.seed, s, firstDifference(r.replies, got))
		}
	}
}

func recordScripts(t *testing.T, file string, n uint64, make func(seed uint64) script) {
	p := startPair(t, false)
	if p.old {
		t.Fatal("this memcached is older than the release that attune is like")
	}
	var out []byte
	for seed := uint64(1); seed <= n; seed++ {
		s := make(seed)
		memcached, attune, err := p.both(s, 0)
		if err != nil {
			t.Fatal(err)
		}
		r := recordedScript{seed: seed, replies: memcached}
		if !bytes.Equal(memcached, attune) {
			why, as := explain(p, s, memcached, attune)
			if why == "" {
				t.Errorf("script %d is left out: %.3000q\n%s", seed, s, firstDifference(memcached, attune))
				continue
			}
			r.cut, r.replies = as.cut, as.memcached
		}
		out = r.append(out)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, out, 0o644); err != nil {
		t.Fatal(err)
	}
}
