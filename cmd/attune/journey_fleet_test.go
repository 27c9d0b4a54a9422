//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/servers/clienthash"
	"github.com/attunekv/attune/test/attunetest"
)

// fleetJourney is three machines, and room for a fourth, with the first config.ini of in-place.md.
type fleetJourney struct {
	*stage
	t       *testing.T
	hashing *clienthash.Hashing
	running [4]*exec.Cmd
}

func (f *fleetJourney) addr(machine, port int) string { return fmt.Sprint(f.net, machine+1, ":", port) }

// serve starts a command of the page. As the machines are one, it adds what tells them apart.
func (f *fleetJourney) serve(machine int, command string) {
	cmd := exec.Command(attune, append(strings.Fields(command), "--name", fmt.Sprint("cache", machine+1),
		"--listen", f.addr(machine, 11211), "--admin", f.addr(machine, 9090), "--peer", f.addr(machine, 7400), "--gossip", f.addr(machine, 7946),
		"--op-timeout", opTimeout, "--replace-after", "5s")...) // the last one shortens the minute of step 2
	cmd.Dir, cmd.Stderr = f.dir, f.t.Output()
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	f.running[machine] = cmd
	f.t.Cleanup(func() { f.end(machine, syscall.SIGKILL) })
}

func (f *fleetJourney) end(machine int, sig os.Signal) {
	_ = f.running[machine].Process.Signal(sig) // it may have ended
	_ = f.running[machine].Wait()
}

// eachKey waits until a machine is ready, and calls do with keys that clients send there.
func (f *fleetJourney) eachKey(machine int, do func(c *memcache.Client, key string) error) {
	f.t.Helper()
	attunetest.Eventually(f.t, "the controller is ready", func() bool {
		_, _, code := run(f.t, "", "ready", "--admin", f.addr(machine, 9090))
		return code == 0
	})
	c := memcache.New(f.addr(machine, 11211))
	c.Timeout = patience
	defer c.Close()
	for i := range 100 {
		key := fmt.Sprint("k", i)
		if f.hashing.Pick([]byte(key)) != machine {
			continue
		}
		if err := do(c, key); err != nil {
			f.t.Fatalf("%s on machine %d: %v", key, machine+1, err)
		}
	}
}

// page returns a page of the manual, with the addresses of these machines.
func (f *fleetJourney) page(name string) string {
	text, err := os.ReadFile("../../docs/topics/" + name)
	if err != nil {
		f.t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "10.0.0.", f.net)
}

func newFleetJourney(t *testing.T) *fleetJourney {
	f := &fleetJourney{stage: newStage(t), t: t}
	config := regexp.MustCompile("(?s)```ini\n(.*?)```").FindStringSubmatch(f.page("in-place.md"))[1]
	attunetest.WriteFile(t, filepath.Join(f.dir, "config.ini"), []byte(config))
	hashing, err := clienthash.Parse(regexp.MustCompile(`memcached://\S+`).FindString(config))
	if err != nil {
		t.Fatal(err)
	}
	f.hashing = hashing
	return f
}

// The simulation checks which items stay, and that all memory is used afterwards.
func TestFullFleetGrowsAndGetsAKeyspace(t *testing.T) {
	t.Parallel()
	f := newFleetJourney(t)
	const serve = "serve --config config.ini --memory-limit 32MiB"
	operate := func(command, want string) {
		t.Helper()
		out, errs, code := run(t, "", append(strings.Fields(command), "--server", f.addr(0, 11211))...)
		if code != 0 || !regexp.MustCompile(want).MatchString(out+errs) {
			t.Fatalf("%s: exit %d, want %s:\n%s%s", command, code, want, out, errs)
		}
	}
	fill := func(machines int) {
		for machine := range machines {
			f.eachKey(machine, func(c *memcache.Client, key string) error {
				return c.Set(&memcache.Item{Key: key, Value: make([]byte, 600<<10)})
			})
		}
		attunetest.Eventually(t, "all controllers are listed as ready", func() bool {
			out, _, _ := run(t, "", "show", "--server", f.addr(0, 11211))
			return strings.Contains(out, "sees it: ok") && strings.Count(out, "   ready   ") == machines
		})
	}
	for machine := range 3 {
		f.serve(machine, serve)
	}
	fill(3)
	f.serve(3, serve)
	fill(4)
	grow := regexp.MustCompile(`attune (shards --client-hashing) '(.+)(\?.+)'`).FindStringSubmatch(f.page("client-hashing.md"))
	operate(grow[1]+" "+grow[2]+","+f.addr(3, 11211)+grow[3]+" --evict", "they move in pieces")
	// The old shards and the moves of the new ones take memory for about a second more, so a first pass may fill only half of it.
	attunetest.Eventually(t, "the items take most of the 64 MiB that two copies leave", func() bool {
		fill(4)
		out, _, _ := run(t, "", "keyspace", "--server", f.addr(0, 11211))
		return regexp.MustCompile(` (4[5-9]|[56]\d) MiB `).MatchString(out)
	})
	operate(regexp.MustCompile(`keyspace set img: .+`).FindString(f.page("keyspaces.md"))+" --evict", "Items evicted to make room: [1-9]")
	operate("show", `keyspaces, percent full: img: \d+, "" \d\d`)
}

func TestFleetIsReplacedAndComesBack(t *testing.T) {
	t.Parallel()
	f := newFleetJourney(t)
	page := f.page("in-place.md")
	_, steps, _ := strings.Cut(page, "### One server at a time")
	commands := regexp.MustCompile("`attune (.*?)`").FindAllStringSubmatch(steps, 3)
	first, usual, show := commands[0][1], commands[1][1], commands[2][1]
	isOK := func() bool {
		out, _, _ := run(t, "", append(strings.Fields(show), "--json")...)
		return regexp.MustCompile(`"status": ?"ok"`).MatchString(out)
	}
	set := func(c *memcache.Client, key string) error { return c.Set(&memcache.Item{Key: key, Value: []byte("v")}) }
	get := func(c *memcache.Client, key string) error {
		_, err := c.Get(key)
		return err
	}

	for machine, command := range []string{first, usual, usual} {
		f.serve(machine, command)
		f.eachKey(machine, set)
		f.eachKey(0, get)
	}
	attunetest.Eventually(t, "show says ok", isOK)
	f.end(0, syscall.SIGTERM)
	f.serve(0, usual)
	for machine := range 3 {
		f.eachKey(machine, get)
	}
	attunetest.Eventually(t, "show says ok after the restart", isOK)

	f.end(1, syscall.SIGKILL)
	f.end(2, syscall.SIGKILL)
	f.serve(1, usual)
	f.serve(2, usual)
	f.eachKey(1, set)
	f.eachKey(2, set)
	f.eachKey(0, get)
	attunetest.Eventually(t, "show says ok after the crashes", isOK)
}
