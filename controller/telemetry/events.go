package telemetry

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/internal/report/status"
)

const (
	// maxEvents is how many events are kept.
	maxEvents = 200
	// maxEventText bounds the bytes of one event.
	maxEventText = 400
	// maxEventShards bounds the shards that one event lists.
	maxEventShards = 1024
	// shardsWithin is how much time may pass between two lines about shards that are one event.
	shardsWithin = 30 * time.Second
)

// privateFields are the fields of log lines that may hold keys or their prefixes. Events lack them, as clients that may not
// see keys get the events.
var privateFields = []string{"form", "query"}

// Events holds the newest log lines of level info and above, even if the logger does not write them. The web page
// shows the events of all controllers. A line that is repeated, or logged for one shard after another, counts as
// one event, so that it does not displace the earlier events that explain it. The zero value is empty.
type Events struct {
	mu  sync.Mutex     // guards all
	all []status.Event // oldest first
}

// add adds the event of one line.
func (e *Events) add(ev status.Event) {
	if len(ev.Text) > maxEventText {
		ev.Text = strings.ToValidUTF8(ev.Text[:maxEventText], "") + "..."
	}
	ev.Times = 1
	e.mu.Lock()
	defer e.mu.Unlock()
	if i := e.continuedLocked(&ev); i >= 0 {
		absorb(&ev, &e.all[i])
		e.all = slices.Delete(e.all, i, i+1)
	}
	if len(e.all) == maxEvents {
		e.all = slices.Delete(e.all, 0, 1)
	}
	e.all = append(e.all, ev)
}

// continuedLocked returns the index of the event that the line ev continues, or -1.
func (e *Events) continuedLocked(ev *status.Event) int {
	for i := len(e.all) - 1; i >= 0; i-- {
		old := &e.all[i]
		repeats := i == len(e.all)-1 && old.Text == ev.Text
		ofShards := len(old.Shards) > 0 && len(ev.Shards) > 0
		sameForShards := ofShards && old.Message == ev.Message && ev.Time.Sub(old.Time) <= shardsWithin
		if old.Level == ev.Level && (repeats || sameForShards) {
			return i
		}
	}
	return -1
}

// absorb makes ev count the lines of an older event, too. It does not change the slice old.Shards, which List has shared.
func absorb(ev, old *status.Event) {
	ev.Times += old.Times
	ev.Since = old.Since
	if ev.Since.IsZero() {
		ev.Since = old.Time
	}
	shards := slices.Concat(old.Shards, ev.Shards)
	slices.Sort(shards)
	shards = slices.Compact(shards)
	ev.Shards = shards[:min(len(shards), maxEventShards)]
}

// List returns the events, newest first.
func (e *Events) List() []status.Event {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := append([]status.Event{}, e.all...)
	slices.Reverse(all)
	return all
}

// Keep returns a core that passes each log line to core and also records it in e.
func (e *Events) Keep(core zapcore.Core) zapcore.Core {
	return zapcore.NewTee(core, eventCore{events: e})
}

// eventCore makes events of log lines.
type eventCore struct {
	events *Events
	with   []zapcore.Field
}

var _ zapcore.Core = eventCore{}

func (eventCore) Enabled(l zapcore.Level) bool { return l >= zapcore.InfoLevel }
func (eventCore) Sync() error                  { return nil }

func (c eventCore) With(fields []zapcore.Field) zapcore.Core {
	c.with = append(c.with[:len(c.with):len(c.with)], fields...)
	return c
}

func (c eventCore) Check(line zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(line.Level) {
		return to.AddCore(line, c)
	}
	return to
}

// Write adds an event with the fields after the message.
func (c eventCore) Write(line zapcore.Entry, fields []zapcore.Field) error {
	ev := status.Event{Time: line.Time, Level: line.Level.String(), Text: line.Message, Message: line.Message}
	for _, fs := range [][]zapcore.Field{c.with, fields} {
		for _, f := range fs {
			if slices.Contains(privateFields, f.Key) {
				continue
			}
			enc := zapcore.NewMapObjectEncoder()
			f.AddTo(enc)
			if v, ok := enc.Fields[f.Key]; ok { // some fields, such as a nil error, have no value
				ev.Text += fmt.Sprintf("; %s %v", f.Key, v)
			}
			if f.Key == "shard" && f.Type == zapcore.Int64Type {
				ev.Shards = []int{int(f.Integer)}
			}
		}
	}
	c.events.add(ev)
	return nil
}
