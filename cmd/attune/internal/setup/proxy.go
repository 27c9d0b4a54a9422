package setup

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/files/userinput"
)

// validGroup matches the names that systemd takes unescaped as the instance of a unit.
var validGroup = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)

// proxyService describes a proxy as the units of the package run it.
type proxyService struct {
	file, unit string
	units      []string // its socket and its service
	address    string   // of its socket unit
}

// proxyFor returns the service for a group, or for all users if group is empty.
func proxyFor(group string) proxyService {
	if group == "" {
		return proxyService{"proxy.ini", "attune-proxy", []string{"attune-proxy.socket", "attune-proxy"}, "127.0.0.1:11211"}
	}
	unit := "attune-proxy@" + group
	return proxyService{"proxy-" + group + ".ini", unit, []string{unit + ".socket", unit}, "unix:/run/attune-proxy-" + group + ".sock"}
}

func (m *Machine) installProxy(input []byte, group string) error {
	text, err := userinput.Text(input)
	given := settings.Text(text)
	application := namespace.OfUser(given.Value("user")).Name()
	if err != nil || application == "" || given.Value("password") == "" {
		return errors.New("the input is neither a tar of attune init nor a file of attune app add; if it comes from a pipe, the command before may have failed")
	}
	if err := m.checkGroup(group); err != nil {
		return err
	}
	service := proxyFor(group)
	installed, err := readSettings(m.path(service.file))
	if err != nil {
		return err
	}
	if err := checkApplication(installed, given); err != nil {
		return fmt.Errorf("%s %w: to serve both, choose another --group; to replace that proxy, first move its file away", m.path(service.file), err)
	}
	merged := mergeProxy(installed, given)
	if group != "" {
		merged = withDefault(withDefault(merged, "listen", service.address), "admin", "off") // the default port would clash
	}
	if err := m.startProxy(service, merged); err != nil {
		return err
	}
	at := addressOf(merged, service)
	if err := m.await("stats", "settings", "--server", at); err != nil {
		return fmt.Errorf("the proxy is installed, but does not serve %s yet: %w; journalctl -u %s has its log", application, err, service.unit)
	}
	fmt.Fprintf(m.Out, "%s is served at %s\n", application, at)
	m.warnOfOpenProxy()
	return m.setDefaultServer(at)
}

func (m *Machine) checkGroup(group string) error {
	switch {
	case group == "":
		return nil
	case !validGroup.MatchString(group):
		return fmt.Errorf("--group %q: want letters, digits, dots, hyphens and underscores", group)
	case group == serviceGroup:
		return fmt.Errorf("--group %s: that group can read all passwords; give the application a group of its own", group)
	case !m.hasSystemd():
		return errors.New("--group needs systemd, which gives the socket to the group: see docs/topics/by-hand.md")
	}
	if _, err := m.groupID(group); err != nil {
		return fmt.Errorf("--group: %w: name the group with which the application runs", err)
	}
	return nil
}

// checkApplication returns an error if a proxy's file is for another application or another cluster than given. The
// error continues a sentence about that file.
func checkApplication(installed, given settings.Text) error {
	if installed.Value("controllers") == "" && installed.Value("user") == "" { // other settings, such as listen, may be prepared
		return nil
	}
	if installed.Value("user") != given.Value("user") {
		return fmt.Errorf("has another login than %s", given.Value("user"))
	}
	controllers := settings.List(installed.Value("controllers"))
	isSame := len(without(controllers, settings.List(given.Value("controllers")))) < len(controllers)
	if a, b := installed.Certificates(), given.Certificates(); a != "" && b != "" {
		isSame = shareCertificate([]byte(a), []byte(b))
	}
	if !isSame {
		return errors.New("is for another cluster")
	}
	return nil
}

// mergeProxy returns given, with the settings that an operator has added to installed.
func mergeProxy(installed, given settings.Text) settings.Text {
	for _, key := range without(installed.Keys(), append(given.Keys(), "password-file")) { // that one would override the new password
		given = given.WithLine(key, installed.Line(key))
	}
	if usesOtherPorts := len(without(portsOf(installed), portsOf(given))) > 0; usesOtherPorts { // which may have options
		given = given.WithLine("controllers", installed.Line("controllers"))
	}
	return given
}

// portsOf returns the ports of the controllers in a proxy's file.
func portsOf(text settings.Text) (ports []string) {
	for _, controller := range settings.List(text.Value("controllers")) {
		ports = append(ports, controller[strings.LastIndexByte(controller, ':')+1:])
	}
	return ports
}

func withDefault(text settings.Text, key, value string) settings.Text {
	if text.Value(key) != "" {
		return text
	}
	return text.With(key, value)
}

// addressOf returns the first address at which a proxy serves.
func addressOf(text settings.Text, service proxyService) string {
	listen := append(settings.List(text.Value("listen")), service.address)
	first, _, _ := strings.Cut(listen[0], "?")
	return first
}

// startProxy writes the file of a proxy, and starts or reloads it.
func (m *Machine) startProxy(service proxyService, text settings.Text) error {
	c, err := m.newChange()
	if err != nil {
		return err
	}
	if err := c.write(service.file, []byte(text)); err != nil {
		return c.undo(err)
	}
	if err := m.check("proxy", service.file); err != nil {
		return c.undo(err)
	}
	if !m.hasSystemd() {
		return m.errNoSystemd("proxy", service.file)
	}
	if m.isActive(service.unit) { // its sockets stay as they are
		if _, err := m.run("systemctl", "reload", service.unit); err != nil {
			return c.undo(fmt.Errorf("the running proxy refuses the file, and journalctl -u %s says why: %w", service.unit, err))
		}
		return nil
	}
	// Enabled units would take the address at the next boot, before the memcached that holds it now. So they must start first.
	for _, unit := range service.units {
		if _, err := m.run("systemctl", "start", unit); err != nil {
			_, stopping := m.run("systemctl", slices.Concat([]string{"stop"}, service.units)...)
			_, _ = m.Run("systemctl", "reset-failed", unit) // or systemd calls the machine degraded; it fails if the unit is not marked
			return c.undo(errors.Join(fmt.Errorf("the proxy has not started; a memcached may hold its address: %w", err), stopping))
		}
	}
	if _, err := m.run("systemctl", slices.Concat([]string{"enable"}, service.units)...); err != nil {
		return fmt.Errorf("the proxy runs, but will not start after a reboot: %w", err)
	}
	return nil
}

// warnOfOpenProxy warns if a machine has proxies for groups, and also one that lends its login to every process.
func (m *Machine) warnOfOpenProxy() {
	open := proxyFor("")
	forGroups, _ := filepath.Glob(m.path(proxyFor("*").file)) // the pattern is valid
	text, _ := readSettings(m.path(open.file))                // a proxy could not read it either
	if user := text.Value("user"); user != "" && len(forGroups) > 0 {
		fmt.Fprintf(m.Warnings, "attune: warning: every process of this machine, whatever its group, can use the keys of %s at %s; to close that port, see docs/topics/namespaces.md\n",
			user, addressOf(text, open))
	}
}

// setDefaultServer makes commands use the proxy at an address, unless they use a controller or another proxy of this machine.
func (m *Machine) setDefaultServer(at string) error {
	config, err := readSettings(m.path(configFile))
	if err != nil {
		return err
	}
	if len(config.Keys()) > 0 || m.isActive(controllerUnit) {
		if config.Value(settings.ClientServer) != at {
			fmt.Fprintf(m.Warnings, "attune: note: commands such as attune get reach this application only with --server %s\n", at)
		}
		return nil
	}
	c, err := m.newChange()
	if err != nil {
		return err
	}
	return c.write(configFile, []byte(config.With(settings.ClientServer, at)))
}
