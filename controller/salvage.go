package controller

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/files/snapshot"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// Salvage writes the readable items of an unused data directory to w as a snapshot, whose header names version as the
// release. With pebble, dir may be the directory of the backend, or a damaged store that was set aside in it. spec is
// the URL of the backend; if it is empty, Salvage looks for the values in the default location relative to the data
// directory. report is called with the damage that was found, before anything is written.
func Salvage(ctx context.Context, dir, spec, version string, w io.Writer, report func(damages []string)) error {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		return err
	}
	dir, values, err := locate(dir, spec)
	if err != nil {
		return err
	}
	s, err := consistency.Salvage(dir, func(o replica.Options) *replica.Replica {
		o.Backend = backend
		return replica.Open(o)
	})
	if err != nil {
		return err
	}
	if values != "" {
		damages, err := kvadapter.EachSalvaged(values, func(text []byte, rec kvadapter.Record) error {
			if rec.Stamp.Gen != s.Gen {
				return nil
			}
			if len(rec.Value) >= kvadapter.Large { // the replica keeps a Large value without copying it
				rec.Value = bytes.Clone(rec.Value)
			}
			// The index is authoritative: values that it does not refer to were deleted or replaced.
			it := attune.Item{Stored: rec.Stamp.Version, Value: rec.Value}
			return s.Replica.Values.Restore(ctx, attune.Key{Text: text, Hash: s.Replica.Hash(text)}, it)
		})
		if err != nil {
			return err
		}
		s.Missing = append(s.Missing, damages...)
	}
	shards, _ := filepath.Glob(filepath.Join(dir, "shard-*")) // the pattern is valid
	for _, other := range shards {
		if filepath.Base(other) != kvadapter.ShardDir(0) { // that one has the map, and no items
			s.Missing = append(s.Missing, "the items of another shard are not included: salvage "+other+", too")
		}
	}
	report(s.Missing)
	save, err := s.Replica.Transfer.Save(s.Clock, 0)
	if err != nil {
		return err
	}
	defer save.Close()
	out, err := snapshot.NewWriter(w, &snapshot.Header{
		Node: s.Node, Level: "salvaged", Software: version, Clock: s.Clock, Time: s.Time.UnixMilli(),
	})
	if err != nil {
		return err
	}
	err = save.Each(ctx, func(key []byte, it attune.Item) error { return out.Add(recordOf(key, &it)) })
	if err != nil {
		return err
	}
	return out.Close(save.Missing())
}

// locate returns the directory of the index, and the directory of the pebble store with the values. values is "" if
// there is no such store.
func locate(dir, spec string) (index, values string, err error) {
	if spec != "" {
		values, _ = kvadapter.PebbleDir(spec)
		if values == "" {
			return "", "", fmt.Errorf("backend %q: want pebble:///dir", spec)
		}
	}
	has := func(name ...string) bool {
		found, _ := filepath.Glob(filepath.Join(name...)) // the pattern is valid
		return len(found) > 0
	}
	index = dir
	for _, beside := range []string{"state", "../state"} {
		if !has(index, "identity*") && has(dir, beside, "identity*") {
			index = filepath.Join(dir, beside)
		}
	}
	for _, above := range []string{"..", "../.."} {
		if values == "" && has(index, above, "bytes", "*.sst") {
			values = filepath.Join(index, above)
		}
	}
	return index, values, nil
}

func recordOf(key []byte, it *attune.Item) *snapshot.Record {
	return &snapshot.Record{Key: key, Value: it.Value, Flags: it.Flags, Expires: it.Expires, Stale: it.Stale, Leased: it.Leased}
}
