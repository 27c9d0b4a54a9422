package protocol

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
)

func TestValueAgeIsToldOnlyOnRequest(t *testing.T) {
	const stored = attune.Version(5000 << 22)
	res := attune.Result{Status: attune.Hit, Item: attune.Item{Version: 2 * stored, Stored: stored, CAS: 7}}
	for request, want := range map[string]ValueAge{
		"me k Lage": {7, 30 * time.Millisecond, false}, "me age=1 Lage": {7, 30 * time.Millisecond, true}, "me k": {}, "me k Lother": {},
	} {
		var r Request
		if _, err := new(Parser).Next([]byte(request+crlf), &r); err != nil {
			t.Fatal(err)
		}
		r.Lasting = want.Lasting
		line, _ := r.AppendHead(nil, &res, stored.Millis()+30)
		if got, found := ParseValueAge(line); found != (want != ValueAge{}) || (found && got != want) {
			t.Errorf("%s gets %q, which is parsed as %+v, %v", request, line, got, found)
		}
	}
}

func TestMissTellsOfEvictionOnlyOnRequest(t *testing.T) {
	for request, asks := range map[string]bool{"me k Lage": true, "me k": false} {
		for _, lasting := range []bool{false, true} {
			var r Request
			if _, err := new(Parser).Next([]byte(request+crlf), &r); err != nil {
				t.Fatal(err)
			}
			r.Lasting = lasting
			line, _ := r.AppendHead(nil, &attune.Result{Status: attune.Miss}, 0)
			if got, known := ParseLasting(line); known != asks || (known && got != lasting) {
				t.Errorf("%s gets %q, which is parsed as %v, %v", request, line, got, known)
			}
		}
	}
}

func keysOf(request []byte) (keys []string) {
	for op := range OpsOf(request) {
		keys = append(keys, string(op.Key.Text))
	}
	return keys
}

func TestOpsOfOneRequest(t *testing.T) {
	for request, want := range map[string][]string{
		"gat 5 a b\r\nget c\r\n": {"a", "b"}, "set k 0 0 7\r\nget x\r\n\r\n": {"k"}, "set k 0 0 9999999\r\nv": {"k"}, "md aw== b\r\n": {"k"},
		"\x80\x04\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01" + strings.Repeat("\x00", 12) + "k": {"k"}, "version\r\n": nil, "": nil,
	} {
		if got := keysOf([]byte(request)); !slices.Equal(got, want) {
			t.Errorf("%q has the keys %q, want %q", request, got, want)
		}
	}
}

// A key of the binary dialect may have any bytes, and must not turn into another key or command.
func FuzzRemoval(f *testing.F) {
	for _, seed := range []string{"k", "a b", "a\r\nflush_all", "a\r", "\x00\t\xff", "get a b\r\n", "ME k cas=1 age=99999999999999 evict=no\r\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		keysOf([]byte(input))
		if v, found := ParseValueAge([]byte(input)); found && v.Age < 0 {
			t.Errorf("the age is %v", v.Age)
		}
		request := AppendMeta(nil, "me", input, AgeFlag)
		fits := len(input) > 0 && len(input) <= 186
		if got := keysOf(request); fits && !slices.Equal(got, []string{input}) {
			t.Errorf("%q has the keys %q", request, got)
		}
	})
}
