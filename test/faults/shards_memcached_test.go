package faults

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// A client cannot tell a sharded cluster from one memcached: pipelines and multi-gets over all shards,
// each sent to another controller, have the same replies. Package controller compares every command.
func TestShardsLikeMemcached(t *testing.T) {
	beside(t)
	levels(t, func(t *testing.T, level string) {
		m := attunetest.StartMemcached(t)
		s := start(t, attunetest.ClusterOptions{Level: level, Args: sharded(pick(6, 16), 2)})
		r := rand.New(rand.NewPCG(1, 2))
		for i := range pick(30, 1000) {
			var pipeline strings.Builder
			for range 1 + r.IntN(64) {
				pipeline.WriteString(randomCommand(r) + "\r\n")
			}
			n := s.Nodes[i%len(s.Nodes)]
			if have, want := replies(t, n.Listen, pipeline.String()), replies(t, m.Addr, pipeline.String()); have != want {
				t.Fatalf("pipeline %d: %q\n%s: %q\nmemcached: %q", i, &pipeline, n.Name, have, want)
			}
		}
	}, linearizable, sequential)
}

// randomCommand returns a command whose reply depends neither on the time nor on cas values.
func randomCommand(r *rand.Rand) string {
	key := func() string { return fmt.Sprint("k", r.IntN(40)) }
	digit := 1 + r.IntN(9)
	switch verb := []string{"set", "add", "replace", "append", "prepend", "incr", "touch", "delete", "get", "ms", "mg", "md"}[r.IntN(12)]; verb {
	case "incr", "touch":
		return fmt.Sprint(verb, " ", key(), " ", 10000*digit)
	case "delete", "md":
		return verb + " " + key()
	case "get":
		for range 1 + r.IntN(20) {
			verb += " " + key()
		}
		return verb
	case "ms":
		return fmt.Sprintf("ms %s 1 F%d\r\n%d", key(), r.IntN(100), digit)
	case "mg":
		return "mg " + key() + " v f s"
	default:
		return fmt.Sprintf("%s %s %d 0 1\r\n%d", verb, key(), r.IntN(100), digit)
	}
}

// replies sends a pipeline over a new connection, and returns all replies to it.
func replies(t *testing.T, addr, pipeline string) string {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(attunetest.Patience))
	if _, err := io.WriteString(c, pipeline+"mn\r\n"); err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for in := bufio.NewReader(c); !strings.HasSuffix(all.String(), "MN\r\n"); {
		line, err := in.ReadString('\n')
		if err != nil {
			t.Fatalf("%s: %v after %q", addr, err, &all)
		}
		all.WriteString(line)
	}
	return all.String()
}
