package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
)

// At causal and eventual a delete is a write, also of a key that is absent at its controller.

// binaryPacket returns a packet of the binary protocol for the command Delete.
func binaryPacket(magic, status byte, key, text string) string {
	head := [24]byte{0: magic, 1: 0x04, 3: byte(len(key)), 7: status, 11: byte(len(key) + len(text))}
	return string(head[:]) + key + text
}

func TestSimDeleteWinsOverASetThatHasNotArrived(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) {
			everyBackend(t, shape{controllers: 3, shards: shards}, func(w *world) {
				w.partition(w.n(3))
				time.Sleep(settling)
				deleted, kept := w.fill(w.n(1), "k", 5, "v"), w.fill(w.n(1), "kept", 1, "v")
				w.say(w.n(3), "delete k0\r\nmd k1\r\nmd k2 I T30\r\nmd k3 x\r\nmd kept0 C1\r\n", "NOT_FOUND\r\nNF\r\nNF\r\nNF\r\nNF\r\n")
				w.say(w.n(3), binaryPacket(0x80, 0, "k4", ""), binaryPacket(0x81, 1, "", "Not found"))
				w.heal()
				w.awaitValues(kept, "v")
				time.Sleep(settling)
				w.must(w.have(deleted, ""))
			})
		})
	}
}

// Without any fault, a delete at one controller overtakes the set at another.
func TestSimDeleteRightAfterASet(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		all, setter, deleter := keys("k", 500), w.connect(w.n(1)), w.connect(w.n(2))
		overtaken := 0
		for _, key := range all {
			setter.Do(history.Op{Kind: history.Set, Key: key, Value: "v"}, 0)
			if deleter.Do(history.Op{Kind: history.Delete, Key: key}, 0).Status == history.NotFound {
				overtaken++
			}
		}
		if overtaken == 0 {
			w.t.Error("no delete has overtaken its set")
		}
		time.Sleep(settling)
		w.must(w.have(all, ""))
	})
}

func TestSimDeleteOfAnAbsentKeyNeedsItsAcks(t *testing.T) {
	twoAcks := func(c *controller.Config) { c.WriteAcks = 2 }
	everyLevel(t, gossipLevels, shape{controllers: 3, tune: twoAcks}, func(w *world) {
		w.partition(w.n(3))
		if out := w.do(w.n(3), history.Op{Kind: history.Delete, Key: "absent"}); out.Status != history.Unknown {
			w.t.Errorf("a delete that no peer has: %v", out)
		}
	})
}

// 50,000 deletes of absent keys a second cost the clients of a full cache no time. Together their tombstones are as
// large as the cache, which gives up only the few items by which the rounding of its index varies.
func TestSimDeletesOfAbsentKeysKeepTheCache(t *testing.T) {
	const limit = 16 << 20
	small := func(c *controller.Config) { c.MemoryLimit = limit }
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels[1:], shape{controllers: 3, shards: shards, tune: small}, func(w *world) {
				w.pour(w.n(1), keys("item", 38_000), fillerValue[:400], 500, 10*time.Millisecond)
				time.Sleep(settling)
				before, c := w.figure(w.n(1), "curr_items"), w.pipeline(w.n(2))
				for batch := range 600 {
					deletes := "delete " + strings.Join(keys(fmt.Sprint(batch, "-"), 500), "\r\ndelete ") + "\r\n"
					began := time.Now()
					w.must(c.ask(deletes, strings.Repeat("NOT_FOUND\r\n", 500)))
					if took := time.Since(began); took > 10*time.Millisecond {
						w.t.Fatalf("batch %d took %v", batch, took)
					}
					if batch%10 == 0 && int64(w.tombstones(w.n(1)))*room.TombstoneBytes > budget.New(limit).Tombstones() {
						w.t.Fatalf("at batch %d, tombstones count against the limit", batch)
					}
					time.Sleep(time.Until(began.Add(10 * time.Millisecond)))
				}
				const rounding = 640 << 10 / 480 // the partly filled pages of one index, in items
				if after := w.figure(w.n(1), "curr_items"); after < before-rounding*max(shards, 1) {
					w.t.Errorf("%d of %d items are left", after, before)
				}
			})
		})
	}
}

// While a controller is absent, the tombstones of all shards together take no more than half of the memory.
func TestSimTombstonesLeaveRoomWithoutEviction(t *testing.T) {
	keepAll := func(c *controller.Config) { c.MemoryLimit, c.Eviction = 8<<20, policy.None }
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 4, tune: keepAll}, func(w *world) {
		w.kill(w.n(3))
		for batch := range 3000 {
			w.bury(w.n(1), fmt.Sprint(batch, "-"), 100)
			time.Sleep(5 * time.Millisecond)
		}
	})
}
