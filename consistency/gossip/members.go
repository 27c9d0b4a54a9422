package gossip

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/roster"
)

// sizeFile is the file in the data directory that has the number of members. It is no record of the journal, which
// earlier releases could then not read.
const sizeFile = "cluster-size"

// membership is the roster of an engine, and the state of its files.
type membership struct {
	mu     sync.Mutex // guards roster
	roster *roster.Roster
	view   atomic.Pointer[roster.View] // the result of the last update

	saved   roster.Saved // what this process has written
	failing bool         // the last write has failed
}

// Roster returns who the members are. It is empty for a moment after Open.
func (e *Engine) Roster() *roster.View {
	if v := e.membership.view.Load(); v != nil {
		return v
	}
	return new(roster.View)
}

// ClusterSize returns how many members a cluster with one shard has, including those that this controller has not seen
// since its start.
func (e *Engine) ClusterSize() int { return e.Roster().Size }

func (e *Engine) listing() roster.Listing {
	return roster.Listing{Members: e.cluster.Members(), Cluster: e.cluster.Cluster().Hash()}
}

// updateRoster brings the roster up to date with membership gossip.
func (e *Engine) updateRoster() *roster.View {
	m, maxAge := &e.membership, e.core.TombstoneMaxAge()
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.roster.Update(roster.Input{
		Listing: e.listing(), Controller: e.cluster.Member, Now: time.Now(), Mono: e.clock.Mono(), TombstoneMaxAge: maxAge,
	})
	m.view.Store(v)
	return v
}

// openRoster returns the roster with which this member starts.
func (e *Engine) openRoster() *roster.Roster {
	switch {
	case e.o.Shard != nil:
		return roster.OfShard()
	case e.returned:
		return roster.New(roster.Saved{Size: e.loadSize()})
	}
	return roster.New(roster.Saved{})
}

// loadSize returns the size that the cluster had before the restart, or 0.
func (e *Engine) loadSize() (size int) {
	text, err := os.ReadFile(filepath.Join(e.o.DataDir, sizeFile))
	if err == nil {
		size, err = strconv.Atoi(strings.TrimSpace(string(text)))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		e.log.Warn("cannot read the former size of the cluster; using expect", zap.String("file", sizeFile), zap.Error(err))
	}
	return size
}

// saveRoster writes the roster, if it has changed. It is not called by tickLoop, which must not wait for the disk.
func (e *Engine) saveRoster() {
	m, now := &e.membership, e.Roster().Saved
	if now == m.saved {
		return
	}
	err := disk.WriteFile(e.o.DataDir, sizeFile, fmt.Appendln(nil, now.Size))
	if err == nil {
		m.saved = now
	} else if !m.failing {
		e.log.Warn("cannot write the size of the cluster; trying again", zap.Error(err))
	}
	m.failing = err != nil
}
