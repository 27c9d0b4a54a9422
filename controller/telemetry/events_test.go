package telemetry

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/internal/report/status"
)

func TestEventsAreTheNewestLines(t *testing.T) {
	var e Events
	core, logs := observer.New(zap.ErrorLevel)
	log := zap.New(core).WithOptions(zap.WrapCore(e.Keep))
	if len(e.List()) != 0 {
		t.Error("there are events before anything happened")
	}
	for i := range 3 * maxEvents {
		log.Info("line", zap.Int("i", i))
	}
	all := e.List()
	if len(all) != maxEvents || all[0].Text != fmt.Sprint("line; i ", 3*maxEvents-1) || all[maxEvents-1].Text != fmt.Sprint("line; i ", 2*maxEvents) {
		t.Errorf("%d events, from %q to %q", len(all), all[len(all)-1].Text, all[0].Text)
	}
	if logs.Len() != 0 {
		t.Errorf("%d lines of level info are in a log of errors", logs.Len())
	}

	log.Debug("for developers")
	part := log.With(zap.String("part", "a"))
	_ = log.With(zap.String("part", "b"))
	part.Error("failed", zap.Error(errors.New("no room")), zap.Strings("files", []string{"x", "y"}))
	part.Warn("went on", zap.Error(nil))
	all = e.List()
	if all[1].Text != "failed; part a; error no room; files [x y]" || all[1].Level != "error" || all[0].Text != "went on; part a" || all[0].Level != "warn" {
		t.Errorf("%+v", all[:2])
	}
	if logs.Len() != 1 {
		t.Errorf("%d lines in the log, want the error", logs.Len())
	}

	for range 5 {
		log.Warn("again and again")
	}
	all = e.List()
	if all[0].Times != 5 || all[0].Text != "again and again" || all[1].Text != "went on; part a" || all[1].Times != 1 {
		t.Errorf("%+v", all[:2])
	}
	log.Warn(strings.Repeat("ä", maxEventText))
	if text := e.List()[0].Text; len(text) > maxEventText+3 || !strings.HasSuffix(text, "ä...") {
		t.Errorf("%d bytes, ending in %q", len(text), text[len(text)-6:])
	}
}

// The lines of 64 shards, among those of other messages, do not displace the event that caused them.
func TestLinesAboutShardsAreOneEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e Events
		log := zap.NewNop().WithOptions(zap.WrapCore(e.Keep))
		log.Warn("a controller stopped responding")
		began := time.Now()
		var shards []int
		for shard := 1; shard <= 64; shard++ {
			shards = append(shards, shard)
			for term := range 4 {
				log.With(zap.Int("shard", 65-shard)).Info("raft state changed", zap.Int("term", term))
			}
			log.Info("copying a shard", zap.Int("shard", shard), zap.String("to", "n4"))
			time.Sleep(shardsWithin)
		}
		all := e.List()
		if len(all) != 3 || all[2].Text != "a controller stopped responding" {
			t.Fatalf("%+v", all)
		}
		for i, want := range []status.Event{{Text: "copying a shard; shard 64; to n4", Times: 64}, {Text: "raft state changed; shard 1; term 3", Times: 256}} {
			if got := all[i]; got.Text != want.Text || got.Times != want.Times || !got.Since.Equal(began) || !slices.Equal(got.Shards, shards) {
				t.Errorf("%+v, want %+v for all shards", got, want)
			}
		}

		// These are events of their own: after a pause, at another level, and about no shard.
		time.Sleep(time.Second)
		log.Info("copying a shard", zap.Int("shard", 1))
		log.Warn("copying a shard", zap.Int("shard", 2))
		log.Info("copying a shard")
		if all := e.List(); len(all) != 6 {
			t.Errorf("%d events, want 6: %+v", len(all), all)
		}

		for shard := range 2 * maxEventShards {
			log.Info("many", zap.Int("shard", shard))
		}
		if n := len(e.List()[0].Shards); n != maxEventShards {
			t.Errorf("an event lists %d shards", n)
		}
	})
}

func TestEventsOfManyGoroutines(t *testing.T) {
	var e Events
	log := zap.NewNop().WithOptions(zap.WrapCore(e.Keep))
	var wait sync.WaitGroup
	for g := range 4 {
		wait.Go(func() {
			for i := range 100 {
				log.Info("line", zap.Int("of", g), zap.Int("i", i))
				if n := len(e.List()); n == 0 || n > maxEvents {
					t.Errorf("%d events", n)
				}
			}
		})
	}
	wait.Wait()
	if n := len(e.List()); n != maxEvents {
		t.Errorf("%d events, want %d", n, maxEvents)
	}
}
