package settings

import (
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
)

// settingLines records which settings a file has.
type settingLines struct {
	set       map[string]int   // the line number of each setting, from 1
	mentioned map[string][]int // these lines, and those that are commented out, as in # name = n1
}

// parse finds the lines and values of the settings in a flat INI file, and rejects unknown settings. Names may be in
// any case, and have _ in place of -.
func (c *command) parse(file, text string) (lines settingLines, values map[string]any, err error) {
	valid := append(c.keys(), c.otherKeys...)
	lines = settingLines{set: make(map[string]int), mentioned: make(map[string][]int)}
	values = make(map[string]any)
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		if line[0] == '#' || line[0] == ';' {
			key, _, found := strings.Cut(strings.TrimLeft(line, "#; \t"), "=")
			key = userinput.Fold(strings.TrimSpace(key))
			if found && slices.Contains(valid, key) {
				lines.mentioned[key] = append(lines.mentioned[key], i+1)
			}
			continue
		}
		at := fmt.Sprintf("%s:%d", file, i+1)
		if line[0] == '[' {
			return settingLines{}, nil, fmt.Errorf("%s: sections are not used here; write key = value", at)
		}
		spelled, value, found := strings.Cut(line, "=")
		spelled = strings.TrimSpace(spelled)
		key := userinput.Fold(spelled)
		if !found || strings.Contains(key, "://") { // the = of a URL's option does not count
			return settingLines{}, nil, fmt.Errorf("%s: want key = value, have %q", at, withoutPassword(line))
		}
		if !slices.Contains(valid, key) {
			hint := c.name + " --help lists them"
			if near := userinput.Nearest(key, valid); near != "" {
				hint = fmt.Sprintf("did you mean %q?", near)
			}
			return settingLines{}, nil, fmt.Errorf("%s: unknown setting %q; %s", at, spelled, hint)
		}
		if first := lines.set[key]; first > 0 {
			return settingLines{}, nil, fmt.Errorf("%s: %q was already set in line %d", at, key, first)
		}
		lines.set[key] = i + 1
		if value != "" || !c.skipsEmpty {
			values[key] = value
		}
		lines.mentioned[key] = append(lines.mentioned[key], i+1)
	}
	return lines, values, nil
}

// clientKeys are the keys of a configuration file that only client commands use. Each supplies the default of a
// flag, as its environment variable does: client-user, for example, is the default of --user.
var clientKeys = []string{ClientServer, "client-user", "client-password-file", "client-tls-ca", "client-tls-cert", "client-tls-key"}

// ClientServer is the key of the address at which commands work as memcache clients, in place of the controller's own.
const ClientServer = "client-server"
