package controller

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// No controller and no command returns an expired item, even where expiry follows the clock of an
// idle log.
func TestExpiryWithoutWrites(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Sequential} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level)
			clients := []*client{dial(t, nodes[0]), dial(t, nodes[1]), dial(t, nodes[2])}
			for _, c := range clients {
				c.ask("get nothing\r\n", "END\r\n")
			}
			reads := []struct{ command, reply string }{
				{"get ", "END\r\n"}, {"gets ", "END\r\n"}, {"mg ", "EN\r\n"}, {"mg ", "EN\r\n"}, {"get ", "END\r\n"}, {"mg ", "EN\r\n"}, {"gets ", "END\r\n"},
			}
			flags := []string{"", "", " t", " v", " lived", " s t v", ""}
			set := make([]time.Time, len(reads))
			var slowest time.Duration
			for i := range reads {
				began := time.Now()
				clients[i%3].ask("set k"+strconv.Itoa(i)+" 0 1 1\r\n1\r\n", "STORED\r\n")
				set[i], slowest = time.Now(), max(slowest, time.Since(began))
				time.Sleep(40 * time.Millisecond)
			}
			clients[0].ask("set lived 0 0 1\r\n1\r\n", "STORED\r\n")
			for i, r := range reads {
				// The clocks of the controllers differ by as long as a message takes.
				time.Sleep(time.Until(set[i].Add(time.Second + 50*time.Millisecond + slowest)))
				reply := r.reply
				if flags[i] == " lived" {
					reply = "VALUE lived 0 1\r\n1\r\n" + reply
				}
				c := clients[i%3]
				c.send(r.command + "k" + strconv.Itoa(i) + flags[i] + "\r\nmn\r\n")
				got := ""
				for line := c.line(); line != "MN"; line = c.line() {
					got += line + "\r\n"
				}
				if got != reply {
					t.Errorf("%sk%d%s: %q, want %q", r.command, i, flags[i], got, reply)
				}
			}
		})
	}
}

// Flushed items give their memory back without further writes.
func TestFlushedItemsAreFreedWhileIdle(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		c := dial(t, start(t, clusterConfig(t, consistency.Linearizable)))
		for i := range 200 {
			c.set(fmt.Sprint("k", i), []byte("v"))
		}
		c.ask("flush_all\r\n", "OK\r\n")
		attunetest.Eventually(t, "no item is left", func() bool { return c.stats("")["curr_items"] == "0" })
	})
}
