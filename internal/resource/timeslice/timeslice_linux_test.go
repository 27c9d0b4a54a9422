package timeslice

import (
	"math"
	"os"
	"runtime"
	"slices"
	"sync"
	"testing"
)

// onOneThread enables Yield, with one thread for all goroutines.
func onOneThread(t *testing.T) {
	threads := runtime.GOMAXPROCS(1)
	t.Cleanup(func() {
		enabled.Store(nil)
		runtime.GOMAXPROCS(threads)
	})
	if err := Enable(); err != nil {
		t.Fatal(err)
	}
}

// endSlice stands for work that uses up a slice, so that the tests do not depend on the clock.
func endSlice() {
	enabled.Load().sliceEnd.Store(0)
	Yield()
}

// slicesUntilRead returns how often yield is called before a waiting goroutine has read a message. It is a median, as the
// runtime's monitor polls, too, at any moment.
func slicesUntilRead(t *testing.T, yield func()) int {
	const messages, most = 201, 20
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	counts := make([]int, messages)
	for i := range counts {
		read := make(chan error, 1)
		go func() {
			_, err := r.Read(make([]byte, 1))
			read <- err
		}()
		for range most {
			runtime.Gosched() // the reader begins to wait
		}
		if _, err := w.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		for ; len(read) == 0 && counts[i] < most; counts[i]++ {
			yield()
		}
		if err := <-read; err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(counts)
	return counts[messages/2]
}

func TestAMessageWaitsForOneSlice(t *testing.T) {
	onOneThread(t)
	if n := slicesUntilRead(t, endSlice); n > 1 {
		t.Errorf("a message waits for %d slices, want 1", n)
	}
	if n := slicesUntilRead(t, runtime.Gosched); n <= 1 {
		t.Errorf("Gosched lets a message through after %d slices, so this test shows nothing", n)
	}
}

func TestOnlyTheEndOfASliceCostsAPoll(t *testing.T) {
	onOneThread(t)
	s, polls := enabled.Load(), 0
	s.awaitPoll = func() { polls++ }
	endSlice()
	if end := s.sliceEnd.Load(); polls != 1 || end < int64(Length) {
		t.Errorf("after a slice there are %d polls, and the next one ends at %d ns", polls, end)
	}
	s.sliceEnd.Store(math.MaxInt64)
	Yield()
	if polls != 1 {
		t.Error("Yield has polled within a slice")
	}
}

func TestWorkersTakeTurns(t *testing.T) {
	onOneThread(t)
	const workers, each = 4, 1000
	order := make(chan int, workers*each)
	var working sync.WaitGroup
	for id := range workers {
		working.Go(func() {
			for range each {
				endSlice()
				order <- id
			}
		})
	}
	working.Wait()
	var had [workers]int
	for range workers * each / 2 {
		had[<-order]++
	}
	if slices.Min(had[:]) < each/4 {
		t.Errorf("the first half of the slices was divided as %v", had)
	}
}
