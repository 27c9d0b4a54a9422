package usage

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	sent := Report{Source: Source{"web1", "[::1]:11211"}, Version: "v0.11.0+0123abc", Interval: 5000, Owed: 1, Commands: 7, Hits: 2}
	sent.Latencies[Buckets-1] = 7
	if got, err := Parse(sent.Encode()); got != sent || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, sent)
	}
	got, err := Parse([]byte(`{"interval_ms":1,"application":"blog","machine":"<b>\u001b[2J\u202e\t\"é"}`))
	if want := "?b??[2J????"; got.Machine != want || err != nil {
		t.Errorf("the machine is %q, want %q: %v", got.Machine, want, err)
	}
	for _, invalid := range []string{
		``, `null`, `[]`, `{}`, `{"interval_ms":-1}`, `{"interval_ms":600001}`, `{"interval_ms":1,"failed":-1}`, `{"interval_ms":1,"hits":1.5}`,
		`{"interval_ms":1,"owed":1099511627777}`, `{"interval_ms":1,"latencies":[0,1099511627777]}`, `{"interval_ms":1}{}`,
		`{"interval_ms":1,"machine":"` + strings.Repeat("m", maxEncoded) + `"}`,
	} {
		if r, err := Parse([]byte(invalid)); err == nil {
			t.Errorf("%.50s is taken as %+v", invalid, r)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add((&Report{Source: Source{"web1", "/run/a.sock"}, Version: "v1", Interval: 5000, Commands: 1}).Encode())
	f.Add([]byte(`{"interval_ms":1,"machine":"\r\n<script>\ud800","latencies":[1,2,18446744073709551615]}`))
	plain, oneLine := regexp.MustCompile(`^[A-Za-z0-9._+:/@\[\]?-]{0,80}$`), regexp.MustCompile(`^[ -~]+$`)
	f.Fuzz(func(t *testing.T, encoded []byte) {
		r, err := Parse(encoded)
		if err != nil {
			if !oneLine.MatchString(err.Error()) {
				t.Fatalf("the error is %q", err)
			}
			return
		}
		for _, text := range []string{r.Machine, r.Listen, r.Version} {
			if !plain.MatchString(text) {
				t.Fatalf("a text is %q", text)
			}
		}
		if r.Interval < 1 || max(r.Owed, r.Commands, r.Failed, r.Hits, r.Misses, r.Cached, slices.Max(r.Latencies[:])) > maxCount {
			t.Fatalf("a number is out of range: %+v", r)
		}
		if again, err := Parse(r.Encode()); again != r || err != nil {
			t.Fatalf("%+v becomes %+v, %v", r, again, err)
		}
	})
}
