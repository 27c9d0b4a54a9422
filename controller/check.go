package controller

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/kvadapter"
)

// Check returns the first error that [Open] would find in the settings and the files that they
// name, and the warnings about AuthFile. It listens on no address and opens no stored data, so the
// controller may be running.
func Check(cfg Config) (warnings []string, err error) {
	if err := checkFiles(cfg); err != nil || cfg.AuthFile == "" {
		return nil, err
	}
	all, err := cfg.readUsers()
	if err != nil {
		return nil, err
	}
	return all.Warnings(), nil
}

// checkFiles is Check without AuthFile.
func checkFiles(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	if _, err := readLayout(&cfg); err != nil {
		return err
	}
	if err := cfg.Validate(); err != nil { // with the shards that were found
		return err
	}
	if err := checkDirectory(cfg.dataDir()); err != nil {
		return fmt.Errorf("data-dir: %w", err)
	}
	certs := &certificates{cfg: &cfg, log: zap.NewNop()}
	defer certs.close()
	if err := certs.checkPorts(); err != nil {
		return err
	}
	for _, spec := range cfg.backends() {
		if err := checkBackend(spec, certs); err != nil {
			return err
		}
	}
	return nil
}

// checkPorts reads the TLS files of all ports and the gossip keys. A certificate that is not valid
// now is an error.
func (c *certificates) checkPorts() error {
	if err := c.check(context.Background()); err != nil {
		return err
	}
	if c.cfg.clientsTLS() {
		if _, err := c.ofPort(c.cfg.ListenTLS); err != nil {
			return fmt.Errorf("listen: %w", err)
		}
	}
	if c.cfg.Admin != "" && c.cfg.AdminTLS.on() {
		if _, err := c.ofPort(c.cfg.AdminTLS.Files); err != nil {
			return fmt.Errorf("admin: %w", err)
		}
	}
	if !c.cfg.Alone() {
		if err := c.secureCluster(new(cluster.Options)); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, files := range c.open {
		if err := files.Err(); err != nil {
			return err
		}
	}
	return nil
}

// checkBackend checks the URL of a backend and its files. Its servers need not be running.
func checkBackend(spec string, certs *certificates) error {
	if dir, _ := kvadapter.PebbleDir(spec); dir != "" {
		if err := checkDirectory(dir); err != nil {
			return fmt.Errorf("backend: %w", err)
		}
		return nil
	}
	backend, err := kvadapter.OpenShards(spec, kvadapter.TLSFiles(certs.files))
	if err != nil {
		return err
	}
	return backend.Close()
}

// checkDirectory returns an error if this user can neither write to dir nor create it.
func checkDirectory(dir string) error {
	if dir == "" {
		return nil
	}
	existing := filepath.Clean(dir)
	for existing != filepath.Dir(existing) {
		if _, err := os.Stat(existing); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		existing = filepath.Dir(existing)
	}
	probe, err := os.CreateTemp(existing, ".check")
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot write to %s: %w", existing, pathErr.Err)
	}
	if err != nil {
		return err
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}
