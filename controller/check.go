package controller

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/sharding"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/kvadapter"
)

// Check returns the first error that [Open] would find in the settings and the files that they name, and the warnings
// that it would log about them. It listens on no address and changes no stored data, so the controller may be running.
// It asks no peer: of its cluster it knows what the data directory tells.
func Check(cfg Config) (warnings []string, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	for _, check := range []func(*Config) ([]string, error){checkDataDir, checkPortsAndBackends, checkAccess} {
		more, err := check(&cfg)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, more...)
	}
	return warnings, nil
}

// checkDataDir compares the settings with the data directory, and changes them as [sharding.ReadLayout] does.
func checkDataDir(cfg *Config) (warnings []string, err error) {
	layout, err := sharding.ReadLayout(cfg)
	if err != nil {
		return nil, err
	}
	if err := cfg.Validate(); err != nil { // again, because ReadLayout may have found shards
		return nil, err
	}
	if err := checkDirectory(cfg.StateDir()); err != nil {
		return nil, fmt.Errorf("data-dir: %w", err)
	}
	if why := LeftMessage(cfg); why != "" {
		return nil, errors.New(why)
	}
	keyspaces, err := layout.Check(cfg)
	if err != nil {
		return nil, err
	}
	if text, lines := cfg.Difference(keyspaces, cfg.Sharded()); text != "" {
		warnings = append(warnings, text+"\n    "+strings.Join(lines, "\n    "))
	}
	return warnings, nil
}

// checkPortsAndBackends checks all that may have certificates.
func checkPortsAndBackends(cfg *Config) (warnings []string, err error) {
	if err := cfg.CheckBindings(); err != nil {
		return nil, err
	}
	certs := env.NewCertificates(cfg, zap.NewNop())
	defer certs.Close()
	if err := certs.CheckPorts(); err != nil {
		return nil, err
	}
	for _, spec := range cfg.Backends() {
		if err := checkBackend(spec, certs); err != nil {
			return nil, err
		}
	}
	for _, w := range certs.Warnings() {
		warnings = append(warnings, w.Detail)
	}
	return warnings, nil
}

// checkAccess checks the users, and tells what the admin address would refuse for lack of a token.
func checkAccess(cfg *Config) (warnings []string, err error) {
	requiresLogin := false
	if cfg.AuthFile != "" {
		all, err := cfg.ReadUsers()
		if err != nil {
			return nil, err
		}
		warnings, requiresLogin = all.Warnings(), !all.Anonymous()
		if all.HasApplications() && movesAllKeys(cfg.WarmFrom) {
			warnings = append(warnings, "auth-file has a key for applications, but warm-from has no namespace: its servers would get the commands of every application; add namespace=NAME to the URL")
		}
	}
	if restriction := cfg.AdminAccess(requiresLogin).Restriction(); restriction != "" {
		warnings = append(warnings, restriction)
	}
	if cfg.AdminListsNoKeys() {
		warnings = append(warnings, config.NoListingOfKeys)
	}
	if cfg.AdminServesNoWatch() {
		warnings = append(warnings, config.NoWatch)
	}
	return warnings, nil
}

// movesAllKeys reports whether a value of warm-from names old servers without a namespace.
func movesAllKeys(warmFrom string) bool {
	fleet, err := oldfleet.Open(warmFrom)
	if err != nil { // there are none
		return false
	}
	defer fleet.Close()
	return fleet.Namespace == ""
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
