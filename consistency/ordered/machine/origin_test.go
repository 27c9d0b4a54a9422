package machine

import (
	"testing"

	"github.com/attunekv/attune"
)

func TestOriginByTerm(t *testing.T) {
	var r terms
	if got := r.origin(7); got != "" {
		t.Errorf("origin without terms: %q", got)
	}
	r.led(2, "a")
	r.begin(2, 10)
	r.led(5, "c") // known before the rest of term 3 is applied
	r.begin(3, 20)
	r.begin(5, 30)
	r.begin(5, 35) // a term begins only once
	for v, want := range map[attune.Version]string{
		10: "", // before the first known term
		11: "a", 20: "a",
		21: "", 30: "", // the leader of that term is unknown
		31: "c", 36: "c", 1000: "c",
	} {
		if got := r.origin(v); got != want {
			t.Errorf("version %d was issued by %q, want %q", v, got, want)
		}
	}
	r.led(3, "b") // its leader becomes known late
	if got := r.origin(25); got != "b" {
		t.Errorf("version 25 was issued by %q, want b", got)
	}
	for term := range uint64(3 * maxTerms) {
		r.begin(term+6, attune.Version(100+10*term))
		r.led(term+6, "x")
		if len(r.all) > maxTerms {
			t.Fatalf("%d terms are stored", len(r.all))
		}
	}
	if old, new := r.origin(105), r.origin(100+10*3*maxTerms); old != "" || new != "x" {
		t.Errorf("%q %q", old, new)
	}
	r.led(1, "old") // older than all stored terms, and the list is full
	if len(r.all) > maxTerms || r.origin(100+10*3*maxTerms) != "x" {
		t.Error("an old term displaced a newer one")
	}
}
