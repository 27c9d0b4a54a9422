package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// longNumber matches a cas value, which differs between runs.
var longNumber = regexp.MustCompile(`\d{15,}`)

// agedLease matches the TTL of the lease of the tour, if the command ran a second or more after the previous one.
var agedLease = regexp.MustCompile(` t[12]?\d Z`)

// tourCluster starts the three controllers of the tour, and returns the replacements for their
// addresses.
func tourCluster(t *testing.T) *strings.Replacer {
	t.Helper()
	var addresses []string
	for i, p := range three(t, "--consistency", "linearizable") {
		addresses = append(addresses, fmt.Sprintf("127.0.0.1:%d", 8000+i), p.addr)
	}
	return strings.NewReplacer(addresses...)
}

// three starts a cluster of three controllers with these arguments.
func three(t *testing.T, args ...string) []*process { return threeIn(t, "", args...) }

// threeIn is three with data directories below dir, if that is not empty.
func threeIn(t *testing.T, dir string, args ...string) (cluster []*process) {
	t.Helper()
	first := attunetest.FreeAddr(t)
	for i := range 3 {
		name, gossip, own := fmt.Sprintf("n%d", i+1), "127.0.0.1:0", append([]string{"--op-timeout", opTimeout, "--expect", "1"}, args...)
		if i == 0 {
			gossip = first
		}
		if dir != "" {
			own = append(own, "--data-dir", filepath.Join(dir, name))
		}
		cluster = append(cluster, startServe(t, append(own, "--name", name,
			"--listen", attunetest.FreeAddr(t), "--admin", attunetest.FreeAddr(t), // as announced to peers
			"--peer", "127.0.0.1:0", "--gossip", gossip, "--join", first)...))
	}
	return cluster
}

// TestTour runs the commands of docs/reference/commands.md that are shown with their output, in
// their order, on three controllers, and compares the output.
func TestTour(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("needs bash")
	}
	page := textOf(t, "../../docs/reference/commands.md")
	addresses := tourCluster(t)
	commands := 0
	for _, block := range regexp.MustCompile("(?s)```console\n(.*?)```").FindAllStringSubmatch(page, -1) {
		for _, step := range strings.Split("\n"+block[1], "\n$ ")[1:] {
			line, want, _ := strings.Cut(step, "\n")
			command := line
			if !strings.Contains(line, "cli -s ") {
				command = strings.ReplaceAll(line, "attune cli", "attune cli -s 127.0.0.1:8000")
			}
			command = addresses.Replace(strings.ReplaceAll(command, "bin/attune", attune))
			out, _ := exec.CommandContext(t.Context(), "bash", "-c", command).CombinedOutput() // some are expected to fail
			out = agedLease.ReplaceAll(out, []byte(" t30 Z"))
			if have := longNumber.ReplaceAllString(strings.TrimSpace(string(out)), "N"); have != longNumber.ReplaceAllString(strings.TrimSpace(want), "N") {
				t.Errorf("$ %s\nprints\n%s\nthe page shows\n%s", line, have, want)
			}
			commands++
		}
	}
	if commands < 10 {
		t.Errorf("found %d commands in the pages, want the whole tour", commands)
	}
}

// TestShow compares the description of attune show, at the levels causal and eventual, with a cluster.
func TestShow(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile("../../docs/reference/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(raw), "<!-- show -->\n```text\n")
	want, _, ok2 := strings.Cut(rest, "```\n")
	if !ok || !ok2 {
		t.Fatal("docs/reference/commands.md has no block <!-- show -->")
	}
	// Tombstones are kept for two minutes. The memory of top would be shown only if it happened to sample a command.
	cluster := three(t, "--consistency", "eventual", "--max-skew", "1m", "--disable-top")
	var addresses []string
	for i, p := range cluster {
		addresses = append(addresses, p.addr, fmt.Sprintf("127.0.0.1:%d", 8000+i), p.admin, fmt.Sprintf("127.0.0.1:%d", 9090+i))
	}
	comparable := func(out string) string {
		out = strings.NewReplacer(addresses...).Replace(out)
		for _, variable := range []struct{ pattern, to string }{
			{`collected up to [^;]+;`, "collected up to T;"}, {`v\d+\.\d+\.\d+\S*`, "dev"}, {`-?\S+s +dev `, "D dev "}, {` +`, " "},
			{`items [0-9.]+`, "items M"}, {`dev [0-9.]+ms`, "dev R"}, {`(?m)[0-9.]+MiB$`, "L"},
		} {
			out = regexp.MustCompile(variable.pattern).ReplaceAllString(out, variable.to)
		}
		return out
	}
	for i, command := range []string{"set a 1", "set b 1", "delete a"} {
		if out, errs, code := run(t, "", append([]string{"cli", "-s", cluster[i%2].addr}, strings.Fields(command)...)...); code != 0 {
			t.Fatalf("%s: %s%s", command, out, errs)
		}
	}
	var have string
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		have, _, _ = run(t, "", "show", "-s", cluster[0].addr)
		if comparable(have) == comparable(want) {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("attune show prints\n%s\ndocs/reference/commands.md has\n%s", have, want)
		}
	}
}

// markedBlock returns the code below the comment mark in a page of the repository.
func markedBlock(t *testing.T, page, mark string) string {
	t.Helper()
	block := regexp.MustCompile("(?s)<!-- " + mark + " -->\n```\\w+\n(.*?)```").FindStringSubmatch(textOf(t, "../../"+page))
	if block == nil {
		t.Fatalf("%s has no block %q", page, mark)
	}
	return block[1]
}

// manualPages returns the paths of the README and of all pages for users.
func manualPages(t *testing.T) []string {
	pages := []string{"../../README.md"}
	for _, part := range []string{"guide", "topics", "reference"} {
		found, err := filepath.Glob("../../docs/" + part + "/*.md")
		if len(found) == 0 {
			t.Fatalf("docs/%s has no pages: %v", part, err)
		}
		pages = append(pages, found...)
	}
	return pages
}
