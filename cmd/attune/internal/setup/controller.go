package setup

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

const controllerUnit = "attune"

// configuresController reports whether a config.ini has a setting for a controller. That of the package has none.
func configuresController(config settings.Text) bool {
	return slices.ContainsFunc(config.Keys(), func(key string) bool { return key != settings.ClientServer })
}

func (m *Machine) installController(b *bundle) error {
	if !m.Is(b.host) {
		return fmt.Errorf("this tar is for %s, which is not an address of this machine", b.host)
	}
	installed, err := readSettings(m.path(configFile))
	if err != nil {
		return err
	}
	wasActive := m.isActive(controllerUnit)
	if err := m.checkCluster(b, installed, wasActive); err != nil {
		return err
	}
	if err := m.checkAge(b); err != nil {
		return err
	}
	c, err := m.newChange()
	if err != nil {
		return err
	}
	if err := m.writeBundle(c, b, installed); err != nil {
		return c.undo(err)
	}
	if err := m.check("serve", configFile); err != nil {
		return c.undo(err)
	}
	if !m.hasSystemd() {
		return m.errNoSystemd("serve", configFile)
	}
	// A running controller notices the new files by itself.
	if _, err := m.run("systemctl", "enable", "--now", controllerUnit); err != nil {
		return fmt.Errorf("the files are installed, but the controller has not started: %w", err)
	}
	return m.reportController(b.host, wasActive)
}

// checkCluster returns an error if the machine belongs to another cluster than b.
func (m *Machine) checkCluster(b *bundle, installed settings.Text, isActive bool) error {
	ca, err := readIfAny(m.path(caFile))
	switch isConfigured := configuresController(installed); {
	case err != nil:
		return err
	case ca != nil && !shareCertificate(ca, b.files[caFile]):
		return fmt.Errorf("this machine belongs to another cluster, as %s is another CA: install a tar of that cluster, or first remove its files and its data", m.path(caFile))
	case ca == nil && isConfigured && string(installed) != string(b.files[configFile]):
		return fmt.Errorf("%s has the settings of another controller: first stop that controller, and remove its settings and its data", m.path(configFile))
	case isActive && !isConfigured:
		return fmt.Errorf("a controller with the default settings runs here, and would lose its items: first run systemctl stop %s", controllerUnit)
	}
	return nil
}

// checkAge returns an error if the machine has got a later tar than b, which would bring back an old certificate and an old list of machines.
func (m *Machine) checkAge(b *bundle) error {
	name := b.certificateFile()
	installed, err := readIfAny(m.path(name))
	if err != nil {
		return err
	}
	if validFrom(b.files[name]).Before(validFrom(installed)) {
		return fmt.Errorf("this tar is older than %s: install the newest one, or run attune init again", m.path(name))
	}
	return nil
}

// writeBundle writes the certificate, and the files that the machine lacks. Any other file may be newer than that of b.
func (m *Machine) writeBundle(c *change, b *bundle, installed settings.Text) error {
	var kept []string
	for _, name := range sharedSecrets {
		present, err := readIfAny(m.path(name))
		if err == nil && present == nil {
			err = c.write(name, b.files[name])
		} else if !bytes.Equal(present, b.files[name]) {
			kept = append(kept, m.path(name))
		}
		if err != nil {
			return err
		}
	}
	for _, name := range b.certificateFiles() {
		if err := c.write(name, b.files[name]); err != nil {
			return err
		}
	}
	packed := settings.Text(b.files[configFile])
	config := mergeConfig(installed, packed)
	if config != packed {
		kept = append(kept, m.path(configFile))
	}
	if len(kept) > 0 {
		fmt.Fprintf(m.Warnings, "attune: note: this machine keeps its own version of %s\n", inWords(kept))
	}
	if config == installed {
		return nil
	}
	return c.write(configFile, []byte(config))
}

// mergeConfig returns config.ini for a machine. A controller keeps its settings, but for the list of machines.
func mergeConfig(installed, packed settings.Text) settings.Text {
	former, hosts := settings.List(installed.Value("join")), settings.List(packed.Value("join"))
	listsMachines := len(former) > 0 && !slices.ContainsFunc(former, func(host string) bool { return settings.CheckMachine(host) != nil })
	switch {
	case !configuresController(installed):
		return packed
	case !listsMachines, slices.Equal(former, hosts):
		return installed
	}
	return withMachines(installed, hosts)
}

// reportController says whether the controller serves. It is no error if it still waits for its peers.
func (m *Machine) reportController(host string, wasActive bool) error {
	done := host + " has started"
	if wasActive {
		done = host + " runs with the new files"
	}
	err := m.await("ready", "--config", m.path(configFile))
	if err == nil {
		fmt.Fprintf(m.Out, "%s; the cluster is ready\n", done)
		return nil
	}
	_, reason, hasAnswered := strings.Cut(err.Error(), " is not ready: ")
	if !hasAnswered && !m.isActive(controllerUnit) {
		return fmt.Errorf("the files are installed, but the controller has ended: journalctl -u %s says why", controllerUnit)
	}
	reason, _, _ = strings.Cut(reason, "; ") // the advice that follows is for a cluster that has lost its machines
	fmt.Fprintf(m.Out, "%s, and is not ready yet: %s\n", done, cmp.Or(reason, err.Error()))
	return nil
}
