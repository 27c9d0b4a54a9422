package failure

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write the list of errors in docs/reference/errors.md anew")

func TestOutcomeOf(t *testing.T) {
	for text, want := range map[string]Outcome{
		"no quorum: too few controllers can reach each other":            NotExecuted,
		"not ready: for a reason of another release":                     NotExecuted,
		"disk is full: /var/lib/attune has 127 MiB left":                 NotExecuted,
		"not executed: the key is changing over to another shard; retry": NotExecuted,
		"not executed: a prefix must have 1 to 237 bytes":                Refused,
		"backend overloaded: write rejected, retry later":                Refused,
		"backend overloaded":                Unknown,
		"timed out; the outcome is unknown": Unknown,
		"timed out":                         Unknown,
		"backend unavailable: not executed is what a server said to attune": Unknown,
		"": Unknown,
	} {
		if got := OutcomeOf(text); got != want {
			t.Errorf("%q has outcome %d, want %d", text, got, want)
		}
	}
}

// A text that began one of another outcome would give that outcome to a text with details.
func TestNoEntryHidesAnUnknownOutcome(t *testing.T) {
	for _, f := range catalogue {
		for _, longer := range catalogue {
			if f != longer && strings.HasPrefix(longer.Text, f.Text) && longer.Outcome == Unknown {
				t.Errorf("%q begins %q", f.Text, longer.Text)
			}
		}
	}
}

func TestListInTheDocs(t *testing.T) {
	const page, head = "../../../docs/reference/errors.md", "| `SERVER_ERROR` ... | executed | the Go client tries another controller |\n|---|---|---|\n"
	columns := map[Outcome]string{NotExecuted: "no | yes", Refused: "no | for a read", Unknown: "perhaps | for a read"}
	var rows strings.Builder
	for _, f := range catalogue {
		fmt.Fprintf(&rows, "| `%s` | %s |\n", f.Text, columns[f.Outcome])
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), head)
	_, after, _ := strings.Cut(rest, "\n\n")
	want := before + head + rows.String() + "\n" + after
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Error("the list is out of date: run go test ./internal/report/failure -rewrite")
	}
}

// The manual tells programs to retry a write after these beginnings.
func TestNoWriteIsExecutedAfterASafeBeginning(t *testing.T) {
	for _, safe := range []string{"not executed", "no quorum", "not ready", "nothing was done", "clock skew"} {
		for _, f := range catalogue {
			if strings.HasPrefix(f.Text, safe) && f.Outcome == Unknown {
				t.Errorf("%q begins with %q, but may have been executed", f.Text, safe)
			}
		}
	}
}
