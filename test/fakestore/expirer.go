package fakestore

import (
	"context"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// Expirer is a backend that notes until when it is to keep each record.
type Expirer struct {
	*Remote
	now         func() int64 // unix milliseconds
	Noting      sync.Mutex   // guards Until, Renewals and Measurement
	Until       map[attune.KeyHash]int64
	Renewals    int
	Down        bool
	DownFor     map[attune.KeyHash]bool // the writes of these keys fail
	Measurement kvadapter.Measurement
}

// NewExpirer returns an empty Expirer with a clock in unix milliseconds.
func NewExpirer(now func() int64) *Expirer {
	return &Expirer{Remote: &Remote{Store: NewStore()}, now: now, Until: map[attune.KeyHash]int64{}}
}

var _ kvadapter.Managed = (*Expirer)(nil)

func (k *Expirer) Write(ctx context.Context, w *kvadapter.Write) error {
	if k.Down || k.DownFor[w.Key.Hash] {
		return kvadapter.ErrUnavailable
	}
	k.Noting.Lock()
	defer k.Noting.Unlock()
	switch {
	case w.Key.Text == nil, w.UpTo != 0 && k.Recs[w.Key.Hash].Stamp.Version > w.UpTo:
		return nil
	case w.Kind == kvadapter.Delete:
		return k.Delete(ctx, w.Key)
	case w.Kind == kvadapter.Renew:
		k.Renewals++
		if _, there := k.Recs[w.Key.Hash]; !there {
			return kvadapter.ErrNotFound
		}
	default:
		if err := k.Put(ctx, w.Key, w.Record); err != nil {
			return err
		}
	}
	k.Until[w.Key.Hash] = k.now() + w.Keep.Milliseconds()
	if w.Keep == 0 {
		k.Until[w.Key.Hash] = 1 << 62
	}
	return nil
}

func (k *Expirer) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		errs[i] = k.Write(ctx, &writes[i])
	}
}

func (k *Expirer) Sift(ctx context.Context, wanted func([]byte) bool, fn func([]byte, kvadapter.Stamp, int) bool) error {
	if k.Down {
		return kvadapter.ErrUnavailable
	}
	return (&Memory{Store: k.Store}).Scan(ctx, func(key []byte, stamp kvadapter.Stamp, size int) bool {
		return !wanted(key) || fn(key, stamp, size)
	})
}

func (k *Expirer) Keys(ctx context.Context, fn func([]byte) bool) error {
	return k.Scan(ctx, func(key []byte, _ kvadapter.Stamp, _ int) bool { return fn(key) })
}

func (k *Expirer) Items(context.Context) (int64, error) { return 0, kvadapter.ErrNoStats }

func (k *Expirer) Takes(attune.Key, int) error { return nil }

func (k *Expirer) Restarts() int64 { return 0 }

func (k *Expirer) Scan(ctx context.Context, fn func([]byte, kvadapter.Stamp, int) bool) error {
	return k.Sift(ctx, func([]byte) bool { return true }, fn)
}

func (k *Expirer) Measure(context.Context, time.Duration) (kvadapter.Measurement, error) {
	return k.Measured(), nil
}

func (k *Expirer) Measured() kvadapter.Measurement {
	k.Noting.Lock()
	defer k.Noting.Unlock()
	return k.Measurement
}

func (k *Expirer) Cost() kvadapter.Cost {
	return func(key, value int) int64 { return int64(key+value) + RecordBytes }
}

func (k *Expirer) Pin() func() { return func() {} }

func (k *Expirer) Probe(ctx context.Context, wanted []kvadapter.Expected, errs []error) {
	for i, w := range wanted {
		errs[i] = nil
		if rec, err := k.Store.Get(ctx, w.Key, nil); err != nil || rec.Stamp != w.Stamp {
			errs[i] = kvadapter.ErrNotFound
		}
	}
}
