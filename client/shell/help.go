package shell

import (
	"fmt"
	"strings"
)

const helpRest = `
Arguments:
  Separate them by blanks. Text in 'single quotes' is taken literally; "double quotes" and
  unquoted text may contain \n \r \t \0 \\ \" \' \xHH and backslash blank. JSON, Windows paths
  and unquoted words with quotes or other backslashes stay as typed. CORP\tom has a tab, and gets
  a warning: put it in single quotes. On the command line the quotes and escapes are those of
  your own shell.
  VALUE @PATH is the content of that file, also @"a path with blanks"; write @@x or '@x' for
  the value @x. For a single command on the command line, VALUE - is standard input.
  TTL is in seconds: 0 never expires, a negative one expires at once, more than 30 days
  (2592000) is a unix time. It may also be a duration, such as 10m or 7d.
  --ttl and --flags may be anywhere after the command.
  In the shell and in scripts, storage commands also have memcached's own form, as in
  set KEY FLAGS TTL LENGTH. The next line is then the value, exactly as typed.

Output:
  Values that are not text are printed in hexadecimal. --raw prints the exact bytes and nothing
  else: after get, gets, gat, gats or a meta command, or before the command for all of them.

Scripts (standard input that is not a terminal):
  One command a line. Empty lines and lines that begin with # are skipped. A script continues
  after exit code 1 and stops at a higher one.

Exit codes:
  0  success
  1  negative reply: NOT_FOUND, NOT_STORED, EXISTS
  2  invalid command; nothing was sent
  3  connection failed or lost, or the server reported an error: a write that was sent may or
     may not have been executed
`

const helpKeys = `
Keys:
  Tab completes, Ctrl-R searches the history, Ctrl-C discards the line or interrupts the running
  command, Ctrl-D ends the shell. Lines that begin with a blank are not saved in the history.
`

// Help is the text of `help`: the commands, how arguments are written, and the
// exit codes.
func Help() string {
	var b strings.Builder
	b.WriteString("Commands (in any case; COMMAND --help explains one):\n")
	for _, c := range commands() {
		fmt.Fprintf(&b, "  %-42s %s\n", strings.TrimSpace(c.name+" "+c.args), c.short)
	}
	b.WriteString(helpRest)
	return b.String()
}

func (sh *shell) help(in input) error {
	if len(in.args) == 0 {
		sh.out.WriteString(Help())
		if sh.stdin == nil {
			sh.out.WriteString(helpKeys)
		}
		return nil
	}
	c, ok := lookup(in.args[0].text)
	if !ok {
		return unknown(in.args[0].text)
	}
	return sh.describe(c)
}

// describe prints the help of a command.
func (sh *shell) describe(c command) error {
	if c.operator && sh.operator != nil {
		return sh.operate(input{verb: c.name, args: []word{{text: "--help"}}})
	}
	fmt.Fprintf(sh.out, "%s\n%s", strings.TrimSpace(c.name+" "+c.args), c.short)
	if len(c.aliases) > 0 {
		fmt.Fprintf(sh.out, " (also: %s)", strings.Join(c.aliases, ", "))
	}
	sh.out.WriteString("\n")
	if len(c.options) > 0 {
		sh.out.WriteString("\n")
	}
	for _, o := range c.options {
		fmt.Fprintf(sh.out, "  %-8s %s\n", o, strings.ReplaceAll(optionHelp[o], "`", ""))
	}
	if c.long != "" {
		fmt.Fprintf(sh.out, "\n%s\n", c.long)
	}
	return nil
}

// Complete returns the completions of a line: commands, and the words that may follow some of
// them.
func Complete(line string) []string {
	verb, last, argument := strings.Cut(line, " ")
	cmd, _ := lookup(verb)
	candidates, before := cmd.sections, verb+" "
	if !argument {
		last, before = verb, ""
	}
	for _, c := range commands() {
		isArgument := cmd.name == "help" || (cmd.name == "trace" && !c.local)
		if !argument || isArgument {
			candidates = append(candidates, c.name)
		}
	}
	var lines []string
	for _, word := range candidates {
		if strings.HasPrefix(word, strings.ToLower(last)) {
			lines = append(lines, before+word+" ")
		}
	}
	return lines
}
