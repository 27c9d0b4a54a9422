package sharding

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/controller/env"
)

// replacedFile is a file in the data directory with the names in [Replaced], one in each line. It exists only while there are any.
const replacedFile = "replaces"

// Replaced has the names of the dead members in whose place this controller may have come. They outlast a restart, after
// which nothing else tells a replacement from a member whose peer is merely down. The zero value is ready for concurrent use.
type Replaced struct {
	mu     sync.Mutex // guards the rest, and the file
	loaded bool
	names  []string
}

// Get returns the names, which the caller must not modify.
func (r *Replaced) Get(e *env.Env) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if dir := e.Config.StateDir(); dir != "" && !r.loaded {
		raw, err := os.ReadFile(filepath.Join(dir, replacedFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			e.Log.Warn("cannot read which members this controller replaces: attune ready --filled does not wait for their removal", zap.Error(err))
		}
		r.names = strings.FieldsFunc(string(raw), func(c rune) bool { return c == '\n' })
	}
	r.loaded = true
	return r.names
}

// Set changes the names, and saves them if there is a data directory.
func (r *Replaced) Set(e *env.Env, names []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Equal(names, r.names) {
		return
	}
	r.names = names
	var err error
	switch dir := e.Config.StateDir(); {
	case dir == "":
	case len(names) == 0:
		err = os.Remove(filepath.Join(dir, replacedFile))
	default:
		err = disk.WriteFile(dir, replacedFile, []byte(strings.Join(names, "\n")+"\n"))
	}
	if err != nil {
		e.Log.Warn("cannot save which members this controller replaces: remove dead members before you restart it", zap.Error(err))
	}
}
