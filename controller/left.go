package controller

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/sharding"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// Left reports whether an operator removed this node from its cluster.
func (n *Node) Left() bool { return n.left.Load() }

// leftNote is a file in the data-dir of a controller that was removed from its cluster.
const leftNote = "left"

// noteLeft writes the file leftNote, which keeps the next process with this data-dir from joining the cluster.
func (n *Node) noteLeft() {
	dir := n.env.Config.StateDir()
	if dir == "" {
		return
	}
	text := fmt.Sprintf("%s left its cluster at %s\n", n.env.Config.Name, time.Now().UTC().Format(time.RFC3339))
	if err := os.WriteFile(filepath.Join(dir, leftNote), []byte(text), 0o600); err != nil {
		n.env.Log.Error("started again, this controller will join again", zap.Error(err))
	}
}

// LeftMessage returns a message that explains how to rejoin if a controller with this configuration was removed from
// its cluster, and "" otherwise. Do not open a removed controller. Without a data-dir, the removal is forgotten when
// the process that left exits.
func LeftMessage(c *Config) string {
	note := filepath.Join(c.StateDir(), leftNote)
	if _, err := os.Stat(note); c.StateDir() == "" || err != nil {
		return ""
	}
	return fmt.Sprintf("%s has left its cluster for good: to have it join again, remove %s and start it", c.Name, note)
}

// Remain serves the admin address of a removed controller until ctx ends, and responds with why, the reason.
func Remain(ctx context.Context, cfg Config, why string) error {
	if cfg.Admin == "" {
		<-ctx.Done()
		return nil
	}
	ln, err := env.Listen(cfg.Admin, "admin")
	if err != nil {
		return err
	}
	secured, err := env.SecureAdmin(ln, &cfg.AdminTLS, func() (*tlsfiles.Files, error) {
		return tlsfiles.Open(cfg.AdminTLS.Files.Or(cfg.TLS), func(error) {})
	})
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	return admin.Remain(ctx, secured, cfg.Log, why)
}

// ClusterExists reports whether this controller would continue a cluster with keyspaces instead of
// bootstrapping one: its data directory belongs to such a cluster, or an address of Join answers.
func ClusterExists(c *Config) bool {
	stored := *c
	if _, err := sharding.ReadLayout(&stored); err == nil && stored.FoundShards {
		return true
	}
	lookup.Await(context.Background(), c.Join...)
	return slices.ContainsFunc(c.Join, func(seed string) bool {
		ctx, cancel := context.WithTimeout(context.Background(), seedTimeout)
		defer cancel()
		conn, err := lookup.Dial(ctx, "tcp", seed)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

// seedTimeout is how long ClusterExists waits for each address of Join.
const seedTimeout = time.Second
