//go:build fewbackends

package kvadapter

import (
	"errors"

	"go.uber.org/zap"
)

// The libraries of these backends take a third of the time of a first build, so startup.sh leaves
// them out unless one is asked for.
var errLeftOut = errors.New("this attune was built by startup.sh without pebble and valkey: build one that has them with `make build`")

func newPebble(pebbleURL, *zap.Logger) (Backend, error) { return nil, errLeftOut }

func newValkey(string, *options) (Backend, error) { return nil, errLeftOut }

// EachSalvaged fails: it needs pebble.
func EachSalvaged(string, func(text []byte, rec Record) error) (missing []string, err error) {
	return nil, errLeftOut
}
