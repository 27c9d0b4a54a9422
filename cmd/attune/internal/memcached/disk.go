package memcached

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/controller/config"
)

// dirSuffix is appended to the name of a memcached data file to name the directory that attune uses instead.
// memcached keeps its data in single files, whereas attune needs directories.
const dirSuffix = ".attune"

// extPath is the value of -o ext_path: FILE:SIZE[:BUCKET].
var extPath = regexp.MustCompile(`(?i)^([^:?]+):([0-9]+)([mgtp])(?::(?:default|compact|lowttl|chunked|coldcompact|old))?$`)

// translateExtPath sets the backend for -o ext_path, or returns why that is ignored.
func translateExtPath(run map[string]string, value string) (ignored string, err error) {
	parts := extPath.FindStringSubmatch(value)
	if parts == nil {
		return "", fmt.Errorf("want FILE:SIZE, with a size in m, g, t or p, such as /data/file:64g; have %q", value)
	}
	if run["backend"] != "" {
		return "all values are in " + run["backend"], nil
	}
	file, err := filepath.Abs(parts[1])
	if err != nil {
		return "", err
	}
	if info, err := os.Stat(file); err == nil && info.Mode()&os.ModeDevice != 0 {
		return "", errors.New("a device cannot be used directly: name a file on a file system")
	}
	run["backend"] = fmt.Sprintf("pebble://%s%s?size=%s%siB", file, dirSuffix, parts[2], strings.ToUpper(parts[3]))
	return "", nil
}

// extFileOf returns the file of -o ext_path, if the backend in run stands for that option.
func extFileOf(run map[string]string) (file string, found bool) {
	path, _, _ := strings.Cut(strings.TrimPrefix(run["backend"], "pebble://"), "?")
	return strings.CutSuffix(path, dirSuffix)
}

// replacesMemcachedFile reports whether the data directory in run stands for the file of -e or of -o ext_path.
func replacesMemcachedFile(run map[string]string) bool {
	if run["data-dir"] != "" {
		return strings.HasSuffix(run["data-dir"], dirSuffix)
	}
	_, found := extFileOf(run)
	return found
}

// isDisposable reports whether -e or -o ext_path alone has given the controller its data directory, and the operator has not
// asked for durability. fs has the command line, and run its translation. The settings in c may also come from a file or a variable.
func isDisposable(fs *pflag.FlagSet, run map[string]string, c *config.Config) bool {
	chosenByOperator := fs.Changed("data-dir") || fs.Changed("backend") || c.DataDir != run["data-dir"]
	return replacesMemcachedFile(run) && !chosenByOperator && c.Sync == disk.OS.String()
}

// translateDisk sets the data directory for -e, and returns notes on that and on -o ext_path.
func translateDisk(run map[string]string, memoryFile string) (notes []string) {
	extFile, translated := extFileOf(run)
	switch {
	case memoryFile != "" && (translated || run["data-dir"] != ""):
		notes = append(notes, "ignored -e: the items are on disk already, and survive a restart")
	case memoryFile != "":
		run["data-dir"] = memoryFile + dirSuffix
		notes = append(notes, fmt.Sprintf("-e: the items are kept in %s, which needs up to three times -m, and 128 MiB that stay free", run["data-dir"]))
		notes = append(notes, unusedFile(memoryFile)...)
	}
	if translated {
		notes = append(notes, unusedFile(extFile)...)
	}
	if translated || memoryFile != "" {
		defaultsForDisk(run)
	}
	return notes
}

// defaultsForDisk lets a controller with a data directory start wherever memcached would.
func defaultsForDisk(run map[string]string) {
	if run["join"] == "" && run["expect"] == "" {
		// The controller forms a cluster of one. Use any free ports, because several servers on one machine
		// differ only in their client ports.
		run["peer"], run["gossip"] = cmp.Or(run["peer"], "127.0.0.1:0"), cmp.Or(run["gossip"], "127.0.0.1:0")
	}
}

// unusedFile returns a note on a file that memcached has left behind, because the file may occupy most of the disk.
func unusedFile(file string) []string {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s is not read: delete it to free its %s", file, humanize.IBytes(uint64(info.Size())))}
}
