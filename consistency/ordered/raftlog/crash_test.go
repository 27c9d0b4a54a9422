//go:build unix

package raftlog

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

var story = []disktest.Step[*Log]{
	{Name: "start", NoIdentity: true, Do: func(l *Log) error { return l.Start(me) }},
	{Name: "first", Do: func(l *Log) error { return put(l, 1, 1, 3) }},
	{Name: "second", Do: func(l *Log) error { return put(l, 1, 4, 6) }},
	{Name: "third", Do: func(l *Log) error { return put(l, 1, 7, 9) }},
	{Name: "state", Do: func(l *Log) error { return saveState(l, 5, 1, "five") }},
	{Name: "conflict", Do: func(l *Log) error { return put(l, 2, 8, 12) }},
	{Name: "vote", Do: func(l *Log) error { return l.Save(hard{3, 9, 12}.state(), nil) }},
	{Name: "fourth", Do: func(l *Log) error { return put(l, 3, 13, 16) }},
	{Name: "again", Do: func(l *Log) error { return put(l, 3, 17, 18) }},
	{Name: "newer state", Do: func(l *Log) error { return saveState(l, 14, 3, strings.Repeat("x", 2*chunkLen)) }},
	{Name: "same state", Do: func(l *Log) error { return saveState(l, 14, 3, strings.Repeat("x", 2*chunkLen)) }},
	{Name: "rename", Do: func(l *Log) error { id := me; id.Cluster[0]++; return l.Rename(id) }},
	{Name: "install", NoIdentity: true, Do: func(l *Log) error { return l.Install(100, 4, metaAt(100, 4).GetConfState()) }},
	{Name: "behind it", NoIdentity: true, Do: func(l *Log) error { return put(l, 4, 101, 103) }},
	{Name: "and its state", NoIdentity: true, Do: func(l *Log) error { return saveState(l, 101, 4, "installed") }},
	{Name: "another", Do: func(l *Log) error { return put(l, 4, 104, 105) }},
}

func TestDeathAtAnyMoment(t *testing.T) {
	for _, s := range []disk.Sync{disk.OS, disk.Always} {
		views := logs.Death(t, s, story)
		if views[len(views)-1] == disktest.NoIdentity || views[13] != disktest.NoIdentity || views[15] == disktest.NoIdentity {
			t.Fatalf("unexpected contents: %q", views)
		}
	}
}
