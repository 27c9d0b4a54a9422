package protocol_test

import (
	"bytes"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
)

// flushOf parses a request, and returns the prefix that it flushes and its response.
func flushOf(t *testing.T, p protocol.Parser, request string) (prefix, response string) {
	var r protocol.Request
	n, _ := p.Next([]byte(request), &r) // after an error it is no Op
	switch {
	case n == 0 || r.Kind != protocol.Op:
		return "", string(r.AppendReply(nil))
	case r.Op.Verb != attune.Flush:
		return "", "another op"
	case !r.Op.FlushesPrefix():
		t.Fatalf("%q is a flush_all", request)
	}
	out, _ := r.AppendHead(nil, &attune.Result{Status: attune.Flushed}, textNow)
	return string(r.Op.Key.Text), string(out)
}

func binaryDelete(key string) string {
	head := [24]byte{0: 0x80, 1: 4, 3: byte(len(key)), 11: byte(len(key))}
	return string(head[:]) + key
}

func TestSpellingsOfFlushPrefix(t *testing.T) {
	const bad = "CLIENT_ERROR bad command line format\r\n"
	longest := strings.Repeat("p", protocol.MaxKey-len(attune.FlushKey))
	coded := base64.StdEncoding.EncodeToString([]byte("attune:flush:a b"))
	for _, c := range [][3]string{
		{"flush_prefix a:", "a:", "OK\r\n"},
		{"flush_prefix a: noreply", "a:", ""},
		{"flush_prefix " + longest, longest, "OK\r\n"},
		{"flush_prefix p" + longest, "", bad},
		{"flush_prefix", "", bad},
		{"flush_prefix a: 10", "", bad},
		{"delete attune:flush:a:", "a:", "DELETED\r\n"},
		{"delete attune:flush:a: 0 noreply", "a:", ""},
		{"delete attune:flush:", "", bad},
		{"delete app:attune:flush:a", "", "another op"},
		{"set attune:flush:a 0 0 99", "", "another op"}, // too large, which deletes the key
		{"ms attune:flush:a 99", "", "another op"},
		{"md attune:flush:a: k O1", "a:", "HD kattune:flush:a: O1\r\n"},
		{"md attune:flush:a: q", "a:", ""},
		{"md " + coded + " b k", "a b", "HD k" + coded + " b\r\n"},
		{"md attune:flush:a: I", "", bad},
		{"md attune:flush:a: C5", "", bad},
		{binaryDelete("attune:flush:a:"), "a:", "\x81\x04" + strings.Repeat("\x00", 22)},
	} {
		if prefix, response := flushOf(t, protocol.Parser{MaxItem: 9}, c[0]+"\r\n"); prefix != c[1] || response != c[2] {
			t.Errorf("%q flushes %q and gets %q, want %q", c[0], prefix, response, c[1:])
		}
		if prefix, _ := flushOf(t, protocol.Parser{NoFlush: true}, c[0]+"\r\n"); prefix != "" {
			t.Errorf("%q flushes in spite of NoFlush", c[0])
		}
	}
}

// No spelling flushes all items, or a prefix other than the client's.
func FuzzFlushPrefix(f *testing.F) {
	for _, seed := range []string{"", " ", "a:", "a noreply", "a k q", "\r", "\x00", strings.Repeat("a", 238)} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, args []byte) {
		line, _, _ := bytes.Cut(args, []byte("\n"))
		text := strings.TrimSuffix(string(line), "\r")
		word, _, _ := strings.Cut(strings.TrimLeft(text, " "), " ")
		for _, command := range []string{"flush_prefix ", "delete " + attune.FlushKey, "md " + attune.FlushKey} {
			if got, _ := flushOf(t, protocol.Parser{}, command+string(args)+"\n"); (got != "" && got != word) || len(got) > attune.MaxPrefix {
				t.Errorf("%s%q flushes %q", command, args, got)
			}
		}
		want := string(args[:min(len(args), attune.MaxPrefix)])
		if got, _ := flushOf(t, protocol.Parser{}, binaryDelete(attune.FlushKey+want)); got != want {
			t.Errorf("binary: %q flushes %q", want, got)
		}
	})
}
