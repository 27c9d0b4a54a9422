package faults

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// rawClient is a connection that may send without reading.
type rawClient struct {
	net.Conn
	t  *testing.T
	in *bufio.Reader
}

func dialRaw(t *testing.T, n *attunetest.Controller) *rawClient {
	t.Helper()
	c, err := net.Dial("tcp", n.Listen)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(attunetest.Patience))
	return &rawClient{c, t, bufio.NewReader(c)}
}

func (c *rawClient) send(commands string) *rawClient {
	c.t.Helper()
	if _, err := io.WriteString(c, commands); err != nil {
		c.t.Fatal(err)
	}
	return c
}

func (c *rawClient) line() string {
	c.t.Helper()
	line, err := c.in.ReadString('\n')
	if err != nil {
		c.t.Fatal(err)
	}
	return strings.TrimSpace(line)
}

// Clients of a stopped controller give up, and write newer values at another one.
func TestResumedControllerUndoesNothing(t *testing.T) {
	beside(t)
	for name, o := range map[string]attunetest.ClusterOptions{
		"linearizable": {Level: linearizable},
		"eventual":     {Level: eventual},
		"shards":       {Level: eventual, Args: []string{"--shards", "4"}},
	} {
		t.Run(name, func(t *testing.T) { resumeAfterFailover(t, o) })
	}
}

func resumeAfterFailover(t *testing.T, o attunetest.ClusterOptions) {
	o.Args = append(o.Args, "--op-timeout", "1s")
	s := start(t, o)
	other, stopped := s.Nodes[0], s.Nodes[2]
	established := func() *rawClient {
		c := dialRaw(t, stopped)
		c.send("version\r\n").line()
		return c
	}
	idle, waiting, streaming := established(), established(), established()
	staying := established()
	commands := []string{"set K 0 0 3\r\nold\r\n", "set K 0 0 3 noreply\r\nold\r\n", "delete K\r\n", "get a b c\r\ndelete K\r\n"}
	var clients []*rawClient
	for range commands {
		clients = append(clients, established())
	}

	stopped.Pause()
	paused := time.After(2 * time.Second)
	for range commands {
		clients = append(clients, dialRaw(t, stopped)) // these wait in the backlog
	}
	for i, c := range clients {
		c.send(strings.ReplaceAll(commands[i%len(commands)], "K", fmt.Sprint("k", i))).Close()
	}
	waiting.send("delete k0\r\nm") // its input never ends with a whole command
	staying.send("set staying 0 0 1 noreply\r\nv\r\n")
	streaming.SetWriteDeadline(time.Now().Add(time.Second))
	io.WriteString(streaming, strings.Repeat("delete k1 noreply\r\n", 50_000)) // more than the controller's socket takes
	streaming.Close()
	<-paused
	for i := range clients {
		attunetest.Eventually(t, "a newer value is stored", func() bool { return ask(other, set(fmt.Sprint("k", i), "new")).Status == history.Stored })
	}
	stopped.Resume()

	const refusal = "SERVER_ERROR this controller was stopped for some seconds; try again"
	if line := waiting.line(); line != refusal {
		t.Errorf("the write that has waited gets %q", line)
	}
	attunetest.Eventually(t, "the controller serves again", func() bool { return ask(stopped, set("again", "v")).Status == history.Stored })
	if line := idle.send("set fresh 0 0 1\r\nv\r\n").line(); line == refusal {
		t.Errorf("a write after the pause gets %q", line)
	}
	waiting.send("n\r\nset fresh 0 0 1\r\nv\r\nm").line()
	if line := waiting.line(); line == refusal {
		t.Errorf("a write behind those that have waited gets %q", line)
	}
	// At linearizable the write may time out while the controller catches up, which ends the connection.
	reply, err := staying.send("mg staying\r\n").in.ReadString('\n')
	if reply == "EN\r\n" || (err != nil && o.Level == eventual) {
		t.Errorf("a client that has stayed connected reads its write with noreply as %q, %v", reply, err)
	}
	dialRaw(t, stopped).send("set closed 0 0 1 noreply\r\nv\r\n").Close()
	attunetest.Eventually(t, "the write of a client that closes at once arrives", func() bool { return ask(other, get("closed")).Status == history.Hit })
	for i := range clients {
		if out := ask(other, get(fmt.Sprint("k", i))); out.Value != "new" {
			t.Errorf("k%d is %v", i, out)
		}
	}
}
