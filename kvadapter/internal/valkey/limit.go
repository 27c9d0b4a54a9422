package valkey

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

const (
	// maxBulk is the setting that limits the size of a value. INFO lacks it.
	maxBulk = "proto-max-bulk-len"
	// defaultMaxBulk is its default in bytes, which is above any value.
	defaultMaxBulk = 512 << 20
	// leastMaxBulk is the least that a server accepts for it, in bytes.
	leastMaxBulk = 1 << 20

	// noConfig and noGetbit are figures that are set if a server has refused that command. Servers log each attempt, so
	// it is not sent again until the server restarts.
	noConfig = "attune_no_config"
	noGetbit = "attune_no_getbit"
)

// checkSize returns ErrTooLarge if a server would reject a value of size bytes. It would also close the connection, and
// so fail all other commands. A limit that is not known counts as the default.
func (s *valkeySite) checkSize(size int) error {
	limit := s.gauge.itemLimit.Load()
	if limit == nil || limit.Bytes == 0 || int64(header.Size+size) <= limit.Bytes {
		return nil
	}
	return fmt.Errorf("backend %s: %w: raise its %s", limit.Server, base.ErrTooLarge, limit.Setting)
}

// addMaxBulk adds maxBulk to the INFO of a primary, which node leads to. before is its last INFO. If the server does not
// respond, the figure stays as it was.
func (s *valkeySite) addMaxBulk(ctx context.Context, client, node valkey.Client, info, before fleet.Figures) {
	if before["run_id"] == info["run_id"] {
		for _, name := range []string{maxBulk, noConfig, noGetbit} {
			info[name] = before[name]
		}
	}
	if info[noConfig] == "" {
		s.readMaxBulk(ctx, node, info)
	}
	if info[noConfig] != "" && info[noGetbit] == "" {
		s.searchMaxBulk(ctx, client, info) // a member of a Cluster would redirect the key, so its owner answers for all
	}
}

// readMaxBulk sets maxBulk or noConfig in info.
func (s *valkeySite) readMaxBulk(ctx context.Context, c valkey.Client, info fleet.Figures) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	results, err := s.ask(ctx, c, c.B().ConfigGet().Parameter(maxBulk).Build().ToRetryable())
	if err != nil {
		return
	}
	settings, err := results[0].AsStrMap()
	if err != nil || settings[maxBulk] == "" {
		info[noConfig] = "1"
		return
	}
	info[maxBulk] = settings[maxBulk]
}

// searchMaxBulk sets maxBulk or noGetbit in info. It tries the last result first, so an unchanged limit takes one or two
// commands.
func (s *valkeySite) searchMaxBulk(ctx context.Context, c valkey.Client, info fleet.Figures) {
	guesses := []int64{defaultMaxBulk}
	if last := info.Number(maxBulk); last > 0 {
		guesses = []int64{last, last + 1}
	}
	fits, exceeds := int64(leastMaxBulk), int64(defaultMaxBulk+1)
	for exceeds-fits > 1 {
		size := (fits + exceeds) / 2
		if len(guesses) > 0 {
			size, guesses = guesses[0], guesses[1:]
		}
		switch err := s.readLastBit(ctx, c, size); {
		case err == nil, isWrongType(err):
			fits = size
		case strings.Contains(err.Error(), "out of range"):
			exceeds = size
		case isForbidden(err):
			info[noGetbit] = "1"
			return
		default:
			return
		}
	}
	if fits == defaultMaxBulk {
		delete(info, maxBulk) // it may be higher
	} else {
		info[maxBulk] = strconv.FormatInt(fits, 10)
	}
}

// readLastBit asks for the last bit of a string of size bytes. The server compares that offset with maxBulk before it
// looks for the key, which no record has.
func (s *valkeySite) readLastBit(ctx context.Context, c valkey.Client, size int64) error {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	results, err := s.ask(ctx, c, c.B().Getbit().Key(s.options.prefix).Offset(8*size-1).Build())
	if err != nil {
		return err
	}
	return results[0].Error()
}
