package values

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/fakestore"
)

// slowListing is an empty backend that takes a second to list.
type slowListing struct {
	*fakestore.Expirer
	begun chan time.Time
}

func (b slowListing) Sift(context.Context, func([]byte) bool, func([]byte, kvadapter.Stamp, int) bool) error {
	b.begun <- time.Now()
	time.Sleep(time.Second)
	return nil
}

// Shards with many orphans list their servers one after the other. An urgent sweep and a full backend do not wait for that.
func TestShardsSweepInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		backend, turns, start := slowListing{Expirer: fakestore.NewExpirer(nil), begun: make(chan time.Time, 100)}, NewSweepTurns(), time.Now()
		var running sync.WaitGroup
		var cleaners []*cleaner
		for range 5 {
			st, _ := open(t, Options{Backend: backend, SweepTurns: turns})
			c := &st.(*servers).cleaner
			cleaners = append(cleaners, c)
			sleep.Wake(c.orphaned)
			running.Go(func() { c.runExpirer(ctx) })
			synctest.Wait()
		}
		time.Sleep(2 * time.Second)
		cleaners[3].sweepNow()
		time.Sleep(time.Second)
		cleaners[4].backendFull()
		running.Wait()
		var seconds []int
		for range 5 {
			seconds = append(seconds, int((<-backend.begun).Sub(start).Seconds()))
		}
		if want := []int{0, 2, 3, 11, 22}; !slices.Equal(seconds, want) {
			t.Errorf("sweeps have begun after %v s, want %v", seconds, want)
		}
	})
}
