package shell

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/servers/stat"
)

// command is a row of the command table, which drives execution, help and completion.
type command struct {
	name     string
	aliases  []string
	args     string   // as printed by help
	min, max int      // number of arguments; max < 0 means any number
	options  []string // which of --ttl, --flags, --raw and --json it accepts
	sections []string // completions of its first argument
	short    string   // one line for the list
	long     string   // further text for `help NAME`; may be empty
	run      func(sh *shell, in input) error
	meta     bool // the line is sent as typed
	local    bool // not a memcache command
	operator bool // executed by Options.Operate
}

// input is the parsed arguments and options of a command.
type input struct {
	verb  string
	args  []word
	ttl   int32
	flags uint32
	raw   bool
	json  bool
	// For meta commands only.
	line  string // as typed, up to " -- "
	block *word  // the value after " -- ", or nil
}

// commands returns the command table. A variable would be an initialization cycle, because the help command is
// in the table and prints it.
func commands() []command {
	stores := []string{"--ttl", "--flags"}
	raw := []string{"--raw"}
	asJSON := []string{"--json"}
	return []command{
		{name: "get", args: "KEY...", min: 1, max: -1, options: raw, run: (*shell).get,
			short: "print the values of keys"},
		{name: "gets", args: "KEY...", min: 1, max: -1, options: raw, run: (*shell).get,
			short: "print values with flags, size and cas unique",
			long:  "The line above each value reads: VALUE key flags bytes unique."},
		{name: "gat", args: "TTL KEY...", min: 2, max: -1, options: raw, run: (*shell).getAndTouch,
			short: "print values and set a new time to live"},
		{name: "gats", args: "TTL KEY...", min: 2, max: -1, options: raw, run: (*shell).getAndTouch,
			short: "like gat, and also print flags, size and cas unique"},
		{name: "set", aliases: []string{"put"}, args: "KEY VALUE [--ttl N] [--flags N]", min: 2, max: 2, options: stores, run: (*shell).store,
			short: "store a value"},
		{name: "add", args: "KEY VALUE [--ttl N] [--flags N]", min: 2, max: 2, options: stores, run: (*shell).store,
			short: "store a value if the key does not exist"},
		{name: "replace", args: "KEY VALUE [--ttl N] [--flags N]", min: 2, max: 2, options: stores, run: (*shell).store,
			short: "store a value if the key exists"},
		{name: "append", args: "KEY VALUE", min: 2, max: 2, run: (*shell).store,
			short: "append to a value; TTL and flags are kept"},
		{name: "prepend", args: "KEY VALUE", min: 2, max: 2, run: (*shell).store,
			short: "prepend to a value; TTL and flags are kept"},
		{name: "cas", args: "KEY UNIQUE VALUE [--ttl N] [--flags N]", min: 3, max: 3, options: stores, run: (*shell).compareAndSwap,
			short: "store a value if the item is unchanged",
			long:  "UNIQUE is the cas unique that gets printed: it changes with every write of the item."},
		{name: "incr", args: "KEY [DELTA]", min: 1, max: 2, run: (*shell).count,
			short: "add DELTA (default 1) to a decimal number"},
		{name: "decr", args: "KEY [DELTA]", min: 1, max: 2, run: (*shell).count,
			short: "subtract DELTA (default 1), not below 0"},
		{name: "touch", args: "KEY TTL", min: 2, max: 2, run: (*shell).touch,
			short: "set a new time to live"},
		{name: "exists", args: "KEY", min: 1, max: 1, local: true, run: (*shell).exists,
			short: "print 1 if a key exists, else 0 with exit code 1"},
		{name: "ttl", args: "KEY", min: 1, max: 1, local: true, run: (*shell).ttl,
			short: "print the seconds until a key expires; -1 is never"},
		{name: "keys", args: "[PREFIX]", min: 0, max: 1, local: true, run: (*shell).keys,
			short: "print the keys that begin with PREFIX, in no order",
			long: "PREFIX has no wildcards, but a * at its end is ignored. The server lists all of its keys for this.\n" +
				"If a memcached server is too busy to list them, the command waits for up to a minute."},
		{name: "delete", aliases: []string{"del"}, args: "KEY", min: 1, max: 1, run: (*shell).delete,
			short: "delete a key"},
		{name: "flush", aliases: []string{"flush_all"}, args: "[DELAY]", min: 0, max: 1, run: (*shell).flush,
			short: "delete all items, now or in DELAY seconds",
			long:  "Sends flush_all: the items stored until then are deleted on all controllers."},
		{name: "flush_prefix", args: "PREFIX", min: 1, max: 1, run: (*shell).flushPrefix,
			short: "delete all items whose keys begin with PREFIX",
			long:  "PREFIX is compared byte by byte, without wildcards: user:7 also matches user:70."},
		{name: "stats", args: "[SECTION...]", min: 0, max: -1, run: (*shell).stats,
			sections: []string{"attune", "conns", "items", "reset", "settings", "sizes", "slabs"},
			short:    "print the server's statistics"},
		{name: "version", run: (*shell).version, short: "print the server's version"},
		{name: "mg", args: "KEY [FLAG...]", meta: true, run: (*shell).meta, options: raw, short: "meta get: read an item; flags select what is returned", long: metaHelp},
		{name: "ms", args: "KEY [LENGTH] [FLAG...] -- VALUE", meta: true, run: (*shell).meta, options: raw, short: "meta set: store an item",
			long: metaHelp + `

The value is on the same line, after " -- ":

  ms greeting T60 c -- "hello, world"
  ms picture -- @picture.png

The shell inserts its LENGTH. If you give one, it must be correct.`},
		{name: "md", args: "KEY [FLAG...]", meta: true, run: (*shell).meta, options: raw, short: "meta delete: delete or invalidate an item", long: metaHelp},
		{name: "ma", args: "KEY [FLAG...]", meta: true, run: (*shell).meta, options: raw, short: "meta arithmetic: increment or decrement", long: metaHelp},
		{name: "mn", meta: true, run: (*shell).meta, options: raw, short: "meta no-op: the server replies MN", long: metaHelp},
		{name: "me", args: "KEY [FLAG...]", meta: true, run: (*shell).meta, options: raw, short: "meta debug: print an item's metadata", long: metaHelp},
		{name: "explain", args: "KEY [--json]", min: 1, max: 1, options: asJSON, local: true, run: (*shell).explain,
			short: "explain why a get hits or misses, with each replica",
			long: `Queries all controllers through the current one. For a missing key, it says whether the key
was deleted, expired, flushed or evicted, and when, or else how far back the controller
remembers. The exit code is 1 if a get would not hit. In a namespace, KEY is a key of that
namespace, and is printed as it is stored. The command also works at a proxy. It needs the
admin token only with --admin, or for a key that its user may not read.`},
		{name: "watch", args: "[PREFIX] [--json]", min: 0, max: 1, options: asJSON, local: true, run: (*shell).watch,
			short: "stream changes to keys that begin with PREFIX",
			long: `Prints each change when it takes effect on this controller, whichever controller executed
it, until Ctrl-C: set (a new value), touch (new TTL or flags, same value), delete, evict,
expire (when the expired item is removed) and flush. A reader that is too slow loses
events; watch prints how many. At an address with a namespace, it prints only the keys of
that namespace.`},
		{name: "trace", args: "COMMAND... [--json]", min: 1, max: -1, options: asJSON, local: true, run: (*shell).trace,
			short: "run a command and print the time of each step",
			long: `The command is executed, with the namespace, the flush-prefix and the read options of the
address. US is the time in microseconds since the controller received it, TOOK the duration
of the step.`},
		{name: "show", args: "[--watch[=TIME]] [--json]", max: -1, local: true, operator: true, run: (*shell).operate,
			short: "show the cluster: members, leader, replication lag"},
		{name: "ready", max: -1, local: true, operator: true, run: (*shell).operate,
			short: "check whether this controller serves its level"},
		{name: "join", args: "[GOSSIP-ADDRESS...]", max: -1, local: true, operator: true, run: (*shell).operate,
			short: "print how to add a controller, or connect one"},
		{name: "leave", args: "NAME [--timeout TIME]", min: 1, max: -1, local: true, operator: true, run: (*shell).operate,
			short: "remove a controller (to end the shell: quit)"},
		{name: "leader", args: "[transfer [--to NAME]]", max: -1, sections: []string{"transfer"}, local: true, operator: true, run: (*shell).operate,
			short: "print the leader, or transfer leadership"},
		{name: "top", args: "[NAME] [--rows N] [--json]", max: -1, local: true, operator: true, run: (*shell).operate,
			short: "print hot keys, prefixes and clients"},
		{name: "keyspace", args: "[set|remove|cancel ...]", max: -1, sections: []string{"cancel", "remove", "set"}, local: true, operator: true, run: (*shell).operate,
			short: "show or change the keyspaces"},
		{name: "shards", args: "[NUMBER] [--replicas N]", max: -1, local: true, operator: true, run: (*shell).operate,
			short: "change the number of shards or replicas"},
		{name: "snapshot", args: "save|restore|inspect|salvage ...", max: -1, sections: []string{"inspect", "restore", "salvage", "save"}, local: true, operator: true, run: (*shell).operate,
			short: "save all items to a local file, or restore them"},
		{name: "fault", args: "list|clear|...", max: -1, sections: []string{"clear", "clock", "delay", "drop", "list", "partition", "pause"}, local: true, operator: true, run: (*shell).operate,
			short: "inject network and clock faults, for tests"},
		{name: "help", aliases: []string{"?"}, args: "[COMMAND]", min: 0, max: 1, local: true, run: (*shell).help,
			short: "print this text, or the help of one command"},
		{name: "quit", aliases: []string{"exit"}, local: true, run: func(*shell, input) error { return errQuit }, short: "end this shell (or press Ctrl-D)"},
	}
}

// optionHelp has the help of options. The word in backquotes is the name of the value.
var optionHelp = map[string]string{
	"--ttl": "`time` to live, in seconds or such as 10m; 0 never expires", "--flags": "`number` from 0 to 4294967295 that is stored with the value",
	"--raw": "print the exact bytes and nothing else", "--json": "print JSON",
}

const metaHelp = `The line is sent to the server as typed, without processing quotes or escapes, and the
reply is printed as received. The flag q suppresses replies. The exit code is 1 for EN,
NF, NS and EX.`

// lookup finds a command by one of its names, in any case.
func lookup(name string) (command, bool) {
	all := commands()
	i := slices.IndexFunc(all, func(c command) bool {
		return name != "" && slices.ContainsFunc(c.names(), func(n string) bool { return strings.EqualFold(n, name) })
	})
	if i < 0 {
		return command{}, false
	}
	return all[i], true
}

func (c command) names() []string { return append([]string{c.name}, c.aliases...) }

// Command describes a command of the shell to a program that offers it too.
type Command struct {
	Name    string
	Aliases []string
	Args    string            // as in a usage line
	Short   string            // one-line description
	Long    string            // further description; may be empty
	Options map[string]string // help text of each option, by name without dashes
	Local   bool              // an attune command rather than a memcache command
}

// Commands lists the commands that programs can offer outside a shell, with [Run]. It does not
// include those of [Options.Operate].
func Commands() (all []Command) {
	for _, c := range commands() {
		if c.operator || c.name == "help" || c.name == "quit" {
			continue
		}
		options := make(map[string]string)
		for _, o := range c.options {
			options[o[2:]] = optionHelp[o]
		}
		all = append(all, Command{c.name, c.aliases, c.args, c.short, c.long, options, c.local})
	}
	return all
}

// unknown returns the error for an unknown command.
func unknown(name string) error {
	var names []string
	for _, c := range commands() {
		names = append(names, c.names()...)
	}
	hint := ""
	if near := userinput.Nearest(name, names); near != "" {
		hint = fmt.Sprintf("did you mean %s? ", near)
	}
	return usageError(fmt.Sprintf("no command %q; %shelp lists them", name, hint))
}

func (sh *shell) get(in input) error {
	keys, err := keysOf(in.args)
	if err != nil {
		return err
	}
	items, err := sh.client.GetMulti(keys)
	if err != nil {
		return err
	}
	return sh.showItems(keys, items, in)
}

func (sh *shell) getAndTouch(in input) error {
	ttl, err := ttlOf(in.args[0].text)
	if err != nil {
		return err
	}
	keys, err := keysOf(in.args[1:])
	if err != nil {
		return err
	}
	if in.verb == "gats" {
		return sh.getsAndTouch(ttl, keys, in)
	}
	items := map[string]*memcache.Item{}
	for _, key := range keys {
		item, err := sh.client.GetAndTouch(key, ttl)
		if err == nil {
			items[key] = item
		} else if !errors.Is(err, memcache.ErrCacheMiss) {
			return err
		}
	}
	return sh.showItems(keys, items, in)
}

// getsAndTouch implements gats, which gomemcache does not support.
func (sh *shell) getsAndTouch(ttl int32, keys []string, in input) error {
	items := map[string]*memcache.Item{}
	request := fmt.Sprintf("gats %d %s\r\n", ttl, strings.Join(keys, " "))
	err := sh.client.Raw(sh.ctx, []byte(request), func(line, block []byte) bool {
		var item memcache.Item
		var size int
		if n, _ := fmt.Sscanf(string(line), "VALUE %s %d %d %d", &item.Key, &item.Flags, &size, &item.CasID); n < 4 {
			return false
		}
		item.Value = bytes.Clone(block)
		items[item.Key] = &item
		return true
	})
	if err != nil {
		return err
	}
	return sh.showItems(keys, items, in)
}

// showItems prints the items that exist, each below a line with its key if there are several keys. If a key is
// missing, it returns a negativeReply.
func (sh *shell) showItems(keys []string, items map[string]*memcache.Item, in input) error {
	var missing []string
	for _, key := range keys {
		item := items[key]
		switch {
		case item == nil:
			missing = append(missing, key)
			continue
		case in.raw:
		case in.verb == "gets", in.verb == "gats":
			sh.header("VALUE %s %d %d %d", key, item.Flags, len(item.Value), item.CasID)
		case len(keys) > 1:
			sh.header("VALUE %s %d %d", key, item.Flags, len(item.Value))
		}
		sh.show(item.Value, in.raw)
	}
	if missing != nil {
		return negativeReply("NOT_FOUND " + strings.Join(missing, " "))
	}
	return nil
}

func (sh *shell) store(in input) error {
	return sh.storeItem(in, in.args[1], 0)
}

func (sh *shell) compareAndSwap(in input) error {
	unique, err := strconv.ParseUint(in.args[1].text, 10, 64)
	if err != nil {
		return usageError("UNIQUE must be the last number of a line that gets prints, not " + strconv.Quote(in.args[1].text))
	}
	return sh.storeItem(in, in.args[2], unique)
}

func (sh *shell) storeItem(in input, w word, unique uint64) error {
	keys, err := keysOf(in.args[:1])
	if err != nil {
		return err
	}
	value, err := sh.value(w)
	if err != nil {
		return err
	}
	item := &memcache.Item{Key: keys[0], Value: value, Flags: in.flags, Expiration: in.ttl, CasID: unique}
	switch in.verb {
	case "set":
		err = sh.client.Set(item)
	case "add":
		err = sh.client.Add(item)
	case "replace":
		err = sh.client.Replace(item)
	case "append":
		err = sh.client.Append(item)
	case "prepend":
		err = sh.client.Prepend(item)
	case "cas":
		err = sh.client.CompareAndSwap(item)
	}
	return sh.result("STORED", err)
}

// count implements incr and decr.
func (sh *shell) count(in input) error {
	keys, err := keysOf(in.args[:1])
	if err != nil {
		return err
	}
	delta := uint64(1)
	if len(in.args) > 1 {
		delta, err = strconv.ParseUint(in.args[1].text, 10, 64)
		if err != nil {
			return usageError("DELTA must be a number from 0 to 18446744073709551615, not " + strconv.Quote(in.args[1].text))
		}
	}
	count := sh.client.Increment
	if in.verb == "decr" {
		count = sh.client.Decrement
	}
	n, err := count(keys[0], delta)
	return sh.result(strconv.FormatUint(n, 10), err)
}

func (sh *shell) touch(in input) error {
	keys, err := keysOf(in.args[:1])
	if err != nil {
		return err
	}
	ttl, err := ttlOf(in.args[1].text)
	if err != nil {
		return err
	}
	return sh.result("TOUCHED", sh.client.Touch(keys[0], ttl))
}

func (sh *shell) delete(in input) error {
	keys, err := keysOf(in.args)
	if err != nil {
		return err
	}
	return sh.result("DELETED", sh.client.Delete(keys[0]))
}

func (sh *shell) flush(in input) error {
	if len(in.args) == 1 {
		delay, err := ttlOf(in.args[0].text)
		if err != nil {
			return err
		}
		in.args = []word{{text: fmt.Sprint(delay)}}
	}
	return sh.lines("flush_all", in.args, func(line string) bool {
		fmt.Fprintln(sh.out, line)
		return false
	})
}

func (sh *shell) flushPrefix(in input) error {
	if strings.Contains(in.args[0].text, "*") { // the command keys accepts one
		fmt.Fprintln(sh.err, "warning: the star is part of the prefix, so only keys that have it are flushed; to flush user:1 and user:2, write flush_prefix user:")
	}
	return sh.lines("flush_prefix", in.args, func(line string) bool {
		fmt.Fprintln(sh.out, line)
		return false
	})
}

func (sh *shell) stats(in input) error {
	return sh.lines("stats", in.args, func(line string) bool {
		name, value, ok := stat.Parse(line)
		if !ok {
			if line != "END" {
				fmt.Fprintln(sh.out, line) // RESET and OK; ITEM lines
			}
			return strings.HasPrefix(line, "ITEM ")
		}
		fmt.Fprintf(sh.out, "%-28s %s\n", name, value)
		return true
	})
}

func (sh *shell) version(input) error {
	return sh.lines("version", nil, func(line string) bool {
		fmt.Fprintln(sh.out, strings.TrimPrefix(line, "VERSION "))
		return false
	})
}

// lines sends a command that gomemcache lacks or supports only in part, and calls each for every response line
// until each returns false.
func (sh *shell) lines(verb string, args []word, each func(line string) (more bool)) error {
	for _, a := range args {
		if !printable([]byte(a.text)) || strings.ContainsAny(a.text, " \t\n") || a.text == "" {
			return usageError(fmt.Sprintf("%q cannot be an argument of %s", a.text, verb))
		}
		verb += " " + a.text
	}
	return sh.client.Raw(sh.ctx, []byte(verb+"\r\n"), func(line, _ []byte) bool { return each(string(line)) })
}

// meta sends a meta command as typed. It appends an "mn" to mark the end of the response, because the flag q
// may suppress the command's own response.
func (sh *shell) meta(in input) error {
	line, value, err := sh.metaRequest(in)
	if err != nil {
		return err
	}
	request := append([]byte(line), "\r\n"...)
	if value != nil {
		request = append(append(request, value...), "\r\n"...)
	}
	if in.verb != "mn" {
		request = append(request, "mn\r\n"...)
	}
	var answer error
	err = sh.client.Raw(sh.ctx, request, func(line, block []byte) bool {
		end := string(line) == "MN"
		if end && in.verb != "mn" {
			return false
		}
		status, _, _ := bytes.Cut(line, []byte(" "))
		switch string(status) {
		case "EN", "NF", "NS", "EX":
			answer = negativeReply("")
		}
		switch {
		case in.raw && block != nil:
			fmt.Fprintf(sh.out, "%s\r\n%s\r\n", line, block)
		case in.raw:
			fmt.Fprintf(sh.out, "%s\r\n", line)
		default:
			fmt.Fprintf(sh.out, "%s\n", line)
			if block != nil {
				sh.show(block, false)
			}
		}
		return !end
	})
	if err != nil {
		return err
	}
	return answer
}

// metaRequest returns the line to send and the data block of ms.
func (sh *shell) metaRequest(in input) (line string, value []byte, err error) {
	if strings.ContainsAny(in.line, "\r\n") {
		return "", nil, usageError("a request must be one line")
	}
	if (in.verb == "ms") != (in.block != nil) {
		if in.verb == "ms" {
			return "", nil, usageError("ms requires a value after \" -- \"")
		}
		return "", nil, usageError("only ms takes a value")
	}
	if in.block == nil {
		return in.line, nil, nil
	}
	value, err = sh.value(*in.block)
	if err != nil {
		return "", nil, err
	}
	fields := strings.Fields(in.line)
	if len(fields) < 2 {
		return "", nil, usageError("ms requires a key")
	}
	size := strconv.Itoa(len(value))
	if len(fields) > 2 && strings.Trim(fields[2], "0123456789") == "" { // no flag begins with a digit
		if fields[2] != size {
			return "", nil, usageError(fmt.Sprintf("the value has %s bytes, not %s", size, fields[2]))
		}
		return in.line, value, nil
	}
	return strings.Join(slices.Insert(fields, 2, size), " "), value, nil
}

// value returns the value of an argument: its text, a file, or standard input.
func (sh *shell) value(w word) ([]byte, error) {
	switch {
	case !w.bare(1): // its first character is quoted
	case w.text == "-":
		if sh.stdin == nil {
			return nil, usageError(`- is standard input, which is available only to a single command on the command line; for the value - write '-'`)
		}
		return io.ReadAll(sh.stdin)
	case strings.HasPrefix(w.text, "@@") && w.bare(2):
		return []byte(w.text[1:]), nil
	case strings.HasPrefix(w.text, "@"):
		value, err := os.ReadFile(w.text[1:])
		if err != nil {
			return nil, usageError(err.Error())
		}
		return value, nil
	}
	return []byte(w.text), nil
}

// keysOf converts words to keys, and rejects a word that would not be exactly one key on the wire. gomemcache's
// own check accepts the empty key.
func keysOf(words []word) ([]string, error) {
	keys := make([]string, len(words))
	for i, w := range words {
		if w.text == "" || len(w.text) > 250 || strings.ContainsFunc(w.text, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
			return nil, memcache.ErrMalformedKey
		}
		keys[i] = w.text
	}
	return keys, nil
}
