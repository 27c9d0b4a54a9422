package sim

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/files/snapshot"
)

// watch is attune watch. The result returns the next event.
func (w *world) watch(m *machine, prefix string) (next func() admin.WatchEvent) {
	c, err := w.client.Dial(w.t.Context(), m.addr(adminPort))
	w.must(err)
	c.SetDeadline(time.Now().Add(patience))
	fmt.Fprintf(c, "GET /watch?prefix=%s HTTP/1.1\r\nHost: localhost\r\n\r\n", prefix)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil || resp.StatusCode != http.StatusOK {
		w.t.Fatalf("/watch: %v, %v", resp, err)
	}
	lines := bufio.NewScanner(resp.Body)
	return func() (event admin.WatchEvent) {
		for lines.Scan() {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				w.must(json.Unmarshal([]byte(data), &event))
				return event
			}
		}
		w.t.Fatal("the watch has ended: ", lines.Err())
		return event
	}
}

// save is attune snapshot save. It returns the milliseconds that each item has left.
func (w *world) save(m *machine) (map[string]int64, error) {
	file, err := w.request(m, "/snapshot", nil, patience)
	if err != nil {
		return nil, err
	}
	in, err := snapshot.NewReader(bytes.NewReader(file))
	if err != nil {
		return nil, err
	}
	left := make(map[string]int64)
	for {
		var rec snapshot.Record
		if err := in.Next(&rec); err == io.EOF {
			if missing := in.Summary().Missing; missing > 0 {
				return left, fmt.Errorf("%d items are missing", missing)
			}
			return left, nil
		} else if err != nil {
			return left, err
		}
		left[string(rec.Key)] = in.Header.Left(&rec, time.Now().UnixMilli())
	}
}

// What concerns all keys has them at a controller that holds a third.
func TestSimListingsHaveAllShards(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, shards: 6, replicas: 1, durable: true}, func(w *world) {
		at, all := w.n(1), slices.Sorted(slices.Values(keys("k", 90)))
		for _, key := range probeKeys {
			w.say(at, "delete "+key+"\r\n", "DELETED\r\n")
		}
		next, watched, shards := w.watch(at, "k"), []string(nil), make(map[int]bool)
		for _, key := range all {
			w.say(at, "set "+key+" 0 1000 3\r\nabc\r\n", "STORED\r\n")
			event := next()
			watched = append(watched, event.Key)
			shards[event.Shard] = true
		}
		if !slices.Equal(watched, all) || len(shards) != w.shards {
			w.t.Errorf("watched %v of %d shards", watched, len(shards))
		}

		saved, err := w.save(at)
		w.must(err)
		for key, left := range saved {
			if left < 990_000 || left > 1001_000 {
				w.t.Errorf("%s has %d ms of 1000 s left", key, left)
			}
		}
		dump, dumped := w.pipeline(at), []string(nil)
		w.must(dump.ask("lru_crawler mgdump all\r\n", "OK\r\n"))
		for lines := bufio.NewScanner(dump.replies); lines.Scan() && lines.Text() != "EN"; {
			dumped = append(dumped, strings.TrimPrefix(lines.Text(), "mg "))
		}
		slices.Sort(dumped)
		sizes := w.statsOf(at, "stats sizes")
		if !slices.Equal(slices.Sorted(maps.Keys(saved)), all) || !slices.Equal(dumped, all) || sizes["32"] != fmt.Sprint(len(all)) {
			w.t.Errorf("%d items saved, %d dumped, sizes %v", len(saved), len(dumped), sizes)
		}

		w.must(w.stop(w.n(3)))
		if _, err := w.save(at); !errors.Is(err, snapshot.ErrFailed) {
			w.t.Errorf("a snapshot without the shards of n3: %v", err)
		}
	})
}
