package controller

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/sharding"
	"github.com/attunekv/attune/kvadapter"
)

// Check returns the first error that [Open] would find in the settings and the files that they
// name, and the warnings about AuthFile. It listens on no address and opens no stored data, so the
// controller may be running.
func Check(cfg Config) (warnings []string, err error) {
	if err := checkFiles(cfg); err != nil || cfg.AuthFile == "" {
		return nil, err
	}
	all, err := cfg.ReadUsers()
	if err != nil {
		return nil, err
	}
	return all.Warnings(), nil
}

// checkFiles checks the settings and the files that they name, except AuthFile.
func checkFiles(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	if _, err := sharding.ReadLayout(&cfg); err != nil {
		return err
	}
	if err := cfg.Validate(); err != nil { // again, because ReadLayout may have found shards
		return err
	}
	if err := checkDirectory(cfg.StateDir()); err != nil {
		return fmt.Errorf("data-dir: %w", err)
	}
	certs := env.NewCertificates(&cfg, zap.NewNop())
	defer certs.Close()
	if err := certs.CheckPorts(); err != nil {
		return err
	}
	for _, spec := range cfg.Backends() {
		if err := checkBackend(spec, certs); err != nil {
			return err
		}
	}
	return nil
}

// checkBackend checks the URL of a backend and its files. Its servers need not be running.
func checkBackend(spec string, certs *env.Certificates) error {
	if dir, _ := kvadapter.PebbleDir(spec); dir != "" {
		if err := checkDirectory(dir); err != nil {
			return fmt.Errorf("backend: %w", err)
		}
		return nil
	}
	backend, err := kvadapter.OpenShards(spec, kvadapter.TLSFiles(certs.Files))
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
