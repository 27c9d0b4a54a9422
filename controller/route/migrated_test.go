package route

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
)

// A controller with an outdated map would have the source acknowledge a write that the next piece deletes.
func TestSourceRefusesTheKeysOfEarlierPieces(t *testing.T) {
	one := keyspace.Keyspace{Shards: 1}
	spaces := placement.Spaces{{Keyspace: one, First: 2, Moved: placement.Slots / 2}, {Keyspace: one, First: 1}}
	m := &placement.Map{Version: 2, Spaces: spaces, Pieces: &placement.Pieces{}, Migration: &placement.Migration{Spaces: spaces}}
	source, target := &shard.Shard{Number: 1}, &shard.Shard{Number: 2}
	table := &Table{Map: m, Root: source}
	for i := range 20 {
		key := attune.Key{Text: fmt.Append(nil, "k", i), Hash: attune.KeyHash{1, 1}}
		set, stray := []attune.Op{{Verb: attune.Set, Key: key}}, []attune.Op{{Verb: attune.Delete, Mode: attune.Copy, Key: key}}
		if hasMoved := spaces.Of(key.Text).First == target.Number; table.migrated(source, set) != hasMoved {
			t.Errorf("%s has moved: %v, but the source does not say so", key.Text, hasMoved)
		}
		if table.migrated(source, stray) || table.migrated(target, set) {
			t.Errorf("the deletion of a stray item, or a write after a peer's cutover, is refused for %s", key.Text)
		}
	}
}
