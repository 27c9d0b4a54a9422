package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/internal/servers/clienthash"
)

// Declaration has the settings from which a new cluster gets its keyspaces. Operators change those of a running cluster
// by commands, so the two can differ.
type Declaration struct {
	Level consistency.Level
	// LevelFrom names the flag, the variable or the line that has set Level. It is empty if Level is the default.
	LevelFrom     string
	Shards        int
	Keyspaces     keyspace.Table
	ClientHashing *clienthash.Hashing
	// Overrides names the flags and variables that have set any of these, whatever a file says.
	Overrides []string
}

// Declaration returns the newest settings for a new cluster, which a reload may have read since the start.
func (c *Config) Declaration() Declaration {
	if c.Declared != nil {
		return *c.Declared
	}
	return c.declaredAtStart()
}

func (c *Config) declaredAtStart() Declaration {
	return Declaration{Level: c.Level, Shards: c.Shards, Keyspaces: c.Keyspaces, ClientHashing: c.ClientHashing}
}

// Table returns the keyspaces of a new cluster.
func (d Declaration) Table() keyspace.Table {
	t := d.Keyspaces.Complete(d.Level.String(), d.Shards)
	for i := range t {
		t[i].ClientHashing = cmp.Or(t[i].ClientHashing, d.ClientHashing)
	}
	return t
}

// Difference is [Declaration.Difference] for the newest settings. If the data directory keeps the map of the cluster, the
// settings need not repeat its number of shards.
func (c *Config) Difference(cluster keyspace.Table, hasMap bool) (text string, lines []string) {
	d := c.Declaration()
	if keepsMap := hasMap && c.StateDir() != "" && !c.DataIsDisposable; keepsMap && d.differsOnlyInShards(cluster) {
		return "", nil
	}
	return d.Difference(cluster, hasMap)
}

// differsOnlyInShards reports whether d would describe a cluster if the keyspace "" had its number of shards.
func (d Declaration) differsOnlyInShards(cluster keyspace.Table) bool {
	cluster = slices.Clone(cluster)
	cluster.Find("").Shards = d.Table().Find("").Shards
	text, _ := d.Difference(cluster, true)
	return text == ""
}

// Difference explains how d differs from the complete table of a cluster, or contradicts itself, and which holds. lines
// are the settings that end the difference. Both are empty if there is none. hasMap tells whether the cluster has a map of shards.
func (d Declaration) Difference(cluster keyspace.Table, hasMap bool) (text string, lines []string) {
	const advice = `To keep that, write the following lines; attune keyspace set '' level=LEVEL changes it, see docs/topics/levels.md`
	declared, served := d.Table(), cluster.Find("").Level
	switch overridden := d.LevelFrom != "" && d.Level.String() != served; {
	case overridden && declared.Find("").Level == served:
		text = fmt.Sprintf(`%s says %v, but the setting keyspaces gives "" the level %s, which holds. %s`, d.LevelFrom, d.Level, served, advice)
	case overridden && !hasMap:
		text = fmt.Sprintf("%s says %v, but this controller serves %s, with which it has started. %s", d.LevelFrom, d.Level, served, advice)
	case overridden:
		text = fmt.Sprintf("%s says %v, but the cluster has the level %s, which holds. %s", d.LevelFrom, d.Level, served, advice)
	case declared.Find("").Level != served:
		text = fmt.Sprintf("the settings give a new cluster the level %s, but this one has %s, which holds. %s", declared.Find("").Level, served, advice)
	case declared.String() != cluster.String():
		text = "the keyspaces of the cluster hold, and the settings differ: " + declared.Diff(cluster) +
			". To keep them, write the following lines; attune keyspace changes them"
	default:
		return "", nil
	}
	if len(d.Overrides) > 0 {
		text += ". A file does not override " + strings.Join(d.Overrides, " and ") + ": change that alike for the next start"
	}
	return text, d.linesFor(cluster, hasMap)
}

// linesFor returns the lines of a configuration file that make d describe a cluster.
func (d Declaration) linesFor(cluster keyspace.Table, hasMap bool) (lines []string) {
	write := func(key string, value any) { lines = append(lines, strings.TrimSpace(fmt.Sprint(key, " = ", value))) }
	rest := cluster.Find("")
	right := Declaration{Shards: rest.Shards}
	right.Level, _ = consistency.ParseLevel(rest.Level) // package keyspace has checked it
	write("consistency", right.Level)
	if d.Shards != right.Shards {
		write("shards", right.Shards)
	}
	// The setting reaches all keyspaces, as none can opt out.
	if !slices.ContainsFunc(cluster, func(k keyspace.Keyspace) bool { return k.ClientHashing == nil }) {
		right.ClientHashing = rest.ClientHashing
	}
	if d.ClientHashing.String() != right.ClientHashing.String() {
		write("client-hashing", right.ClientHashing.String())
	}
	// Controllers found a cluster together only if all of their files give it a map, or none. The line that attune keyspace
	// prints gives it one.
	losesMap := hasMap && right.Shards == 1
	if losesMap || right.Table().String() != cluster.String() {
		right.Keyspaces = cluster
	}
	if d.Keyspaces.String() != right.Keyspaces.String() {
		write("keyspaces", right.Keyspaces)
	}
	return lines
}
