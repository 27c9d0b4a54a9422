package repair

import (
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
)

func tallyOf(answers string) (t tally) {
	votes := map[string]values.Vote{
		"silent": values.VoteUnknown, "has": values.VoteHas, "by-key": values.VoteByKey,
		"newer": values.VoteSuperseded, "missing": values.VoteMissing, "evicted": values.VoteEvicted,
	}
	for answer := range strings.FieldsSeq(answers) {
		switch answer {
		case "absent":
			t.absent++
		case "former":
			t.former = true
		case "lasting":
			t.lasting = true
		default:
			t.votes[votes[answer]]++
		}
	}
	return t
}

func TestVerdicts(t *testing.T) {
	// In memory or on disk; on servers with eviction = none; on servers with a policy that evicts.
	backends := [3]rules{{evicts: true}, {servers: true}, {servers: true, evicts: true}}
	type byBackend = [3]Verdict
	always := func(v Verdict) byBackend { return byBackend{v, v, v} }
	for _, row := range []struct {
		answers         string
		gossip, ordered byBackend
	}{
		{"missing", always(Lost), always(Lost)},
		{"missing missing missing", always(Lost), always(Lost)},
		{"missing evicted evicted", always(Lost), always(Lost)},
		{"evicted evicted has", always(Found), always(Found)},
		{"missing newer has", always(Found), always(Found)},
		{"evicted evicted newer", always(Superseded), always(Superseded)},
		{"missing absent newer", always(Superseded), always(Superseded)},
		{"missing missing absent", always(Unreachable), always(Unknown)},
		{"missing missing absent lasting", always(Unreachable), byBackend{Lost, Unknown, Lost}},
		{"missing former lasting", always(Unreachable), byBackend{Lost, Unknown, Lost}},
		{"missing absent lasting", always(Unreachable), always(Unknown)},
		{"missing missing missing silent absent lasting", byBackend{Unknown, Late, Late}, always(Unknown)},
		{"missing evicted absent", always(Unreachable), always(Unknown)},
		{"evicted absent absent", always(Unreachable), always(Unknown)},
		{"evicted absent", always(Unreachable), always(Unknown)},
		{"missing missing former", always(Unreachable), always(Unknown)},
		{"missing evicted former", byBackend{Unreachable, Unreachable, Lost}, byBackend{Unknown, Unknown, Lost}},
		{"missing missing by-key", always(Unreachable), always(Unknown)},
		{"missing missing silent", byBackend{Unknown, Late, Late}, always(Unknown)},
		{"missing absent silent", byBackend{Unknown, Late, Late}, always(Unknown)},
		{"silent silent silent", always(Unknown), always(Unknown)},
		{"silent absent absent", always(Unknown), always(Unknown)},
		{"evicted evicted absent", always(Unreachable), byBackend{Unknown, Unknown, Lost}},
		{"evicted evicted silent", byBackend{Unknown, Late, Unreachable}, byBackend{Unknown, Unknown, Lost}},
		{"evicted evicted missing absent", always(Unreachable), always(Unknown)},
		{"evicted evicted evicted absent absent", always(Unreachable), byBackend{Unknown, Unknown, Lost}},
	} {
		for ordered, want := range map[bool]byBackend{false: row.gossip, true: row.ordered} {
			for i, r := range backends {
				r.ordered = ordered
				if got := r.judge(tallyOf(row.answers)); got != want[i] {
					t.Errorf("%s, with %+v: verdict %d, want %d", row.answers, r, got, want[i])
				}
			}
		}
	}
}

// lagging is the progress of a replica that has received nothing.
type lagging struct{}

func (lagging) Begun() uint64 { return 0 }

func (lagging) Behind(uint64, attune.Key, attune.Version) bool { return true }

// A replica that has received nothing has no vote, whatever it is asked.
func FuzzServeVotes(f *testing.F) {
	const position, record = 8, 24
	for _, size := range []int{0, position, position + 1, position + 2*record} {
		f.Add(make([]byte, size))
	}
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		f.Fatal(err)
	}
	peer := Fetcher{replica: replica.Open(replica.Options{Backend: backend}), progress: lagging{}}
	f.Fuzz(func(t *testing.T, request []byte) {
		votes, err := peer.serveVotes(t.Context(), 0, request)
		if wellFormed := len(request)%record == position; wellFormed != (err == nil) {
			t.Fatalf("a request of %d bytes: %v", len(request), err)
		}
		if err == nil && string(votes) != string(make([]byte, len(request)/record)) {
			t.Errorf("the votes are %v", votes)
		}
	})
}
