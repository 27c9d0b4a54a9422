package hlc

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
)

func testClock() *Clock { return System(1, time.Now()) }

// Versions increase even if the clock stops, steps back, or is behind the key's version.
func TestVersionsOnlyGrow(t *testing.T) {
	c := testClock()
	now := time.Now().UnixMilli()
	var last attune.Version
	for i := range 100_000 {
		switch rand.N(1000) {
		case 0:
			now += rand.Int64N(1 << 20)
		case 1:
			now -= rand.Int64N(1 << 20)
		}
		prior := attune.Version(0)
		switch i % 1000 {
		case 1:
			prior = last + attune.Version(rand.Uint64N(1<<40))
		case 2:
			prior = attune.AnyVersion
		}
		v := c.Next(now, prior)
		if v <= last || (prior != attune.AnyVersion && v <= prior) {
			t.Fatalf("%d after %d, over %d", v, last, prior)
		}
		if uint64(v)&(1<<NodeBits-1) != c.Node {
			t.Fatalf("%d is not of node %d", v, c.Node)
		}
		last = v
	}
}

func TestVersionsTellTheTime(t *testing.T) {
	c := testClock()
	const now = 1800000000123
	for i := range uint64(1<<counterBits + 5) {
		v := c.Next(now, 0)
		ms, counter := int64(v>>(NodeBits+counterBits))+epoch, uint64(v)>>NodeBits&(1<<counterBits-1)
		wantMS, want := now+int64(i>>counterBits), i&(1<<counterBits-1)
		if ms != wantMS || counter != want {
			t.Fatalf("version %d: %d ms, counter %d, want %d, %d", i, ms, counter, wantMS, want)
		}
	}
	if v := testClock().Next(0, 0); v == 0 || v == attune.AnyVersion {
		t.Errorf("a wall clock of 1970 gives version %d", v)
	}
}

// Of two consecutive writes on two controllers the later one is newer, even within one millisecond,
// regardless of when each controller started.
func TestVersionsTellFractionsOfAMillisecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(25 * 365 * 24 * time.Hour) // past the epoch
		a := testClock()
		time.Sleep(12345678 * time.Nanosecond)
		b := testClock()
		for i := range 100 {
			first, second := a, b
			if i%2 == 1 {
				first, second = b, a
			}
			was := first.Stamp(first.Mono(), 0)
			time.Sleep(20 * time.Microsecond)
			if is := second.Stamp(second.Mono(), 0); is <= was {
				t.Errorf("write %d has version %d, and 20 µs later another one %d", i, was, is)
			}
		}
		if ms := Millis(a.Stamp(a.Mono(), 0)); ms != time.Now().UnixMilli() {
			t.Errorf("%d is not the time", ms)
		}
	})
}

func TestVersionsAreUnique(t *testing.T) {
	c := testClock()
	const workers, each = 4, 5000
	lists := make([][]attune.Version, workers)
	var wait sync.WaitGroup
	for w := range lists {
		wait.Go(func() {
			for range each {
				lists[w] = append(lists[w], c.Next(c.Now(), 0))
			}
		})
	}
	wait.Wait()
	seen := map[attune.Version]bool{}
	for _, list := range lists {
		for i, v := range list {
			if seen[v] || (i > 0 && v <= list[i-1]) {
				t.Fatalf("version %d again", v)
			}
			seen[v] = true
		}
	}
}

func TestNowIsMonotonic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testClock()
		start := c.Now()
		time.Sleep(1500 * time.Millisecond)
		if d := c.Now() - start; d != 1500 {
			t.Errorf("%d ms passed, want 1500", d)
		}
	})
}

func TestCorrect(t *testing.T) {
	for name, c := range map[string]struct {
		offsets []int64
		want    Correction
		skewed  bool
	}{
		"alone":                      {nil, Correction{}, false},
		"behind: forward at once":    {[]int64{3000, 3100}, Correction{Stepped: 3000}, false},
		"ahead: back slowly":         {[]int64{-3000, -3100}, Correction{Skew: -3000, Slewed: -slewStep}, false},
		"ahead by a digest's delay":  {[]int64{-400, -400}, Correction{Skew: -400}, false},
		"ahead by more than maxSkew": {[]int64{-6000, -6000}, Correction{Skew: -6000}, true},
		"one peer of two is wrong":   {[]int64{0, 3_600_000}, Correction{}, false},
		"the only peer differs":      {[]int64{3_600_000}, Correction{}, false},
	} {
		clock := New(1, epoch+10_000, func() time.Duration { return 0 })
		was := clock.Now()
		did := clock.Correct(c.offsets, 5*time.Second)
		if moved := clock.Now() - was; did != c.want || clock.Skewed() != c.skewed || moved != did.Stepped+did.Slewed {
			t.Errorf("%s: %+v, moved by %d ms, skewed: %v", name, did, moved, clock.Skewed())
		}
	}
}
