package replica

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// A transfer of what the replica has already changes nothing but Received.
func TestTransferShowsItsProgress(t *testing.T) {
	const n = 100
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	r := Open(Options{Backend: backend})
	for i := range n {
		text := fmt.Append(nil, i)
		c := attune.Change{Key: attune.Key{Text: text, Hash: r.Hash(text)}, Item: attune.Item{Value: text, Size: len(text)}}
		c.Stamp(1)
		if applied, err := r.Apply(&c); !applied {
			t.Fatal(err)
		}
	}
	snapshot, err := r.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	var state bytes.Buffer
	if err := snapshot.WriteState(t.Context(), &state); err != nil {
		t.Fatal(err)
	}
	if err := r.Transfer.ReadState(t.Context(), &state); err != nil || r.Index.Received() != 2*n {
		t.Errorf("received %d entries and records, want %d: %v", r.Index.Received(), 2*n, err)
	}
}
