package shell

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/bradfitz/gomemcache/memcache"
	"golang.org/x/term"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/files/userinput"
)

// Exit codes of [Run].
const (
	ExitOK    = 0 // success
	ExitNo    = 1 // a negative response: not found, not stored, exists
	ExitUsage = 2 // unknown or invalid command; nothing was sent
	ExitError = 3 // no connection, a lost one, or an error response
)

// Options configure a shell.
type Options struct {
	Servers []string      // controllers, the preferred one first: see client.New
	Timeout time.Duration // limits each network step; 0 means client.DefaultTimeout
	Raw     bool          // print the exact bytes of values
	Admin   string        // admin address of the controller; if empty, the controller is asked for it
	Token   string        // file with the admin token; empty if no token is required
	TLS     admin.TLS     // for the admin address
	Access  client.Access // for Servers
	// ServersNamed is true if the user has named Servers as well as Admin. Commands that use Admin then keep to the
	// namespace and the other options of that address, as they always do if Admin is empty.
	ServersNamed bool
	// Operate runs an operator's command, such as show, for the current controller. [Misused]
	// and [ErrNo] determine the exit code of its errors. If it is nil, these commands do not
	// exist.
	Operate func(ctx context.Context, at Target, args []string, out, err io.Writer) error
	// Complete returns the completions of the last word of an operator's command. It may query
	// the current controller. If it is nil, only the second word of some commands is completed.
	Complete func(ctx context.Context, at Target, words []string) []string
	In       io.Reader // commands, or the value "-" of a single command
	Out      io.Writer // results
	Err      io.Writer // negative responses and errors
}

// Target is the controller that a command is for.
type Target struct {
	Server string                        // its address for clients
	Admin  func() (*admin.Client, error) // returns its admin client
	// Namespace returns the name of the namespace at Server, as [FindNamespace] does.
	Namespace func() (string, error)
}

// Run executes the command in args, or, without args, the commands in In, line by line; if In
// and Out are the terminal of the process, it prompts for them. It returns an exit code. A
// script ends at the first line with a code above ExitNo, and returns the highest code of its
// lines. An interactive session returns 0 unless the terminal failed or ctx ended.
func Run(ctx context.Context, o Options, args []string) int {
	sh := newShell(ctx, o)
	defer sh.client.Close()
	switch {
	case len(args) > 0:
		sh.stdin = o.In
		return exitCode(sh.report(sh.runArgs(args), ""))
	case o.In == os.Stdin && o.Out == os.Stdout && isTerminal(o.In) && isTerminal(o.Out):
		return sh.interact()
	default:
		return sh.script(o.In)
	}
}

func newShell(ctx context.Context, o Options) *shell {
	sh := &shell{client: client.New(o.Servers...), raw: o.Raw, adminAddr: o.Admin, tokenFile: o.Token, adminTLS: o.TLS, operator: o.Operate, completer: o.Complete, unbuffered: o.Out, ctx: ctx}
	sh.out, sh.colourOut = bufio.NewWriter(o.Out), colours(o.Out)
	sh.err, sh.colourErr = o.Err, colours(o.Err)
	sh.outIsTerminal = isTerminal(o.Out)
	sh.onlyAdmin = o.Admin != "" && !o.ServersNamed && namespace.OfUser(o.Access.User) == ""
	if o.Timeout > 0 {
		sh.client.Timeout = o.Timeout
	}
	sh.client.DialContext, sh.client.Access = sh.dial, o.Access
	return sh
}

// shell runs commands one after the other.
type shell struct {
	client *client.Client
	raw    bool
	stdin  io.Reader // source of the value "-"; nil if standard input supplies the commands
	out    *bufio.Writer
	err    io.Writer
	// nextLine reads a line of the script or the terminal. It is nil for a single command.
	nextLine func() (line string, ok bool)

	adminAddr, tokenFile string // as in Options
	adminTLS             admin.TLS
	onlyAdmin            bool // the user has named no address for clients, so admin requests reach all keys
	operator             func(ctx context.Context, at Target, args []string, out, err io.Writer) error
	completer            func(ctx context.Context, at Target, words []string) []string
	unbuffered           io.Writer // the writer that out wraps

	colourOut, colourErr bool
	outIsTerminal        bool

	// ctx is the context of the running command. In an interactive session Ctrl-C cancels it. gomemcache does
	// not support contexts, so the command is interrupted by closing the connections in open.
	ctx  context.Context
	mu   sync.Mutex // guards open
	open []net.Conn
}

// These are the failures of a command that are neither network errors nor server errors.
type (
	negativeReply string // a negative response, as sent by the server; "" if already printed
	usageError    string
)

func (e negativeReply) Error() string { return string(e) }
func (e usageError) Error() string    { return string(e) }

// Misused marks err as the error of an invalid command.
func Misused(err error) error { return usageError(err.Error()) }

// ErrNo is a negative response that was printed already.
var ErrNo error = negativeReply("")

// errQuit ends a session.
var errQuit = errors.New("quit")

// translateError converts an error of gomemcache into the error that the shell prints. For errQuit it returns nil.
func translateError(err error) error {
	switch {
	case errors.Is(err, memcache.ErrCacheMiss):
		return negativeReply("NOT_FOUND")
	case errors.Is(err, memcache.ErrNotStored):
		return negativeReply("NOT_STORED")
	case errors.Is(err, memcache.ErrCASConflict):
		return negativeReply("EXISTS")
	case errors.Is(err, memcache.ErrMalformedKey):
		return usageError("a key has 1 to 250 bytes, without blanks and control characters")
	case errors.Is(err, errQuit):
		return nil
	}
	if line, ok := client.ErrorLine(err); ok {
		return errors.New(line)
	}
	return err
}

// exitCode is the exit code for err.
func exitCode(err error) int {
	switch err.(type) {
	case nil:
		return ExitOK
	case negativeReply:
		return ExitNo
	case usageError:
		return ExitUsage
	}
	return ExitError
}

// report flushes the output of a command, prints its error with the prefix where, and returns that error.
func (sh *shell) report(err error, where string) error {
	err = sh.explainLoss(translateError(err))
	if sh.ctx.Err() != nil && err != nil {
		err = errors.New("interrupted; the command may or may not have been executed")
	}
	if flushed := sh.out.Flush(); flushed != nil && err == nil {
		err = flushed
	}
	if err != nil && err != negativeReply("") {
		fmt.Fprintln(sh.err, paint(sh.colourErr, "31", where+err.Error()))
	}
	return err
}

// script runs the lines of r. It continues after a negative response and stops at an error, as
// later lines may depend on the failed one.
func (sh *shell) script(r io.Reader) int {
	worst, n := ExitOK, 0
	next, stop := iter.Pull2(userinput.Lines(r))
	defer stop()
	var unreadable error
	sh.nextLine = func() (string, bool) {
		line, err, ok := next()
		if ok {
			n++
			unreadable = err
		}
		return line, ok && err == nil
	}
	for line, ok := sh.nextLine(); ok; line, ok = sh.nextLine() {
		if name, _, _ := strings.Cut(line, " "); strings.Contains(name, "\x00") { // only a value may have that byte
			unreadable = userinput.ErrNoText
			break
		}
		err := sh.runLine(line)
		worst = max(worst, exitCode(sh.report(err, fmt.Sprintf("line %d: ", n))))
		if worst > ExitNo || errors.Is(err, errQuit) {
			break
		}
	}
	if unreadable != nil {
		return exitCode(sh.report(unreadable, fmt.Sprintf("line %d: ", n)))
	}
	return worst
}

// runLine runs one line of a session or script.
func (sh *shell) runLine(line string) error {
	line = strings.TrimLeft(line, " \t") // do not trim the end, where a blank may be escaped
	if strings.TrimSpace(line) == "" || line[0] == '#' {
		return nil
	}
	if cmd, ok := lookup(strings.Fields(line)[0]); ok && cmd.meta {
		head, tail, found := strings.Cut(line, " -- ")
		if !found {
			return sh.runMeta(cmd, head, nil)
		}
		value, err := sh.split(tail)
		if err != nil {
			return usageError(err.Error())
		}
		return sh.runMeta(cmd, head, value)
	}
	words, err := sh.split(line)
	if err != nil {
		return usageError(err.Error())
	}
	return sh.run(words)
}

// split splits a line into words, and prints their warnings.
func (sh *shell) split(line string) ([]word, error) {
	words, err := split(line)
	for _, w := range words {
		if w.warning != "" {
			fmt.Fprintln(sh.err, "warning:", w.warning)
		}
	}
	return words, err
}

// runArgs runs a command that is already split into words. They have no quotes, and backslashes
// are literal.
func (sh *shell) runArgs(args []string) error {
	words := make([]word, len(args))
	for i, a := range args {
		words[i].text = a
	}
	return sh.runWords(words)
}

// runWords runs a command that is split into words.
func (sh *shell) runWords(words []word) error {
	cmd, ok := lookup(words[0].text)
	if !ok || !cmd.meta {
		return sh.run(words)
	}
	var line []string
	for i, w := range words {
		if w.text == "--" && w.bare(2) {
			return sh.runMeta(cmd, strings.Join(line, " "), words[i+1:])
		}
		line = append(line, w.text)
	}
	return sh.runMeta(cmd, strings.Join(line, " "), nil)
}

// runMeta runs a meta command. line is the text before " -- ", and value the words after it, or nil.
func (sh *shell) runMeta(cmd command, line string, value []word) error {
	verb, rest, _ := strings.Cut(strings.TrimRight(line, " "), " ")
	if value == nil && isHelp(strings.TrimSpace(rest)) {
		return sh.describe(cmd)
	}
	line = cmd.name + line[len(verb):] // the server requires lower case
	in := input{verb: cmd.name, raw: sh.raw}
	in.line, in.raw = cutRaw(line, in.raw)
	switch {
	case value == nil:
	case len(value) == 1:
		in.block = &value[0]
	default:
		return usageError(`only one value may follow " -- "; quote a value that has blanks`)
	}
	return cmd.run(sh, in)
}

// cutRaw removes the word --raw from a meta line: no flag of the protocol begins with a dash.
func cutRaw(line string, raw bool) (string, bool) {
	before, ok := strings.CutSuffix(line, " --raw")
	return before, ok || raw
}

// run parses and executes any command other than a meta command.
func (sh *shell) run(words []word) error {
	cmd, ok := lookup(words[0].text)
	if !ok {
		return unknown(words[0].text)
	}
	if line, ok := parseStorageLine(cmd, words[1:]); ok && sh.nextLine != nil {
		return sh.storeNextLine(line)
	}
	in := input{verb: cmd.name, raw: sh.raw}
	if err := in.parse(cmd, words[1:]); err != nil {
		return err
	}
	valid := len(in.args) >= cmd.min && (cmd.max < 0 || len(in.args) <= cmd.max)
	if cmd.requestsHelp(words[1:], valid) {
		return sh.describe(cmd)
	}
	if len(in.args) > cmd.max && strings.Contains(cmd.args, " VALUE") {
		return usageError(fmt.Sprintf(`usage: %s %s: put a value with blanks in quotes, as in "two words"`, cmd.name, cmd.args))
	}
	if !valid {
		return usageError(fmt.Sprintf("usage: %s: %s", strings.TrimSpace(cmd.name+" "+cmd.args), cmd.short))
	}
	return cmd.run(sh, in)
}

// isHelp reports whether a word is a help option.
func isHelp(word string) bool { return word == "--help" || word == "-h" }

// requestsHelp reports whether the words after a command request its help. A word in the position of a value is
// always a value. Operators' commands and traced commands handle help options themselves. valid tells whether
// the command has a valid number of arguments.
func (c command) requestsHelp(words []word, valid bool) bool {
	traced := c.name == "trace" && len(words) > 1
	hasValue := valid && strings.Contains(c.args, "VALUE")
	if c.operator || traced || hasValue {
		return false
	}
	return slices.ContainsFunc(words, func(w word) bool { return isHelp(w.text) && w.bare(len(w.text)) })
}

// parse separates options from arguments. Options are --name N or --name=N, anywhere after the
// command. Any other word is an argument, whatever it begins with, as values may begin with
// anything.
func (in *input) parse(cmd command, words []word) error {
	for i := 0; i < len(words); i++ {
		name, value, given := strings.Cut(words[i].text, "=")
		if !words[i].bare(len(name)) || !slices.Contains(cmd.options, name) {
			in.args = append(in.args, words[i])
			continue
		}
		if name == "--raw" {
			in.raw = true
			continue
		}
		if name == "--json" {
			in.json = true
			continue
		}
		if !given {
			i++
			if i == len(words) {
				return usageError(name + " requires a number")
			}
			value = words[i].text
		}
		var err error
		if name == "--ttl" {
			in.ttl, err = ttlOf(value)
		} else {
			var flags uint64
			flags, err = strconv.ParseUint(value, 10, 32)
			if err != nil {
				err = usageError("--flags must be a number from 0 to 4294967295, not " + strconv.Quote(value))
			}
			in.flags = uint32(flags)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// result prints the result of a command, unless it failed.
func (sh *shell) result(text string, err error) error {
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(sh.out, text)
	return err
}

// maxShown is the maximum number of bytes of a value that are printed to a terminal.
const maxShown = 8 << 10

// show prints a value: text unchanged, and anything else like hexdump -C, because a terminal could interpret
// control characters.
func (sh *shell) show(value []byte, raw bool) {
	if raw {
		sh.out.Write(value)
		return
	}
	shown, text := value, printable(value)
	if sh.outIsTerminal && len(value) > maxShown {
		shown = value[:maxShown]
	}
	if text {
		sh.out.Write(bytes.ToValidUTF8(shown, nil)) // the last character may be truncated
		sh.out.WriteByte('\n')
	} else {
		sh.out.WriteString(hex.Dump(shown))
	}
	if more := len(value) - len(shown); more > 0 {
		sh.header("... %d more bytes; --raw or a pipe prints all of them", more)
	}
}

// header prints a line that is not part of a value, dimmed if colours are on.
func (sh *shell) header(format string, args ...any) {
	fmt.Fprintln(sh.out, paint(sh.colourOut, "2", fmt.Sprintf(format, args...)))
}

// printable reports whether a value is text that is safe for a terminal.
func printable(value []byte) bool {
	if !utf8.Valid(value) {
		return false
	}
	return !strings.ContainsFunc(string(value), func(r rune) bool {
		return r != '\n' && r != '\t' && !unicode.IsPrint(r)
	})
}

// paint wraps text in the ANSI escape sequence for colour, if on is true.
func paint(on bool, colour, text string) string {
	if !on {
		return text
	}
	return "\x1b[" + colour + "m" + text + "\x1b[0m"
}

// colours reports whether w should get colours: https://no-color.org
func colours(w io.Writer) bool {
	return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && isTerminal(w)
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
