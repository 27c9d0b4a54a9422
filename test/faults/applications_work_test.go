package faults

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/lab/history"
)

const (
	// An application begins with sessions that all controllers have. Regulars stay logged in. One by one, leavers
	// log out, and editors replace their session.
	regulars, leavers, editors = 200, 100, 50
	visitEvery                 = 100 * time.Millisecond
)

// application keeps sessions, replaces some, logs some out, and counts, during one event. It writes each session at most once, so the
// right result of a read does not depend on when a failed write takes effect.
type application struct {
	library
	site   *site
	cache  cache
	prefix string

	// These may be used while it works.
	streak   atomic.Int64 // how many commands in a row have succeeded
	counting atomic.Bool  // the event has begun
	wasReset atomic.Bool  // a script in Python has met a reset since then

	// These belong to work until it has returned.
	confirmed           map[string]string // the values of sessions; "" after a logout
	doubtful            []string          // the sessions of leavers and editors whose write was not confirmed
	increments, counted int               // how many were sent, and the highest result
	failures            map[string]int    // by verb, since the event began
	reasons             []string          // of these
}

func (a *application) key(kind string, i int) string { return fmt.Sprint(a.prefix, "-", kind, "-", i) }

func (a *application) counter() string { return a.key("counter", 0) }

// sessionOf returns the first value of a key, in the format of PHP's sessions.
func sessionOf(key string) string { return fmt.Sprintf("user|s:%d:%q;", len(key), key) }

func (a *application) sessions(kind string, count int) map[string]string {
	values := make(map[string]string)
	for i := range count {
		values[a.key(kind, i)] = sessionOf(a.key(kind, i))
	}
	return values
}

// firstItems returns the items that must exist before it works.
func (a *application) firstItems() map[string]string {
	items := a.sessions("regular", regulars)
	maps.Copy(items, a.sessions("leaver", leavers))
	maps.Copy(items, a.sessions("editor", editors))
	items[a.counter()] = "0"
	return items
}

func (a *application) work(ctx context.Context) {
	a.confirmed = a.sessions("regular", regulars)
	a.failures = make(map[string]int)
	for i, left, edited := 0, 0, 0; ctx.Err() == nil; i++ {
		a.read(a.key("regular", 2*i%regulars))
		switch {
		case !a.has("set"):
		case i%2 == 1 && a.counting.Load() && edited < editors:
			key := a.key("editor", edited)
			a.change("set", key, sessionOf(key+"-edited"))
			edited++
		default:
			key := a.key("newcomer", i)
			a.write("set", key, sessionOf(key))
		}
		a.read(a.key("regular", (2*i+1)%regulars))
		if a.has("delete") && a.counting.Load() && left < leavers {
			a.change("delete", a.key("leaver", left), "")
			left++
		}
		if a.has("incr") {
			a.increment()
		}
		if a.has("multi") && i%4 == 0 {
			a.readMany(keysOf(a.sessions("regular", regulars)))
		}
		time.Sleep(visitEvery)
	}
}

// do executes a command, and counts its failure.
func (a *application) do(verb, key, value string) reply {
	counts := a.counting.Load()
	r := a.cache(verb, key, value)
	mayHideError := a.hidesErrors || (a.libmemcached && a.site.event.stops == 0)
	if mayHideError && verb == "get" && r.status == replyMiss && a.confirmed[key] != "" {
		r = reply{replyFailed, "as a miss"}
	}
	a.record(verb, r, counts)
	return r
}

// record updates the streak. counts says whether the command was sent after the event began.
func (a *application) record(verb string, r reply, counts bool) {
	if r.status != replyFailed {
		a.streak.Add(1)
		return
	}
	a.streak.Store(0)
	if counts {
		a.failures[verb]++
		a.reasons = append(a.reasons, verb+": "+r.text)
		if strings.Contains(r.text, "ConnectionResetError") || strings.Contains(r.text, "BrokenPipeError") {
			a.wasReset.Store(true)
		}
	}
}

func (a *application) read(key string) {
	want := reply{replyOK, a.confirmed[key]}
	if want.text == "" {
		want.status = replyMiss
	}
	if got := a.do("get", key, ""); got.status != replyFailed && got != want {
		a.site.errorf("%s is read as %v, and is %v", key, got, want)
	}
}

// readMany reads sessions that exist with one multi-get. Most libraries leave out the keys of a server that fails, so
// an incomplete result counts as a failure.
func (a *application) readMany(keys []string) {
	counts := a.counting.Load()
	r := a.cache("multi", strings.Join(keys, ","), "")
	if r.status != replyFailed {
		items := strings.Fields(r.text)
		for _, item := range items {
			if key, value, _ := strings.Cut(item, "="); value != a.confirmed[key] {
				a.site.errorf("a multi-get reads %s as %q", key, value)
			}
		}
		if len(items) != len(keys) {
			r = reply{replyFailed, fmt.Sprintf("%d of %d keys", len(items), len(keys))}
		}
	}
	a.record("multi", r, counts)
}

// change replaces or deletes a session that exists.
func (a *application) change(verb, key, value string) {
	if !a.write(verb, key, value) {
		a.doubtful = append(a.doubtful, key)
	}
}

// countStale returns how many sessions still have their first value among items, after a set or delete that was not confirmed.
func (a *application) countStale(items map[string]history.Outcome) (stale int) {
	for _, key := range a.doubtful {
		if items[key].Value == sessionOf(key) {
			stale++
		}
	}
	return stale
}

func (a *application) write(verb, key, value string) (confirmed bool) {
	if a.do(verb, key, value).status != replyOK {
		return false
	}
	a.confirmed[key] = value
	if a.site.level == linearizable { // at eventual, the read may reach another controller before the write does
		a.read(key)
	}
	return true
}

func (a *application) increment() {
	a.increments++
	r := a.do("incr", a.counter(), "")
	if r.status == replyFailed {
		return
	}
	a.checkCount(r.text, a.counted+1)
}

// checkCount judges a value of the counter. At eventual it may be below least, as two owners count side by side.
func (a *application) checkCount(text string, least int) {
	number, err := strconv.Atoi(text)
	tooLow := number < least && a.site.level == linearizable
	tooHigh := number > a.increments && !a.repeats
	if err != nil || tooLow || tooHigh {
		a.site.errorf("%s is %q after %d increments, and has been %d", a.counter(), text, a.increments, a.counted)
	}
	a.counted = max(a.counted, number)
}

// checkKept requires that the items on which the controllers have agreed show all that was confirmed.
func (a *application) checkKept(items map[string]history.Outcome) {
	for key, want := range a.confirmed {
		if got := items[key]; got.Value != want {
			a.site.errorf("%s ends as %v, and was confirmed as %q", key, got, want)
		}
	}
	a.checkCount(items[a.counter()].Value, a.counted)
}

// checkNoWorseThanKills compares the failures of some orderly stops with what as many kills may cause. One real kill is no
// measure, as its failures depend on the commands that happen to be in transit.
func (a *application) checkNoWorseThanKills(stops int, took time.Duration) {
	failures := len(a.reasons)
	if a.site.level == eventual { // increments fail for seconds when the owner of their key is killed
		failures -= a.failures["incr"]
	}
	limit := a.perKill*stops + a.perRetry*(1+int(took/deadTimeout))
	if failures > limit || (a.seamless && a.failures["get"] > 0) {
		a.site.errorf("%s fares worse than with a kill: %q", a.name, a.reasons)
	}
}
