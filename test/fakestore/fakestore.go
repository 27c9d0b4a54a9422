// Package fakestore has fake backends for the tests of a replica and its parts.
package fakestore

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// Store is the least a backend can be.
type Store struct {
	Mu    sync.Mutex
	Recs  map[attune.KeyHash]kvadapter.Record
	Texts map[attune.KeyHash]string
	Bytes int64

	BeforeGet func() // may be nil
}

// NewStore returns an empty Store.
func NewStore() *Store {
	return &Store{Recs: map[attune.KeyHash]kvadapter.Record{}, Texts: map[attune.KeyHash]string{}}
}

// RecordBytes is the size of a record besides its key and value.
const RecordBytes = 32

func (s *Store) Get(_ context.Context, key attune.Key, buf []byte) (kvadapter.Record, error) {
	if s.BeforeGet != nil {
		s.BeforeGet()
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	rec, ok := s.Recs[key.Hash]
	if !ok {
		return kvadapter.Record{}, kvadapter.ErrNotFound
	}
	if len(rec.Value) < kvadapter.Large {
		rec.Value = append(buf[:0], rec.Value...)
	}
	return rec, nil
}

func (s *Store) Put(_ context.Context, key attune.Key, rec kvadapter.Record) error {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	old, ok := s.Recs[key.Hash]
	if ok {
		s.Bytes -= int64(len(old.Value))
	} else {
		s.Texts[key.Hash] = string(key.Text)
		s.Bytes += int64(len(key.Text)) + RecordBytes
	}
	s.Bytes += int64(len(rec.Value))
	if len(rec.Value) < kvadapter.Large {
		if len(old.Value) >= kvadapter.Large {
			old.Value = nil // readers may have it
		}
		rec.Value = append(old.Value[:0:cap(old.Value)], rec.Value...)
	}
	s.Recs[key.Hash] = rec
	return nil
}

func (s *Store) Delete(_ context.Context, key attune.Key) error {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if rec, ok := s.Recs[key.Hash]; ok {
		s.Bytes -= int64(len(rec.Value)) + int64(len(s.Texts[key.Hash])) + RecordBytes
		delete(s.Recs, key.Hash)
		delete(s.Texts, key.Hash)
	}
	return nil
}

func (s *Store) Close() error { return nil }

// Forget loses a key's bytes behind the replica's back.
func (s *Store) Forget(h attune.KeyHash) { _ = s.Delete(context.Background(), attune.Key{Hash: h}) }

// Memory is a backend in this process.
type Memory struct {
	*Store
	Refuse error            // of Put
	keys   []attune.KeyHash // by handle - 1; zero once it is freed
}

var _ kvadapter.Memory = (*Memory)(nil)

// NewMemory returns an empty Memory.
func NewMemory() *Memory { return &Memory{Store: NewStore()} }

func (m *Memory) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	if m.Refuse != nil {
		return m.Refuse
	}
	return m.Store.Put(ctx, key, rec)
}

func (m *Memory) Attach(kvadapter.Index) kvadapter.Records { return m }

func (m *Memory) key(h kvadapter.Handle) attune.KeyHash {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if m.keys[h-1] == (attune.KeyHash{}) {
		panic("a handle is used after Free")
	}
	return m.keys[h-1]
}

// Read returns nil if a test has deleted it.
func (m *Memory) Read(h kvadapter.Handle, buf []byte) []byte {
	rec, _ := m.Get(context.Background(), attune.Key{Hash: m.key(h)}, buf)
	return rec.Value
}

func (m *Memory) Head(h kvadapter.Handle) ([]byte, int) {
	key := m.key(h)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return []byte(m.Texts[key]), len(m.Recs[key].Value)
}

func (m *Memory) Write(h *kvadapter.Handle, key attune.Key, rec kvadapter.Record) error {
	if *h != 0 && m.key(*h) != key.Hash {
		panic("the handle of another key")
	}
	err := m.Put(context.Background(), key, rec)
	if err == nil && *h == 0 {
		m.Mu.Lock()
		defer m.Mu.Unlock()
		m.keys = append(m.keys, key.Hash)
		*h = kvadapter.Handle(len(m.keys))
	}
	return err
}

func (m *Memory) Free(h kvadapter.Handle) {
	m.Forget(m.key(h))
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.keys[h-1] = attune.KeyHash{}
}

func (m *Memory) Prefetch(h kvadapter.Handle) { m.key(h) }

func (m *Memory) Compact() bool { return false }

func (m *Memory) Unused() int64 { return 0 }

func (m *Memory) Used() int64 {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.Bytes
}

func (m *Memory) Scan(_ context.Context, fn func(key []byte, stamp kvadapter.Stamp, size int) bool) error {
	m.Mu.Lock()
	recs, texts := map[attune.KeyHash]kvadapter.Record{}, map[attune.KeyHash]string{}
	for h, rec := range m.Recs {
		recs[h], texts[h] = rec, m.Texts[h]
	}
	m.Mu.Unlock()
	for h, rec := range recs {
		if !fn([]byte(texts[h]), rec.Stamp, len(rec.Value)) {
			break
		}
	}
	return nil
}

// Remote is a backend that takes its time and sometimes fails, after the fact or
// before it.
type Remote struct {
	*Store
	Delay    time.Duration // at most, per call
	FailOnce float64       // probability
	Refuse   error         // of Put

	Gets, Multis atomic.Int64 // calls
}

var _ kvadapter.Batcher = (*Remote)(nil)

func (f *Remote) Server(attune.Key) int { return 0 }

func (f *Remote) call() (err error, happens bool) {
	if f.Delay > 0 {
		time.Sleep(rand.N(f.Delay))
	}
	if rand.Float64() < f.FailOnce {
		return kvadapter.ErrUnavailable, rand.IntN(2) == 0
	}
	return nil, true
}

func (f *Remote) Get(ctx context.Context, key attune.Key, buf []byte) (kvadapter.Record, error) {
	f.Gets.Add(1)
	if err, _ := f.call(); err != nil {
		return kvadapter.Record{}, err
	}
	return f.Store.Get(ctx, key, buf)
}

func (f *Remote) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	if f.Refuse != nil {
		return f.Refuse
	}
	err, happens := f.call()
	if happens {
		_ = f.Store.Put(ctx, key, rec)
	}
	return err
}

func (f *Remote) Delete(ctx context.Context, key attune.Key) error {
	err, happens := f.call()
	if happens {
		_ = f.Store.Delete(ctx, key)
	}
	return err
}

func (f *Remote) GetMulti(ctx context.Context, keys []attune.Key, _ bool, recs []kvadapter.Record, errs []error) {
	f.Multis.Add(1)
	err, _ := f.call()
	for i, key := range keys {
		errs[i] = err
		if err == nil {
			recs[i], errs[i] = f.Store.Get(ctx, key, nil)
		}
	}
}

func (f *Remote) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		errs[i] = kvadapter.WriteOne(ctx, f, writes[i])
	}
}
