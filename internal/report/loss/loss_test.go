package loss

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
)

func TestReportsCountEvenIfTheLogDropsThem(t *testing.T) {
	var c Counter
	log := zap.NewNop().WithOptions(zap.WrapCore(c.Wrap)).With(zap.Int("shard", 1))
	log.Warn("counted", Disk.Field())
	log.Error("counted", Disk.Field())
	log.Warn("not counted", zap.String("name", "disk"))
	c.Each(func(cause Cause, reports uint64) {
		if want := map[Cause]uint64{Disk: 2}[cause]; reports != want {
			t.Errorf("%s: %d reports, want %d", cause, reports, want)
		}
	})
}

func TestEachCauseIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/topics/failures.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, cause := range causes {
		if cause.Effect() == "" {
			t.Errorf("%s has no text for operators", cause)
		}
		if !strings.Contains(string(page), "\n| `"+string(cause)+"` |") {
			t.Errorf("failures.md has no row for %s", cause)
		}
	}
}

func TestOldReportsAreNotRecent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Counter
		log := zap.NewNop().WithOptions(zap.WrapCore(c.Wrap))
		log.Warn("old", Disk.Field())
		time.Sleep(time.Hour)
		log.Warn("new", Backend.Field())
		var recent Cause
		c.EachSince(time.Now().Add(-time.Minute), func(cause Cause) { recent += cause })
		if recent != Backend {
			t.Errorf("recent: %s", recent)
		}
	})
}
