package keylog

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica/policy"
)

const (
	// maxWatchers is memcached's limit.
	maxWatchers = 20
	// watcherBytes bounds the bytes buffered for one watcher. The same amount again may be in the process of being
	// sent.
	watcherBytes = 128 << 10
	// idleCheck is how often Watch checks whether an idle watcher has disconnected.
	idleCheck = 100 * time.Millisecond
	// keyField precedes the key in each line.
	keyField = " key="
)

// ErrTooMany is returned by [Log.Watch] if there are too many watchers. Its text is memcached's response.
var ErrTooMany = errors.New("WATCHER_TOO_MANY log watcher limit reached")

type watcher struct {
	streams protocol.Streams
	maySee  func(key []byte) bool
	ready   chan struct{} // signals that lines is not empty

	lines   []byte
	skipped int // number of lines dropped since the buffer became full
}

// Watch sends OK, and then the lines of the given streams for the keys that maySee accepts, until send fails. While
// there are no lines, it periodically calls send with an empty slice. Lines that do not fit into the buffer of a slow
// watcher are dropped, and counted in a line skipped=N. Watch returns the error of send. If there are too many
// watchers, it sends nothing and returns [ErrTooMany]. maySee gets stored keys, and the lines omit the namespace in.
func (l *Log) Watch(streams protocol.Streams, in namespace.Prefix, maySee func(key []byte) bool, send func([]byte) error) error {
	w := &watcher{streams: streams, maySee: maySee, ready: make(chan struct{}, 1)}
	if !l.add(w) {
		return ErrTooMany
	}
	l.o.Account.Add(2 * watcherBytes)
	l.o.Changed()
	defer func() {
		l.remove(w)
		l.o.Account.Add(-2 * watcherBytes)
		l.o.Changed()
	}()
	idle := time.NewTicker(idleCheck)
	defer idle.Stop()
	prefixed := appendEscaped([]byte(keyField), []byte(in), unreserved)
	for lines := []byte("OK\r\n"); ; lines = l.swapBuffer(w, lines[:0]) {
		if in != "" { // keys are escaped, so none can contain the field
			lines = append(lines[:0], bytes.ReplaceAll(lines, prefixed, []byte(keyField))...)
		}
		if err := send(lines); err != nil {
			return err
		}
		select {
		case <-w.ready:
		case <-idle.C:
		}
	}
}

func (l *Log) add(w *watcher) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.watchers) == maxWatchers {
		return false
	}
	l.watchers = append(l.watchers, w)
	l.subscribeLocked()
	return true
}

func (l *Log) remove(w *watcher) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watchers = slices.DeleteFunc(l.watchers, func(other *watcher) bool { return other == w })
	l.subscribeLocked()
}

// subscribeLocked updates the set of watched streams, and subscribes to evictions only while a watcher wants them.
func (l *Log) subscribeLocked() {
	var all protocol.Streams
	for _, w := range l.watchers {
		all |= w.streams
	}
	l.watched.Store(uint32(all))
	if all&protocol.Evictions == 0 {
		l.o.Evictions.Close()
		return
	}
	l.o.Evictions.Open(1, func(v policy.Victim) {
		if !l.o.Internal(v.Key) {
			l.publish(protocol.Evictions, v.Key, func(b []byte) []byte { return appendEviction(b, &v) })
		}
	})
}

// swapBuffer returns the buffered lines of a watcher, and gives it an empty buffer for further lines.
func (l *Log) swapBuffer(w *watcher, empty []byte) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := w.lines
	if w.skipped > 0 {
		lines = fmt.Appendf(lines, "skipped=%d\n", w.skipped)
	}
	w.lines, w.skipped = empty, 0
	return lines
}

// publish passes a line about a key to the watchers of a stream. appendRest appends the part of the line that follows
// its time and number.
func (l *Log) publish(stream protocol.Streams, key []byte, appendRest func([]byte) []byte) {
	if protocol.Streams(l.watched.Load())&stream == 0 {
		return
	}
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines++
	l.line = appendRest(fmt.Appendf(l.line[:0], "ts=%d.%06d gid=%d ", now.Unix(), now.Nanosecond()/1000, l.lines))
	for _, w := range l.watchers {
		switch {
		case w.streams&stream == 0 || !w.maySee(key):
		case w.skipped > 0 || len(w.lines)+len(l.line) > watcherBytes:
			w.skipped++
		default:
			w.lines = append(w.lines, l.line...)
			sleep.Wake(w.ready)
		}
	}
}
