package keylog

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica/policy"
)

func newLog(delimiter string) *Log {
	return New(Options{Delimiter: delimiter, Evictions: new(policy.Tap), Account: new(budget.Account), Changed: func() {}})
}

func (l *Log) miss(key string) {
	r := &protocol.Request{Op: attune.Op{Key: attune.Key{Text: []byte(key)}}}
	l.Command(r, &attune.Result{Status: attune.Miss}, 1, 0)
}

func everything([]byte) bool { return true }

func TestSlowWatcherLearnsHowManyLinesItHasLost(t *testing.T) {
	const commands = 10_000
	l := newLog("")
	err := l.Watch(protocol.Fetchers, "", everything, func(lines []byte) error {
		if string(lines) == "OK\r\n" {
			for range commands {
				l.miss("k")
			}
			return nil
		}
		last := fmt.Appendf(nil, "\nskipped=%d\n", commands-bytes.Count(lines, []byte("type=item_get")))
		if len(lines) > watcherBytes+len(last) || !bytes.HasSuffix(lines, last) {
			t.Errorf("%d bytes end with %q, want %q", len(lines), lines[max(len(lines)-40, 0):], last)
		}
		return io.EOF
	})
	if err != io.EOF || l.Active() || l.o.Account.Used() != 0 {
		t.Errorf("it ends with %v, active %v, and %d bytes", err, l.Active(), l.o.Account.Used())
	}
}

func TestPrefixesAreBoundedAndStayInTheirLines(t *testing.T) {
	l := newLog(":")
	l.miss("\r\nEND\x1b :k")
	for i := range 2 * maxPrefixes {
		l.miss(fmt.Sprint(i, ":k"))
	}
	lines := bytes.SplitAfter(l.Dump("", everything), []byte("\n"))
	if len(lines) != maxPrefixes+1 || string(lines[0]) != "PREFIX %0D%0AEND%1B%20 get 1 hit 0 set 0 del 0\r\n" {
		t.Errorf("%d lines, of which the first is %q", len(lines), lines[0])
	}
}
