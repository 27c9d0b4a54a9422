package shell

import (
	"fmt"
	"strconv"
	"strings"
)

// A storage command may also be typed as in memcached's text protocol, with its value on the next line. That form has
// more arguments than the shell's own, so the two cannot be confused.

// storageLine is the first line of such a command: KEY FLAGS TTL LENGTH, and for cas UNIQUE.
type storageLine struct {
	input
	length int
	unique uint64
}

// parseStorageLine reports whether the words after a command have that form.
func parseStorageLine(cmd command, words []word) (line storageLine, ok bool) {
	count := 4
	if cmd.name == "cas" {
		count++
	}
	if len(words) != count || !strings.Contains(cmd.args, " VALUE") {
		return line, false
	}
	flags, badFlags := strconv.ParseUint(words[1].text, 10, 32)
	ttl, badTTL := strconv.ParseInt(words[2].text, 10, 32)
	length, badLength := strconv.ParseUint(words[3].text, 10, 31)
	var badUnique error
	if cmd.name == "cas" {
		line.unique, badUnique = strconv.ParseUint(words[4].text, 10, 64)
	}
	line.input = input{verb: cmd.name, args: words[:1], flags: uint32(flags), ttl: int32(ttl)}
	line.length = int(length)
	return line, badFlags == nil && badTTL == nil && badLength == nil && badUnique == nil
}

// storeNextLine executes the command with the next line as its value, which is taken literally.
func (sh *shell) storeNextLine(line storageLine) error {
	value, ok := sh.nextLine()
	if !ok {
		return usageError(fmt.Sprintf("a value of %d bytes must follow on the next line", line.length))
	}
	if len(value) != line.length {
		return usageError(fmt.Sprintf("the value has %d bytes, but the line before it says %d", len(value), line.length))
	}
	return sh.storeItem(line.input, word{text: value, quoted: true}, line.unique)
}
