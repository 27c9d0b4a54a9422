package login

import (
	"fmt"
	"testing"
	"time"
)

func TestFailuresOfOneUserAreBoundedAndHideNoOther(t *testing.T) {
	var f loginFailures
	now := time.Now()
	for range lastingFailures {
		now = now.Add(lastingFailure)
		for i := range 10 * maxStreaks {
			f.note("app/shop", fmt.Sprint("host", i), now)
		}
		f.note("app/blog", "web1", now)
	}
	if during := f.lasting(now); len(during["app/shop"]) != maxStreaks || len(during["app/blog"]) != 1 {
		t.Errorf("the failing logins are %v", during)
	}
	if after := f.lasting(now.Add(2 * forgetFailure)); len(after)+len(f.byUser) != 0 {
		t.Errorf("later they are %v, and %d users are remembered", after, len(f.byUser))
	}
}
