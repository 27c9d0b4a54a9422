package sim

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// pipeline is a connection that sends many commands at once.
type pipeline struct {
	net.Conn
	replies *bufio.Reader
}

func (w *world) pipeline(m *machine) *pipeline {
	c, err := w.client.Dial(w.t.Context(), m.addr(clientPort))
	w.must(err)
	return &pipeline{c, bufio.NewReader(c)}
}

// ask sends commands, and returns an error unless it receives the reply.
func (p *pipeline) ask(commands, reply string) error {
	p.SetDeadline(time.Now().Add(patience))
	if _, err := io.WriteString(p, commands); err != nil {
		return err
	}
	for want := range strings.Lines(reply) {
		if got, err := p.replies.ReadString('\n'); got != want {
			return fmt.Errorf("got %.100q, want %.100q: %v", got, want, err)
		}
	}
	return nil
}

// say sends commands on a connection of their own, and fails unless it receives the reply.
func (w *world) say(m *machine, commands, reply string) {
	w.t.Helper()
	c := w.pipeline(m)
	defer c.Close()
	w.must(c.ask(commands, reply))
}

// A thousand keys take the round trips that one key takes: to the holder, to the leader, and to its quorum.
func TestSimLongPipeline(t *testing.T) {
	const delay = 25 * time.Millisecond
	const slowestTrip = 2 * (delay * 3 / 2)
	value := strings.Repeat("v", 1000)
	all := keys("key", 1000)
	forAll := func(format string) string {
		var text strings.Builder
		for _, key := range all {
			fmt.Fprintf(&text, format, key)
		}
		return text.String()
	}
	item := "VALUE %s 0 1000\r\n" + value + "\r\n"
	sets, gets := forAll("set %s 0 0 100\r\n"+value[:100]+"\r\n"), forAll("get %s\r\n")
	items, separateItems := forAll(item), forAll(item+"END\r\n")
	stored := strings.Repeat("STORED\r\n", len(all))
	for name, s := range map[string]shape{"one shard": {controllers: 3}, "shards": {controllers: 5, shards: 5, replicas: 3}} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				w.net.SetQuality(delay, 0)
				for _, m := range w.machines {
					w.fill(m, "first", 30, "v") // it learns the clocks of its peers
					p := w.pipeline(m)
					timed := func(what, commands, reply string) {
						began := time.Now()
						w.must(p.ask(commands, reply))
						if took := time.Since(began); took > 3*slowestTrip {
							w.t.Errorf("%s at %v took %v", what, m, took)
						}
					}
					timed("sets", sets, stored)
					w.must(p.ask(strings.ReplaceAll(sets, "100\r\n"+value[:100], "1000\r\n"+value), stored))
					timed("one get", "get "+strings.Join(all, " ")+"\r\n", items+"END\r\n")
					timed("gets", gets, separateItems)
					p.Close()
				}
			})
		})
	}
}
