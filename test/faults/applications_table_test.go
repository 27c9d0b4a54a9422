package faults

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
)

// result is what an event has cost an application.
type result struct {
	failed int // commands
	stale  int // sessions that have kept their old value after a set or delete
}

// table has a row for each library, and a column for each event. One goroutine uses it at a time.
type table struct {
	title             string
	libraries, events []string
	results           map[[2]string]result // by library and event
}

func (tb *table) add(library, event string, r result) {
	if tb.results == nil {
		tb.results = make(map[[2]string]result)
	}
	if !slices.Contains(tb.libraries, library) {
		tb.libraries = append(tb.libraries, library)
	}
	if !slices.Contains(tb.events, event) {
		tb.events = append(tb.events, event)
	}
	tb.results[[2]string{library, event}] = r
}

func (tb *table) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s: failed commands/stale sessions\n", tb.title)
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\t%s\n", strings.Join(tb.events, "\t"))
	for _, library := range tb.libraries {
		fmt.Fprint(w, library)
		for _, event := range tb.events {
			r := tb.results[[2]string{library, event}]
			fmt.Fprintf(w, "\t%d/%d", r.failed, r.stale)
		}
		fmt.Fprintln(w)
	}
	_ = w.Flush() // a strings.Builder does not fail
	return text.String()
}
