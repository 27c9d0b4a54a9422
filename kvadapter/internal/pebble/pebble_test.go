package pebble_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/test/attunetest"
)

// openPebble opens a store in dir, which the caller closes; logs gets what it
// logs.
func openPebble(t *testing.T, dir, query string) (s kvadapter.Backend, logs *observer.ObservedLogs) {
	t.Helper()
	core, logs := observer.New(zapcore.WarnLevel)
	s, err := kvadapter.Open("pebble://"+dir+query, kvadapter.Log(zap.New(core)))
	if err != nil {
		t.Fatal(err)
	}
	return s, logs
}

// value is what the n-th record of a test holds.
func pebbleRecord(n, size int) kvadapter.Record {
	return kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 1, Version: attune.Version(n + 1)}, Value: storetest.Value(size, uint64(n))}
}

func putPebble(t *testing.T, s kvadapter.Backend, from, to, size int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := s.Put(t.Context(), storetest.Key(fmt.Sprint("key", i)), pebbleRecord(i, size)); err != nil {
			t.Fatal(err)
		}
	}
}

// found is how many of the first n records are there; it fails on one with other
// bytes than were put.
func found(t *testing.T, s kvadapter.Backend, n, size int) (there int) {
	t.Helper()
	for i := range n {
		rec, err := s.Get(t.Context(), storetest.Key(fmt.Sprint("key", i)), nil)
		if errors.Is(err, kvadapter.ErrNotFound) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if want := pebbleRecord(i, size); rec.Stamp != want.Stamp || string(rec.Value) != string(want.Value) {
			t.Fatalf("key %d: %d bytes with stamp %v, want %d with %v", i, len(rec.Value), rec.Stamp, len(want.Value), want.Stamp)
		}
		there++
	}
	return there
}

func closed(t *testing.T, s kvadapter.Backend) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestPebble(t *testing.T) {
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		s, _ := openPebble(t, t.TempDir(), "")
		return s
	}, storetest.Options{MaxValue: 8 << 20})
}

func TestPebbleKeepsWhatItHadWhenItWasClosed(t *testing.T) {
	dir := t.TempDir()
	s, _ := openPebble(t, dir, "")
	putPebble(t, s, 0, 1000, 100)
	if err := s.Delete(t.Context(), attune.Key{Hash: storetest.Key("key7").Hash}); err != nil {
		t.Fatal(err)
	}
	closed(t, s)
	s, logs := openPebble(t, dir, "")
	defer closed(t, s)
	if n := found(t, s, 1000, 100); n != 999 {
		t.Errorf("%d records are there, want 999", n)
	}
	if logs.Len() != 0 {
		t.Errorf("it complains: %v", logs.All())
	}
}

func TestPebbleReadsItsURLStrictly(t *testing.T) {
	dir := t.TempDir()
	for _, test := range []struct{ spec, want string }{
		{"pebble://", "absolute path"},
		{"pebble://relative/dir", "absolute path"},
		{"pebble://" + dir + "?cash=1MiB", `no option is called "cash"`},
		{"pebble://" + dir + "?cache=much", `cache: want a size such as 64MiB or 1GiB, have "much"`},
		{"pebble://" + dir + "?reserve=1,5GiB", `reserve: want a size such as 64MiB or 1GiB, have "1,5GiB": a decimal point is written as in 1.5GiB`},
		{"pebble://" + dir + "?cache=", "cache: want a size"},
		{"pebble://" + dir + "?cache=1KiB", "at least 1MiB"},
		{"pebble://" + dir + "?cache=1MiB&cache=2MiB", "2 times"},
		{"pebble://" + dir + "?reserve=-1", "reserve: want a size"},
		{"pebble://" + dir + "?size=500", "size: want at least 64MiB"},
		{"pebble://" + dir + "?reserve=0", "reserve: want at least 16MiB"},
		{"pebble://" + dir + "?%zz", "invalid URL escape"},
	} {
		b, err := kvadapter.Open(test.spec)
		if err == nil {
			t.Errorf("%s is opened", test.spec)
			closed(t, b)
			continue
		}
		if !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), test.spec) {
			t.Errorf("%s: %v; want it named, and %q", test.spec, err, test.want)
		}
	}
	for _, query := range []string{"", "?cache=1MiB", "?cache=1MiB&reserve=16MiB"} {
		s, _ := openPebble(t, dir, query)
		closed(t, s)
	}
}

func TestPebbleDirectoryIsUsedByOne(t *testing.T) {
	dir := t.TempDir()
	s, _ := openPebble(t, dir, "")
	defer closed(t, s)
	if b, err := kvadapter.Open("pebble://" + dir); err == nil {
		t.Error("two have it")
		closed(t, b)
	} else if !strings.Contains(err.Error(), "another process") {
		t.Errorf("%v: does not mention the other process", err)
	}
	if aside, _ := filepath.Glob(filepath.Join(dir, "corrupt-*")); len(aside) != 0 {
		t.Errorf("the files of the other were moved to %v", aside)
	}
}

// TestPebbleGivesUpWhatADamagedFileHas: its range of keys is lost, and the backend continues, also
// with writes to that range.
func TestPebbleGivesUpWhatADamagedFileHas(t *testing.T) {
	for _, test := range []struct {
		what   string
		damage func(file string) error
	}{
		{"rubbish in the middle", scramble},
		{"too short", func(file string) error { return os.Truncate(file, 10) }},
		{"missing", os.Remove},
	} {
		t.Run(test.what, func(t *testing.T) {
			dir := t.TempDir()
			s, _ := openPebble(t, dir, "")
			putPebble(t, s, 0, 1000, 100)
			closed(t, s)
			files, err := filepath.Glob(filepath.Join(dir, "bytes", "*.sst"))
			if err != nil || len(files) == 0 {
				t.Fatalf("no files: %v", err)
			}
			for _, file := range files {
				if err := test.damage(file); err != nil {
					t.Fatal(err)
				}
			}
			s, logs := openPebble(t, dir, "")
			if n := found(t, s, 1000, 100); n == 1000 {
				t.Error("nothing was damaged")
			}
			if logs.FilterMessageSnippet("is damaged").Len() == 0 {
				t.Errorf("not logged: %v", logs.All())
			}
			// Values from peers are stored, though the damaged file covered their range.
			attunetest.Eventually(t, "the file is given up", func() bool {
				putPebble(t, s, 0, 1000, 100)
				return found(t, s, 1000, 100) == 1000 && given(s) > 0
			})
			if n := s.(kvadapter.SelfRepairer).Damages(); n != given(s) {
				t.Errorf("%d damages, of %d files", n, given(s))
			}
			closed(t, s)
			s, _ = openPebble(t, dir, "")
			defer closed(t, s)
			if n := found(t, s, 1000, 100); n != 1000 {
				t.Errorf("%d records are there after they were put again, want 1000", n)
			}
		})
	}
}

// TestPebbleKeepsWhatIsAroundDamage in a file, and concurrent writes to its range.
func TestPebbleKeepsWhatIsAroundDamage(t *testing.T) {
	const records = 2000
	dir := t.TempDir()
	s, _ := openPebble(t, dir, "")
	putPebble(t, s, 0, records, 100)
	closed(t, s)
	files, err := filepath.Glob(filepath.Join(dir, "bytes", "*.sst"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	raw, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	raw[len(raw)/3] ^= 1
	if err := os.WriteFile(files[0], raw, 0o600); err != nil {
		t.Fatal(err)
	}
	s, _ = openPebble(t, dir, "")
	var reading sync.WaitGroup
	replaced, stop := context.WithCancel(t.Context())
	defer stop()
	for range 4 {
		reading.Go(func() {
			for replaced.Err() == nil {
				if _, err := s.Get(context.Background(), storetest.Key("key0"), nil); err != nil {
					t.Errorf("an intact record, while its file is replaced: %v", err)
					return
				}
			}
		})
	}
	there := found(t, s, records, 100)
	if there == records {
		t.Error("nothing was damaged")
	}
	putPebble(t, s, records, records+100, 100)
	attunetest.Eventually(t, "the file is replaced", func() bool { return given(s) > 0 })
	stop()
	reading.Wait()
	for range 2 {
		if n := found(t, s, records+100, 100); n < records*95/100+100 || n > there+100 {
			t.Errorf("%d records are there, of %d that could be read", n, there+100)
		}
		closed(t, s)
		s, _ = openPebble(t, dir, "")
	}
	if n := given(s); n != 0 {
		t.Errorf("%d damages are left", n)
	}
	closed(t, s)
}

// TestPebbleDoesWithoutFilesThatHaveNoData: those that are empty are left out by some
// programs that copy directories, and the options are not needed.
func TestPebbleDoesWithoutFilesThatHaveNoData(t *testing.T) {
	dir := t.TempDir()
	s, _ := openPebble(t, dir, "")
	putPebble(t, s, 0, 100, 100)
	closed(t, s)
	files, err := filepath.Glob(filepath.Join(dir, "bytes", "*"))
	if err != nil {
		t.Fatal(err)
	}
	removed := 0
	for _, file := range files {
		info, err := os.Stat(file)
		switch {
		case err == nil && info.Size() == 0:
			removed++
			err = os.Remove(file)
		case strings.Contains(file, "OPTIONS-"):
			err = os.Truncate(file, info.Size()/2)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	s, _ = openPebble(t, dir, "")
	defer closed(t, s)
	if n := found(t, s, 100, 100); n != 100 || removed < 2 {
		t.Errorf("%d of 100 records are there, without %d empty files", n, removed)
	}
}

// given is how many damaged files were given up.
func given(s kvadapter.Backend) (n int64) {
	for _, st := range s.(kvadapter.Statter).Stats() {
		if st.Name == "damaged_files_dropped" {
			n = st.Value
		}
	}
	return n
}

// scramble writes rubbish over a part of a file.
func scramble(file string) error {
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	for i := len(raw) / 4; i < len(raw)/2; i++ {
		raw[i] ^= 0x5a
	}
	return os.WriteFile(file, raw, 0o600)
}

// loseList removes the list of the tables of a store.
func loseList(t *testing.T, dir string) {
	t.Helper()
	lists, _ := filepath.Glob(filepath.Join(dir, "bytes", "MANIFEST-*"))
	if len(lists) == 0 {
		t.Fatal("there is no list of files")
	}
	for _, file := range lists {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
}

// TestPebbleRecoversWhatItsTablesHave if the list of them is lost, and each key's newest
// record, also if the start that does it ends at any moment.
func TestPebbleRecoversWhatItsTablesHave(t *testing.T) {
	const n = 1000
	rename := func(t *testing.T, dir, from, to string) {
		t.Helper()
		if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		what   string
		damage func(t *testing.T, dir string)
		least  int // records that are there afterwards
		told   string
	}{
		{"tables are whole", func(*testing.T, string) {}, n, "[]"},
		{"a table is damaged, too", func(t *testing.T, dir string) {
			raw, err := os.ReadFile(largestTable(t, dir))
			if err != nil {
				t.Fatal(err)
			}
			raw[len(raw)/3] ^= 1
			if err := os.WriteFile(largestTable(t, dir), raw, 0o600); err != nil {
				t.Fatal(err)
			}
		}, n * 9 / 10, "values are readable"},
		{"a table has lost its end, too", func(t *testing.T, dir string) {
			if err := os.Truncate(largestTable(t, dir), 5000); err != nil {
				t.Fatal(err)
			}
		}, 0, "all 5000 bytes are unreadable"},
		{"ended while it wrote", func(t *testing.T, dir string) {
			if err := os.MkdirAll(filepath.Join(dir, "bytes-rebuilding", "rubbish"), 0o700); err != nil {
				t.Fatal(err)
			}
		}, n, "[]"},
		{"ended before the exchange", func(t *testing.T, dir string) {
			s, _ := openPebble(t, dir, "")
			closed(t, s)
			rename(t, dir, "bytes", "bytes-rebuilt")
			if err := os.Mkdir(filepath.Join(dir, "bytes"), 0o700); err != nil {
				t.Fatal(err)
			}
		}, n, ""},
		{"ended within the exchange", func(t *testing.T, dir string) {
			s, _ := openPebble(t, dir, "")
			closed(t, s)
			rename(t, dir, "bytes", "bytes-rebuilt")
		}, n, ""},
	} {
		t.Run(test.what, func(t *testing.T) {
			dir := t.TempDir()
			s, _ := openPebble(t, dir, "")
			for round := range 3 { // older records of the same keys, in other tables
				for i := range n {
					rec := pebbleRecord(i, 100)
					if round < 2 {
						rec = kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 1, Version: rec.Stamp.Version - attune.Version(2-round)}, Value: []byte("old")}
					}
					if err := s.Put(t.Context(), storetest.Key(fmt.Sprint("key", i)), rec); err != nil {
						t.Fatal(err)
					}
				}
				if err := s.(kvadapter.Syncer).Sync(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			closed(t, s)
			loseList(t, dir)
			test.damage(t, dir)
			s, logs := openPebble(t, dir, "")
			there := 0
			for i := range n { // of a key in the damaged part, an older record may be there: the index names it not
				rec, err := s.Get(t.Context(), storetest.Key(fmt.Sprint("key", i)), nil)
				if err == nil && rec.Stamp == pebbleRecord(i, 100).Stamp {
					there++
				}
			}
			if there < test.least || (test.least < n && there == n) {
				t.Errorf("%d of %d records are there, want %d", there, n, test.least)
			}
			if test.told != "" {
				told := logs.FilterMessageSnippet("recovered the readable values").All()
				if len(told) != 1 || !strings.Contains(fmt.Sprint(told[0].ContextMap()["missing"]), test.told) {
					t.Errorf("logged %v, want %q", logs.All(), test.told)
				}
			}
			if aside, _ := filepath.Glob(filepath.Join(dir, "corrupt-*", "*")); test.told != "" && len(aside) == 0 {
				t.Error("the damaged files are gone")
			}
			closed(t, s)
			s, logs = openPebble(t, dir, "")
			if logs.Len() != 0 {
				t.Errorf("the next start complains: %v", logs.All())
			}
			closed(t, s)
			if left, _ := filepath.Glob(filepath.Join(dir, "bytes-*")); len(left) != 0 {
				t.Errorf("%v are left", left)
			}
		})
	}
}

// largestTable is the path of that of a store.
func largestTable(t *testing.T, dir string) (path string) {
	t.Helper()
	tables, _ := filepath.Glob(filepath.Join(dir, "bytes", "*.sst"))
	most := int64(0)
	for _, table := range tables {
		if info, err := os.Stat(table); err == nil && info.Size() > most {
			path, most = table, info.Size()
		}
	}
	if path == "" {
		t.Fatal("there are no tables")
	}
	return path
}

// TestPebbleNoticesADamagedListOfItsFiles: Pebble takes damage in the manifest for its end, and would
// silently lose the files listed later. Compactions may follow the last Sync; if their records are
// lost, files are missing, which is logged, too.
func TestPebbleNoticesADamagedListOfItsFiles(t *testing.T) {
	const n = 300
	for _, test := range []struct {
		what   string
		damage func(raw []byte, synced int) []byte
	}{
		{"half of it", func(raw []byte, synced int) []byte { return raw[:synced/2] }},
		{"but for its last byte", func(raw []byte, synced int) []byte { return raw[:synced-1] }},
		{"empty", func([]byte, int) []byte { return nil }},
		{"with a wrong bit at its begin", func(raw []byte, _ int) []byte { raw[9] ^= 1; return raw }},
		{"with a wrong bit at its end", func(raw []byte, synced int) []byte { raw[synced-1] ^= 128; return raw }},
	} {
		t.Run(test.what, func(t *testing.T) {
			dir := t.TempDir()
			s, _ := openPebble(t, dir, "")
			for i := range 3 {
				putPebble(t, s, i*n/3, (i+1)*n/3, 100)
				if err := s.(kvadapter.Syncer).Sync(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if got := s.(kvadapter.SelfRepairer).Damages(); got != 0 {
				t.Errorf("%d damages before any", got)
			}
			closed(t, s)
			files, err := filepath.Glob(filepath.Join(dir, "bytes", "MANIFEST-*"))
			if err != nil || len(files) == 0 {
				t.Fatalf("no manifest: %v", err)
			}
			newest := files[len(files)-1]
			raw, err := os.ReadFile(newest)
			if err != nil {
				t.Fatal(err)
			}
			var name string
			var synced int
			seal, err := os.ReadFile(filepath.Join(dir, "bytes", "attune-seal"))
			if _, bad := fmt.Sscanf(string(seal), "attune seal 1 %s %d", &name, &synced); err != nil || bad != nil || name != filepath.Base(newest) || synced > len(raw) {
				t.Fatalf("%q for %d bytes of %s: %v, %v", seal, len(raw), newest, err, bad)
			}
			if err := os.WriteFile(newest, test.damage(raw, synced), 0o600); err != nil {
				t.Fatal(err)
			}
			s, logs := openPebble(t, dir, "")
			if there := found(t, s, n, 100); there != n {
				t.Errorf("%d of %d records were recovered", there, n)
			}
			if logs.FilterMessageSnippet("files are damaged").Len() != 1 {
				t.Errorf("not logged: %v", logs.All())
			}
			if got := s.(kvadapter.SelfRepairer).Damages(); got != 1 {
				t.Errorf("%d damages, want 1", got)
			}
			putPebble(t, s, 0, n, 100)
			closed(t, s)
			s, logs = openPebble(t, dir, "")
			defer closed(t, s)
			if there := found(t, s, n, 100); there != n || logs.Len() != 0 {
				t.Errorf("%d of %d are there after they were put again: %v", there, n, logs.All())
			}
		})
	}
}

// TestPebbleSetsAsideOnce: of stores that were damaged one after the other the last is
// kept to be looked at.
func TestPebbleSetsAsideOnce(t *testing.T) {
	dir := t.TempDir()
	for range 3 {
		s, _ := openPebble(t, dir, "")
		putPebble(t, s, 0, 10, 100)
		closed(t, s)
		loseList(t, dir)
	}
	s, _ := openPebble(t, dir, "")
	defer closed(t, s)
	if there := found(t, s, 10, 100); there != 10 {
		t.Errorf("%d records are there", there)
	}
	if aside, _ := filepath.Glob(filepath.Join(dir, "corrupt-*")); len(aside) != 1 {
		t.Errorf("set aside: %v, want one", aside)
	}
}

// TestPebbleSealIsNoReasonToFail: a store without one, or with one that cannot be read,
// is opened as it is.
func TestPebbleSealIsNoReasonToFail(t *testing.T) {
	for what, damage := range map[string]func(file string) error{
		"none":     os.Remove,
		"rubbish":  scramble,
		"half":     func(file string) error { return os.Truncate(file, 20) },
		"an older": func(string) error { return nil },
	} {
		t.Run(what, func(t *testing.T) {
			dir := t.TempDir()
			s, _ := openPebble(t, dir, "")
			file := filepath.Join(dir, "bytes", "attune-seal")
			older, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			putPebble(t, s, 0, 10, 100)
			closed(t, s)
			if what == "an older" {
				err = os.WriteFile(file, older, 0o600)
			}
			err = errors.Join(err, damage(file))
			if err != nil {
				t.Fatal(err)
			}
			s, logs := openPebble(t, dir, "")
			defer closed(t, s)
			if there := found(t, s, 10, 100); there != 10 || logs.Len() != 0 {
				t.Errorf("%d of 10 are there: %v", there, logs.All())
			}
		})
	}
}

func TestPebblePutsNothingWithoutSpace(t *testing.T) {
	dir := t.TempDir()
	s, _ := openPebble(t, dir, "")
	putPebble(t, s, 0, 10, 100)
	closed(t, s)
	s, _ = openPebble(t, dir, "?reserve=1PiB")
	err := s.Put(t.Context(), storetest.Key("more"), pebbleRecord(1, 10))
	if !errors.Is(err, kvadapter.ErrFull) || !strings.Contains(err.Error(), dir) {
		t.Errorf("Put: %v, want ErrFull and the directory", err)
	}
	if n := found(t, s, 10, 100); n != 10 {
		t.Errorf("%d of 10 records are there", n)
	}
	if err := s.Delete(t.Context(), storetest.Key("key1")); err != nil {
		t.Errorf("Delete, which makes room: %v", err)
	}
	_ = s.Close() // it fails, as it cannot flush its memtable
}

// TestPebbleWaitsForAFullDisk: records put before the disk filled up are written when it has space
// again, and can be read meanwhile.
func TestPebbleWaitsForAFullDisk(t *testing.T) {
	disk := attunetest.SmallDisk(t, 64<<20)
	s, logs := openPebble(t, disk+"/store", "?reserve=16MiB")
	const n, size = 80, 100_000
	putPebble(t, s, 0, n, size)
	filler, err := os.Create(filepath.Join(disk, "filler"))
	if err != nil {
		t.Fatal(err)
	}
	defer filler.Close()
	for chunk := make([]byte, 1<<20); err == nil; {
		_, err = filler.Write(chunk)
	}
	synced := make(chan error, 1)
	go func() { synced <- s.(kvadapter.Syncer).Sync(t.Context()) }()
	attunetest.Eventually(t, "the disk is found full", func() bool { return logs.FilterMessageSnippet("disk is full").Len() > 0 })
	if there := found(t, s, n, size); there != n {
		t.Errorf("%d of %d can be read meanwhile", there, n)
	}
	select {
	case err := <-synced:
		t.Errorf("synced to a full disk: %v", err)
	default:
	}
	// A record that the store has already would be accepted in any case.
	putNew := func(i int) error { return s.Put(t.Context(), storetest.Key(fmt.Sprint("key", i)), pebbleRecord(i, 1)) }
	next := n
	attunetest.Eventually(t, "writes are refused", func() bool {
		next++
		return errors.Is(putNew(next), kvadapter.ErrFull)
	})
	if err := os.Remove(filler.Name()); err != nil {
		t.Fatal(err)
	}
	filler.Close()
	if err := <-synced; err != nil {
		t.Error(err)
	}
	// Free space is checked twice a second, and Close does not flush to a disk that counts as full.
	attunetest.Eventually(t, "writes are accepted again", func() bool { return putNew(next) == nil })
	closed(t, s)
	s, _ = openPebble(t, disk+"/store", "?reserve=16MiB")
	defer closed(t, s)
	if there := found(t, s, n, size); there != n {
		t.Errorf("%d of %d are there", there, n)
	}
}
