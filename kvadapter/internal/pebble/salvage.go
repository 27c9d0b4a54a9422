package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// A store whose list of files is damaged still has its tables, and each of them can be read alone. Without the
// list, it is unknown which tables are live, and which of two records of a key is current. The stamps resolve that:
// the record with the newest version of a key is kept, and the replica uses it only if its index names that
// version. So a deleted or replaced value does not return, whatever old tables are left in the directory, and
// Pebble's deletions need not be read.
//
// The store is written anew in a directory of its own, which then takes the place of the
// damaged one. A crash in between costs nothing: the next start begins again, or completes the
// exchange.

const (
	rebuiltName    = "bytes-rebuilt" // a complete store that is to take the place of the damaged one
	rebuildingName = "bytes-rebuilding"
	// salvageStep is the first distance by which a read skips over damage in a table, in a range of 2^64 hashes.
	salvageStep = 1 << 40
)

// rebuild replaces the damaged store at o.dir, which is moved to corrupt-TIME, by one with all
// records that can be read in its tables.
func rebuild(o pebbleOptions, log *zap.Logger) error {
	lock, err := pebble.LockDirectory(o.dir, o.fs)
	if err != nil {
		return err
	}
	parent := filepath.Dir(o.dir)
	next := o
	next.dir = filepath.Join(parent, rebuildingName)
	records, missing, err := copySalvaged(o, next, log)
	err = errors.Join(err, lock.Close())
	if err != nil {
		return fmt.Errorf("recovering the values of %s, whose files are damaged: %w", o.dir, err)
	}
	if err := o.fs.Rename(next.dir, filepath.Join(parent, rebuiltName)); err != nil {
		return err
	}
	aside, err := installRebuilt(o)
	log.Error("recovered the readable values of the backend",
		zap.Int("values", records), zap.Strings("missing", missing), zap.String("kept in", aside), zap.Error(err))
	return err
}

// installRebuilt replaces the damaged store by the rebuilt store, if a rebuilt store exists. It returns the
// directory to which the damaged store was moved.
func installRebuilt(o pebbleOptions) (aside string, err error) {
	parent := filepath.Dir(o.dir)
	rebuilt := filepath.Join(parent, rebuiltName)
	if _, err := o.fs.Stat(rebuilt); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	_, err = o.fs.Stat(o.dir)
	if err == nil {
		aside, err = setAside(o)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return aside, err
	}
	if err := o.fs.Rename(rebuilt, o.dir); err != nil {
		return aside, err
	}
	d, err := o.fs.OpenDir(parent)
	if err != nil {
		return aside, err
	}
	return aside, errors.Join(d.Sync(), d.Close())
}

// copySalvaged creates the store next, and copies into it the newest readable record of each key in the store o.
func copySalvaged(o, next pebbleOptions, log *zap.Logger) (records int, missing []string, err error) {
	if err := o.fs.RemoveAll(next.dir); err != nil {
		return 0, nil, err
	}
	s, err := startPebble(next, log)
	if err != nil {
		return 0, nil, err
	}
	missing, err = eachSalvaged(o.fs, o.dir, func(key, raw []byte) error {
		if err := s.diskSpace.Err(); err != nil {
			return fmt.Errorf("%w; or move the directory away to start empty", err)
		}
		stamp, _, _, ok := decodePebble(raw)
		if !ok {
			return nil
		}
		old, closer, err := s.db.Get(key)
		switch {
		case errors.Is(err, pebble.ErrNotFound):
			records++
		case err != nil:
			return err
		default:
			was, _, _, _ := decodePebble(old)
			if err := closer.Close(); err != nil {
				return err
			}
			if was.Gen == stamp.Gen && was.Version >= stamp.Version {
				return nil
			}
		}
		return s.db.Set(key, raw, pebble.NoSync)
	})
	return records, missing, errors.Join(err, s.Close())
}

// EachSalvaged calls fn with the records in all tables below dir, those of damaged stores included. It needs no manifest
// and changes nothing. kvadapter.EachSalvaged has the details.
func EachSalvaged(dir string, fn func(text []byte, rec base.Record) error) (missing []string, err error) {
	stores, err := filepath.Glob(filepath.Join(dir, asidePrefix+"*"))
	if err != nil {
		return nil, err
	}
	for _, store := range append(stores, filepath.Join(dir, "bytes")) {
		damages, err := eachSalvaged(vfs.Default, store, func(_, raw []byte) error {
			if stamp, text, value, ok := decodePebble(raw); ok {
				return fn(text, base.Record{Stamp: stamp, Value: value})
			}
			return nil
		})
		missing = append(missing, damages...)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return missing, err
		}
	}
	return missing, nil
}

// eachSalvaged calls fn with the records of all tables in a directory, the oldest table first.
func eachSalvaged(fs vfs.FS, dir string, fn func(key, raw []byte) error) (missing []string, err error) {
	seen := make(map[string]bool)
	for again := true; again; { // in a store that is in use, a compaction may replace tables meanwhile
		again = false
		names, err := fs.List(dir)
		if err != nil {
			return missing, err
		}
		slices.SortFunc(names, func(a, b string) int { return tableNumber(a) - tableNumber(b) })
		for _, name := range names {
			if tableNumber(name) == 0 || seen[name] {
				continue
			}
			seen[name], again = true, true
			damage, err := eachOfTable(fs, fs.PathJoin(dir, name), fn)
			if err != nil {
				return missing, err
			}
			if damage != "" {
				missing = append(missing, name+": "+damage)
			}
		}
	}
	return missing, nil
}

// tableNumber parses a table's file name. It is 0 for other files.
func tableNumber(name string) (n int) {
	if number, ok := strings.CutSuffix(name, ".sst"); ok {
		_, _ = fmt.Sscanf(number, "%d", &n) // Pebble names all tables by number
	}
	return n
}

// eachOfTable calls fn with the records of a table. damage describes the unreadable part. Errors of fn are
// returned.
func eachOfTable(fs vfs.FS, path string, fn func(key, raw []byte) error) (damage string, err error) {
	f, err := fs.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil // it was compacted
	}
	if err != nil {
		return err.Error(), nil
	}
	file, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return err.Error(), f.Close()
	}
	opts := new(pebble.Options)
	opts.EnsureDefaults()
	table, err := sstable.NewReader(context.Background(), file, opts.MakeReaderOptions())
	if err != nil {
		return fmt.Sprintf("all %d bytes are unreadable: %v", file.Size(), err), file.Close()
	}
	defer table.Close()
	total := "an unknown number of"
	if p, err := table.ReadPropertiesBlock(context.Background(), nil); err == nil {
		total = fmt.Sprint(p.NumEntries - p.NumDeletions)
	}
	n, damaged, err := readAroundDamage(make([]byte, 16), bytes.Repeat([]byte{0xff}, 17), salvageStep, fn, func(from, end []byte, fn func(key, value []byte) error) error {
		it, err := table.NewIter(sstable.NoTransforms, bytes.Clone(from), end, sstable.AssertNoBlobHandles)
		if err != nil {
			return err
		}
		for kv := it.SeekGE(from, 0); kv != nil; kv = it.Next() {
			if k := kv.Kind(); k != pebble.InternalKeyKindSet && k != pebble.InternalKeyKindSetWithDelete {
				continue
			}
			value, _, err := kv.Value(nil)
			if err == nil {
				err = fn(kv.K.UserKey, value)
			}
			if err != nil {
				return errors.Join(err, it.Close())
			}
		}
		return errors.Join(it.Error(), it.Close())
	})
	if damaged {
		damage = fmt.Sprintf("%d of %s values are readable", n, total)
	}
	return damage, err
}
