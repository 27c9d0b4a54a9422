package server

import (
	"fmt"
	"testing"
	"time"
)

func TestFailuresOfMadeUpNamesAreBounded(t *testing.T) {
	var f loginFailures
	now := time.Now()
	for range lastingFailures {
		now = now.Add(lastingFailure)
		for i := range 10 * maxStreaks {
			f.note(userAt{fmt.Sprint("app/", i), "10.0.0.1"}, now)
		}
	}
	if during, after := len(f.lasting(now)), len(f.lasting(now.Add(2*forgetFailure))); during != maxStreaks || after != 0 {
		t.Errorf("%d users are reported, and later %d", during, after)
	}
}
