package gossip

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/collect"
)

// sizeFile is the file in the data directory that has the number of members. It is no record of the journal, which
// earlier releases could then not read.
const sizeFile = "cluster-size"

// clusterSize counts the members of a cluster with one shard. Membership gossip lists only those that this controller
// has seen since its start, so a controller that starts alone would take itself for a majority. With shards, the map
// lists all members.
type clusterSize struct {
	former  int             // the size before the restart; 0 if unknown
	left    map[string]bool // the names of members that have left, which membership gossip forgets after a day
	current atomic.Int64    // what sizeFile should contain
	counted atomic.Int64    // the last result of count
	seenAll bool            // gossip has listed all members at some time since the start
	unseen  atomic.Int64    // how many members it does not list, until seenAll
	saved   int64           // the content of sizeFile
	failing bool            // the last write of sizeFile has failed
}

// count returns how many members the cluster with the given hash has, including absent ones and this one.
func (s *clusterSize) count(all []cluster.Member, stopped []collect.Stopped, hash uint64) int {
	if s.left == nil {
		s.left = make(map[string]bool)
	}
	listed, expect := 1, 0
	for _, m := range all {
		switch {
		case m.Self:
			expect = m.Expect
		case m.Cluster != hash:
		case m.Left, hasStopped(stopped, m.ID):
			s.left[m.Name] = true
		default:
			delete(s.left, m.Name)
			listed++
		}
	}
	for _, m := range stopped {
		if !s.left[m.Name] {
			expect-- // it stopped before the restart, so former may leave it out already
		}
	}
	expected := max(s.former, expect)
	if listed >= expected {
		clear(s.left) // they were replaced
	}
	// The file leaves expect out, or lowering that setting would have no effect.
	s.current.Store(int64(max(listed, s.former-len(s.left))))
	size := max(listed, expected-len(s.left))
	s.counted.Store(int64(size))
	if !s.seenAll {
		s.unseen.Store(int64(size - listed))
		s.seenAll = size == listed
	}
	return size
}

// ClusterSize returns how many members a cluster with one shard has, including those that this controller has not seen
// since its start.
func (e *Engine) ClusterSize() int { return int(e.size.counted.Load()) }

// loadSize reads the size that the cluster had before the restart.
func (e *Engine) loadSize() {
	text, err := os.ReadFile(filepath.Join(e.o.DataDir, sizeFile))
	if err == nil {
		e.size.former, err = strconv.Atoi(strings.TrimSpace(string(text)))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		e.log.Warn("cannot read the former size of the cluster; using expect", zap.String("file", sizeFile), zap.Error(err))
	}
}

// saveSize writes the size of the cluster, if it has changed. It is not called by tickLoop, which must not wait for the
// disk.
func (e *Engine) saveSize() {
	s := &e.size
	size := s.current.Load()
	if size == s.saved {
		return
	}
	err := disk.WriteFile(e.o.DataDir, sizeFile, fmt.Appendln(nil, size))
	if err == nil {
		s.saved = size
	} else if !s.failing {
		e.log.Warn("cannot write the size of the cluster; trying again", zap.Error(err))
	}
	s.failing = err != nil
}
