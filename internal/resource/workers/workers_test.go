package workers

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A bubble of synctest fails if a goroutine is left at its end.

func TestFunctionsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		defer p.Close()
		for range 2 { // the second time some goroutines exist
			var began atomic.Int64
			release := make(chan struct{})
			for range 3 * maxIdle {
				p.Go(func() {
					began.Add(1)
					<-release
				})
			}
			synctest.Wait()
			if began.Load() != 3*maxIdle || len(p.idle) != 0 {
				t.Errorf("%d functions have begun, and %d goroutines are idle", began.Load(), len(p.idle))
			}
			close(release)
			synctest.Wait()
			if len(p.idle) != maxIdle {
				t.Errorf("%d goroutines are kept", len(p.idle))
			}
		}
	})
}

func TestOneGoroutineServesFunctionsInARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		defer p.Close()
		for range 10 {
			p.Go(func() {})
			synctest.Wait()
		}
		if len(p.idle) != 1 {
			t.Errorf("%d goroutines", len(p.idle))
		}
	})
}

func TestCloseWaitsForFunctions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		var returned atomic.Int64
		p.Go(func() {
			time.Sleep(time.Second)
			returned.Add(1)
		})
		p.Close()
		if returned.Load() != 1 {
			t.Error("Close has not waited")
		}
		p.Go(func() { returned.Add(1) })
		synctest.Wait()
		if returned.Load() != 2 {
			t.Error("a function after Close has not run")
		}
	})
}
