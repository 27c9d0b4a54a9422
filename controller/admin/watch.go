package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
	"unicode/utf8"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/replica"
)

const (
	// watchBuffer is how many events are queued for a client that reads slowly; more are dropped.
	watchBuffer = 4096
	// watchHeartbeat is the interval between comment lines. Writing one fails if the client is gone.
	watchHeartbeat = 5 * time.Second
	// watchWriteTimeout is how long a write to the client may take.
	watchWriteTimeout = time.Minute
	// maxWatches bounds the number of clients of /watch, because each watch slows every write a little.
	maxWatches = 16
)

// WatchEvent is a [replica.Event] in the form that is sent to clients.
type WatchEvent struct {
	Time    int64        `json:"time_ms"`         // unix milliseconds, by the clock of the replica's controller
	Shard   int          `json:"shard,omitempty"` // if there are several
	Verb    replica.Verb `json:"verb"`
	Key     string       `json:"key,omitempty"`
	KeyB64  []byte       `json:"key_base64,omitempty"` // replaces Key if the key is not valid UTF-8
	Version uint64       `json:"version,string"`
	By      string       `json:"by,omitempty"` // the controller that decided the change
	Size    int          `json:"size"`
	Expires int64        `json:"expires_ms,omitempty"` // unix milliseconds
	TTL     int64        `json:"ttl_ms,omitempty"`
}

// serveWatch answers GET /watch?prefix=... with a stream of events, until the client disconnects or
// the controller stops.
func (a *Server) serveWatch(w http.ResponseWriter, r *http.Request) {
	if a.c.Settings().ServesNoWatch {
		http.Error(w, config.NoWatch, http.StatusForbidden)
		return
	}
	prefix := r.URL.Query().Get("prefix")
	if len(prefix) > maxKey {
		http.Error(w, fmt.Sprintf("no key is longer than %d bytes", maxKey), http.StatusBadRequest)
		return
	}
	if a.watches.Add(1) > maxWatches {
		a.watches.Add(-1)
		http.Error(w, fmt.Sprintf("%d watch this controller already; ask another one", maxWatches), http.StatusServiceUnavailable)
		return
	}
	defer a.watches.Add(-1)
	var feeding sync.WaitGroup
	defer feeding.Wait()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(a.ctx, cancel)()
	f := &feed{a: a, prefix: []byte(prefix), events: make(chan watchMessage, feedBuffer), running: &feeding}
	if err := f.subscribe(ctx, []int{0}); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	out := &eventWriter{w: w, control: http.NewResponseController(w)}
	// The comment line tells the client that the watch has begun.
	err := out.write(": " + a.o.Name + "\n\n")
	for err == nil {
		err = out.next(ctx, f.events)
	}
	a.o.Log.Debug("watch ended", zap.String("prefix", prefix), zap.Error(err))
}

// next waits for an event, and writes it.
func (o *eventWriter) next(ctx context.Context, events <-chan watchMessage) error {
	if len(events) == 0 {
		if err := o.control.Flush(); err != nil {
			return err
		}
	}
	select {
	case w := <-events:
		if err := o.lost(w.Lost); err != nil {
			return err
		}
		if w.Event == nil {
			return o.write(":\n\n")
		}
		return o.event("", w.Event)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// describe converts an event of a replica into a WatchEvent.
func (a *Server) describe(engine consistency.Engine, ev *replica.Event) *WatchEvent {
	out := &WatchEvent{
		Time: ev.Time, Verb: ev.Verb, Version: uint64(ev.Version), Size: ev.Size, Expires: ev.Expires,
	}
	if utf8.ValidString(ev.Key) {
		out.Key = ev.Key
	} else {
		out.KeyB64 = []byte(ev.Key)
	}
	if ev.Expires != 0 {
		out.TTL = ev.Expires - engine.Now()
	}
	// Expiry and eviction have no deciding controller: they happen on each one.
	if ev.Verb != replica.VerbExpire && ev.Verb != replica.VerbEvict {
		out.By = a.o.Name
		if e, ok := engine.(interface{ Origin(attune.Version) string }); ok {
			out.By = e.Origin(ev.Version)
		}
	}
	return out
}

// eventWriter writes an event stream as https://html.spec.whatwg.org defines it, and disconnects a
// client that does not read.
type eventWriter struct {
	w       io.Writer
	control *http.ResponseController
}

func (o *eventWriter) write(text string) error {
	if err := o.control.SetWriteDeadline(time.Now().Add(watchWriteTimeout)); err != nil {
		return err
	}
	_, err := io.WriteString(o.w, text)
	return err
}

// event writes an event; kind is empty for a [WatchEvent].
func (o *eventWriter) event(kind string, data any) error {
	raw, err := json.Marshal(data)
	if err != nil {
		return err
	}
	if kind != "" {
		kind = "event: " + kind + "\n"
	}
	return o.write(kind + "data: " + string(raw) + "\n\n")
}

// lost sends how many events were dropped.
func (o *eventWriter) lost(count uint64) error {
	if count == 0 {
		return nil
	}
	return o.event("lost", map[string]uint64{"lost": count})
}
