package writebehind

import (
	"context"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
)

// overdue is a context whose deadline has passed, and whose timer has not fired yet.
type overdue struct{ context.Context }

func (overdue) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func TestLoadTimesOutWithAnErrorForClients(t *testing.T) {
	q := New(Options{Backend: new(servers)})
	defer q.Close()
	got := q.Load(overdue{t.Context()}, keyOf("a"), Got{Stored: 1}, nil)
	if got.Err == nil || failure.Find(got.Err.Error()) == nil {
		t.Errorf("the error %v is not in the catalogue", got.Err)
	}
}
