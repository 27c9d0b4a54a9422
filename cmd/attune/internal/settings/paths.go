package settings

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file expands and checks the paths in settings. A mistake in a path is worse than in other values: a new
// directory is created, and the controller starts without its data.

var (
	pathSetting = regexp.MustCompile(`-(dir|file|cert|key|ca)$`)
	// strayMark matches the remains of a comment or of quotes: data# ssd, data; or "data.
	strayMark = regexp.MustCompile(`[#;]\s|\s[#;]|[;,]$|^["'“”‘’]|["'“”‘’]$`)
)

// pathsIn returns the paths of the files, directories and sockets in a value of st.
func (st *setting) pathsIn(value string) (paths []string) {
	var elements []string
	scheme := "pebble://"
	switch {
	case pathSetting.MatchString(st.key) && value != "":
		return []string{value}
	case st.key == "backend":
		elements = []string{value}
	case st.key == "keyspace-backends":
		named, _ := namedBackends(value) // errors are reported when the setting is applied
		for _, url := range named {
			elements = append(elements, url)
		}
	case st.key == "listen" || st.key == "admin" || st.key == "controllers":
		elements, scheme = List(value), "unix:"
	}
	for _, element := range elements {
		if rest, ok := strings.CutPrefix(element, scheme); ok {
			path, _, _ := strings.Cut(rest, "?")
			paths = append(paths, path)
		}
	}
	return paths
}

// pathWithComment returns the path that a setting names if its trailing comment is read as part of the path.
// found reports whether there are data at that path. Such directories exist, and without them their controllers would start empty.
func (st *setting) pathWithComment(value, withComment string) (path string, found bool) {
	paths := st.pathsIn(withComment)
	if len(paths) != 1 || slices.Contains(st.pathsIn(value), paths[0]) {
		return "", false
	}
	return paths[0], hasData(paths[0])
}

// expandPaths returns value with home directories in place of ~. It rejects a path that looks like a mistake,
// unless the path exists. quoted tells whether the value was in quotes.
func (s *Sources) expandPaths(st *setting, value string, quoted bool) (string, error) {
	for _, path := range st.pathsIn(value) {
		_, err := os.Stat(path)
		switch exists := err == nil; {
		case strings.HasPrefix(path, "~") && hasData(path):
			s.warn(st.key, "using %q below the working directory, as it has data; to use the home directory, move the data there", path)
		case exists && !strings.HasPrefix(path, "~"):
		case variable.MatchString(path):
			return "", fmt.Errorf("%q has a variable, which is not expanded: write the whole path", path)
		case strings.Contains(path, "/~/"):
			return "", fmt.Errorf("%q has ~ in the middle, where it is not expanded: write the whole path", path)
		case strayMark.MatchString(path) && !quoted:
			return "", fmt.Errorf("%q seems to have a comment or a stray character: a comment begins with a blank and #; if this is the name, put it in quotes", path)
		case strings.HasPrefix(path, "~"):
			expanded, err := expandHome(path)
			if err != nil {
				return "", fmt.Errorf("%q: %w; write the whole path", path, err)
			}
			value = replacePath(value, path, expanded)
		}
	}
	return value, nil
}

// replacePath replaces a whole path in a value, and not a longer one that begins with it.
func replacePath(value, path, by string) string {
	whole := regexp.MustCompile(regexp.QuoteMeta(path) + `([?,\s"']|$)`)
	return whole.ReplaceAllStringFunc(value, func(match string) string { return by + match[len(path):] })
}

// expandHome replaces the ~ or ~user at the beginning of a path, as a shell does.
func expandHome(path string) (string, error) {
	name, rest, _ := strings.Cut(path[1:], "/")
	if name == "" {
		home, err := os.UserHomeDir()
		return filepath.Join(home, rest), err
	}
	owner, err := user.Lookup(name)
	if err != nil {
		return "", err
	}
	return filepath.Join(owner.HomeDir, rest), nil
}

// hasData reports whether path is a file, or a directory that is not known to be empty.
func hasData(path string) bool {
	if _, err := os.Stat(path); err != nil {
		return false
	}
	entries, err := os.ReadDir(path)
	return err != nil || len(entries) > 0
}
