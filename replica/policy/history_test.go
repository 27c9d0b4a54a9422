package policy

import "testing"

// write adds a byte in each millisecond from first to last.
func write(h *history, first, last uint64, held int64) {
	for now := first; now <= last; now++ {
		if h.Add(1) {
			h.Mark(now, held)
		}
	}
}

// wantAge checks that the least age at now is half of held bytes, and less than a mark more.
func wantAge(t *testing.T, h *history, now uint64, held int64) {
	t.Helper()
	if age := int64(now) - int64(h.Cutoff(held)); age < held/2 || age > held/2+held/marksPerTurnover {
		t.Fatalf("at %d, the least age in a cache of %d is %d", now, held, age)
	}
}

func TestCutoffFollowsTheSizeOfTheCache(t *testing.T) {
	var h history
	write(&h, 1, 1000, 3200)
	if !h.Cutoff(3200).Young(1) {
		t.Error("an item is old before half of the cache is written")
	}
	write(&h, 1001, 10_000, 3200)
	wantAge(t, &h, 10_000, 3200)
	wantAge(t, &h, 10_000, 9000)
	if !h.Cutoff(64).Young(10_000 - 32) {
		t.Error("a smaller cache has made a young item old")
	}
	write(&h, 10_001, 10_050, 64)
	wantAge(t, &h, 10_050, 64)
}

func TestWritesOfTheSameMillisecondAgeNothing(t *testing.T) {
	var h history
	for range 1000 {
		write(&h, 5, 5, 100)
	}
	if c := h.Cutoff(100); !c.Young(5) || c.Young(4) {
		t.Errorf("the cutoff is %d", c)
	}
}

func TestHistoryOfAPeerReplacesThatOfATransfer(t *testing.T) {
	var peer, h history
	write(&peer, 1, 10_000, 3200)
	for range 6400 { // its backend counts twice the bytes
		write(&h, 10_000, 10_000, 6400)
	}
	h.Forget()
	for range 2 {
		for _, span := range peer.Spans(3200) {
			h.Extend(span, 6400)
		}
	}
	if got, want := h.Cutoff(6400), peer.Cutoff(3200); got != want {
		t.Errorf("the cutoff is %d, want %d", got, want)
	}
}

func TestYoungItemsRankAboveOldOnes(t *testing.T) {
	const longestIdle, highestOldWorth = 1 << 42, 100
	if !isYoungWorth(youngWorth(longestIdle)) || isYoungWorth(highestOldWorth) || youngWorth(1) <= youngWorth(2) {
		t.Error("the ranks overlap, or are not in the order of use")
	}
}
