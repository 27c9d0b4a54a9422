package memcached

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/serverurl"
)

// TestMemcachedListInParts lists more keys than a list may hold, which change while
// it is listed again: those that are there throughout are listed once.
func TestMemcachedListInParts(t *testing.T) {
	for _, items := range []int{0, 1, 10, 1000, 6000} {
		const bound = 2000
		list, seen, parts := memcachedList{bound: bound}, make(map[string]int), 0
		for more := true; more; more = list.next() {
			list.begin()
			for _, i := range rand.Perm(items) {
				list.add(fmt.Appendf(nil, "key-%d", i), uint32(i))
			}
			for i := range items / 2 {
				list.add(fmt.Appendf(nil, "part %d key %d", parts, i), 0)
			}
			if len(list.entries.Tail) > bound {
				t.Fatalf("%d bytes of keys, want %d at most", len(list.entries.Tail), bound)
			}
			for rest := list.entries.Tail; len(rest) > 0; {
				var entry []byte
				entry, rest = cutListEntry(rest)
				seen[string(entry[listHead:])]++
			}
			parts++
		}
		for i := range items {
			if n := seen[fmt.Sprintf("key-%d", i)]; n != 1 {
				t.Fatalf("key-%d of %d is listed %d times in %d parts", i, items, n, parts)
			}
		}
		if items > 1000 && parts < items*10/bound {
			t.Errorf("%d items in %d parts: nothing is tested", items, parts)
		}
	}
}

// TestMemcachedListOfEqualSums has keys that no range parts: they are listed, bound
// or not.
func TestMemcachedListOfEqualSums(t *testing.T) {
	list, seen, parts := memcachedList{bound: 10}, 0, 0
	for more := true; more; more = list.next() {
		list.begin()
		for range 10 {
			list.add([]byte("a key"), 1)
		}
		seen += len(list.entries.Tail) / (listHead + 5)
		parts++
	}
	if seen != 10 || parts > 64 {
		t.Errorf("%d listed in %d parts, want 10", seen, parts)
	}
}

// FuzzMemcachedOutcomes checks that each command gets the outcome of its own line, for any response.
func FuzzMemcachedOutcomes(f *testing.F) {
	f.Add([]byte("STORED\r\nDELETED\r\nSTORED\r\nNOT_FOUND\r\n"), uint8(0b1010))
	f.Add([]byte("STORED\r\nSERVER_ERROR object too large for cache\r\nSTORED\r\n"), uint8(0))
	f.Add([]byte("SERVER_ERROR out of memory storing object\r\nERROR\r\n"), uint8(0))
	f.Add([]byte("STORED"), uint8(0))
	f.Add([]byte("STORED \r\n"), uint8(0))
	f.Add([]byte("OK\r\n"), uint8(1))
	f.Add([]byte("STORED\r\nSERVER_ERROR Out of memory during read\r\nSTORED\r\n"), uint8(0))
	f.Fuzz(func(t *testing.T, answers []byte, deletes uint8) {
		s := newMemcachedServer("server:11211", memcachedOptions{serverurl.Options{Timeout: serverurl.DefaultTimeout}, 1}, memcachedAccess{})
		s.Tasks.Close() // else a response that the server is full would start a request
		unset := errors.New("no outcome yet")
		var batch []*memcachedWrite
		for i := range 8 {
			batch = append(batch, &memcachedWrite{command: memcachedCommand(deletes >> i & 1), err: unset})
		}
		rest, err := s.readOutcomes(bufio.NewReader(bytes.NewReader(answers)), batch)
		if err == nil && len(rest) > 0 {
			t.Fatalf("%d without an answer, %v", len(rest), err)
		}
		for _, w := range rest {
			if w.err != unset {
				t.Fatal("an outcome without an answer")
			}
		}
		lines := bytes.Split(answers, []byte{'\n'})
		for i, w := range batch[:len(batch)-len(rest)] {
			line := strings.TrimRight(string(lines[i]), "\r")
			switch {
			case w.err == nil && w.command == memcachedSet && line == "STORED":
			case w.err == nil && w.command == memcachedDelete && (line == "DELETED" || line == "NOT_FOUND"):
			case errors.Is(w.err, base.ErrTooLarge) && w.command == memcachedSet && strings.Contains(line, "too large"):
			case errors.Is(w.err, base.ErrUnavailable) && strings.HasPrefix(line, "SERVER_ERROR "):
			case errors.Is(w.err, base.ErrFull) && w.command == memcachedSet && strings.Contains(line, "out of memory"):
			default:
				t.Fatalf("%q comes to %v", line, w.err)
			}
		}
	})
}

// The keys of other shards take no memory. A hashed key is kept, as only its record tells its shard.
func TestMemcachedListKeepsOnlyWantedKeys(t *testing.T) {
	list := memcachedList{bound: 1000, wanted: func(key []byte) bool { return bytes.HasPrefix(key, []byte("~1~")) }}
	list.begin()
	for _, name := range []string{"~1~a", "~2~b", "\xff012"} {
		list.add([]byte(name), 1)
	}
	if len(list.entries.Tail) != 2*(listHead+4) || bytes.Contains(list.entries.Tail, []byte("~2~b")) {
		t.Errorf("the list has %q", list.entries.Tail)
	}
}

// With a temporary file one listing is enough. If the file fills up, each key is still listed once.
func TestMemcachedListInATemporaryFile(t *testing.T) {
	const n = 60_000
	for fileLimit, once := range map[int64]bool{1 << 30: true, 3 * fleet.SpillPiece: false} {
		file := &spill.File{Dir: t.TempDir()}
		file.SetLimit(fileLimit)
		list, seen, listed, parts := memcachedList{file: file, bound: 2 * fleet.SpillPiece}, make(map[string]bool), 0, 0
		for more := true; more; more = list.next() {
			list.begin()
			for i := range n {
				list.add(fmt.Appendf(nil, "key-%d", i), 0)
			}
			for piece, err := range list.pieces {
				for rest := spill.Must(piece, err); len(rest) > 0; listed++ {
					var entry []byte
					entry, rest = cutListEntry(rest)
					seen[string(entry[listHead:])] = true
				}
			}
			parts++
		}
		list.entries.Free()
		if len(seen) != n || listed != n || (parts == 1) != once || file.Used() != 0 {
			t.Errorf("a file of %d bytes: %d keys are listed %d times in %d parts", fileLimit, len(seen), listed, parts)
		}
	}
}

// FuzzMemcachedValue checks that a value is read only from a complete response for its key.
func FuzzMemcachedValue(f *testing.F) {
	for _, response := range []string{
		"END\r\n", "VALUE k 0 1 7\r\nv\r\nEND\r\n", "VALUE k 0 0\r\n\r\nEND\r\n", "VALUE other 0 1\r\nv\r\nEND\r\n",
		"VALUE k 0 -1\r\n", "VALUE k 0 99999999999\r\n", "VALUE k 0 1\r\nvv\r\nEND\r\n", "VALUE k 0 9\r\nv", "SERVER_ERROR no\r\n",
	} {
		f.Add(response)
	}
	f.Fuzz(func(t *testing.T, response string) {
		value, _, err := readValue(bufio.NewReader(strings.NewReader(response)), "k")
		line, rest, _ := strings.Cut(response, "\n")
		miss := value == nil && line == "END\r"
		hit := value != nil && strings.HasPrefix(line, "VALUE k ") && strings.HasPrefix(rest, string(value)+"\r\nEND\r\n")
		if err == nil && !miss && !hit {
			t.Errorf("%q is read as %q", response, value)
		}
	})
}

// FuzzMemcachedValues checks that the response to a get of several keys gives each key only a record of its own.
func FuzzMemcachedValues(f *testing.F) {
	for _, response := range []string{"END\r\n", valueOf("a") + valueOf("b") + "END\r\n", valueOf("c") + "END\r\n", valueOf("a")} {
		f.Add(response)
	}
	f.Fuzz(func(t *testing.T, response string) {
		recs, errs, err := readResponse(response, "a", "b")
		for i, name := range []string{"a", "b"} {
			sent := strings.Contains(response, "VALUE "+name+" ") && strings.Contains(response, string(recs[i].Value)+"\r\n")
			if err == nil && errs[i] == nil && !sent {
				t.Errorf("%q is read as %q for %s", response, recs[i].Value, name)
			}
		}
		if err == nil && !strings.Contains(response, "END\r\n") {
			t.Errorf("%q counts as complete", response)
		}
	})
}

// valueOf returns the part of a response with a record whose value is its key.
func valueOf(name string) string {
	record := appendMemcachedRecord(nil, []byte(name), base.Record{Value: []byte(name)})
	return fmt.Sprintf("VALUE %s 0 %d 1\r\n%s\r\n", name, len(record), record)
}

func readResponse(response string, names ...string) (recs []base.Record, errs []error, err error) {
	var line []int
	for i := range names {
		line = append(line, i)
	}
	recs, errs = make([]base.Record, len(names)), make([]error, len(names))
	return recs, errs, new(memcachedServer).readRecords(bufio.NewReader(strings.NewReader(response)), names, line, recs, errs)
}

func TestMemcachedValuesComeInAnyOrder(t *testing.T) {
	recs, errs, err := readResponse(valueOf("c")+valueOf("a")+"END\r\n", "a", "b", "c", "a")
	for i, want := range []string{"a", "", "c", "a"} {
		if err != nil || string(recs[i].Value) != want || (errs[i] == base.ErrNotFound) != (want == "") {
			t.Errorf("key %d has %q, %v, %v; want %q", i, recs[i].Value, errs[i], err, want)
		}
	}
	for _, wrong := range []string{valueOf("other"), valueOf("a") + valueOf("a"), "SERVER_ERROR busy\r\n"} {
		if _, _, err := readResponse(wrong+"END\r\n", "a"); err == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}
