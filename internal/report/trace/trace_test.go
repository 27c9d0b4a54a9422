package trace_test

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
)

// A phase begins when the previous one ended; those of other controllers run beside them.
func TestPhases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kept *attune.Trace
		tr := attune.NewTrace("set", func(t *attune.Trace) { kept = t })
		after := func(d time.Duration, note func()) {
			time.Sleep(d)
			note()
		}
		var answered, lost attune.SpanContext
		after(1, func() { answered = tr.NewSpan(); tr.Left(answered.Span, "forward", "sent to n2") })
		after(2, func() { lost = tr.NewSpan(); tr.Left(lost.Span, "forward", "sent to n3") })
		after(4, func() { tr.Ended("decide", "decided") })
		after(8, func() { tr.Note("written"); tr.Note("written") })
		after(16, func() { tr.Back(answered.Span, "answered by n2"); tr.Back(answered.Span, "again") })
		after(32, func() { tr.Ended("commit", "committed") })
		after(64, func() { tr.End("late") })
		tr.Note("too late")
		if took, err := tr.Outcome(); took != 127 || err != "late" || kept != tr || !tr.Kept() {
			t.Errorf("took %d, %q, kept %v", took, err, kept == tr)
		}
		got := tr.Steps()
		for i := range got {
			if got[i].Phase != "" && got[i].Span == (attune.SpanID{}) {
				t.Errorf("%q has no span", got[i].Text)
			}
			got[i].Span = attune.SpanID{}
		}
		want := []attune.Step{
			{At: 1, Text: "sent to n2"}, {At: 3, Text: "sent to n3"},
			{At: 7, Text: "decided", Phase: "decide"},
			{At: 15, Text: "written"},
			{At: 31, Text: "answered by n2", Phase: "forward", From: 1, Away: true},
			{At: 63, Text: "committed", Phase: "commit", From: 31},
			{At: 127, Text: "not answered", Phase: "forward", From: 3, Away: true},
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	})
}
