package shell

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// completeTimeout limits the requests of a completion.
const completeTimeout = time.Second

func (sh *shell) target() Target {
	return Target{Server: sh.client.Controller(), Admin: sh.admin, Namespace: sh.namespaceName}
}

// operate runs an operator's command for the current controller.
func (sh *shell) operate(in input) error {
	if sh.operator == nil {
		return usageError(fmt.Sprintf("this program has no command %s", in.verb))
	}
	if err := sh.out.Flush(); err != nil { // the command has its own writer
		return err
	}
	args := []string{in.verb}
	for _, w := range in.args {
		args = append(args, w.text)
	}
	return sh.operator(sh.ctx, sh.target(), args, sh.unbuffered, sh.err)
}

// complete returns the completions of a line: from Options.Complete for the arguments of an operator's command,
// and otherwise from [Complete].
func (sh *shell) complete(line string) (lines []string) {
	line = strings.TrimLeft(line, " ")
	words := strings.Fields(line)
	last := strings.LastIndex(line, " ") + 1
	if last == 0 || sh.completer == nil {
		return Complete(line)
	}
	cmd, _ := lookup(words[0])
	if !cmd.operator {
		return Complete(line)
	}
	if last == len(line) {
		words = append(words, "")
	}
	words[0] = cmd.name
	ctx, cancel := context.WithTimeout(context.Background(), completeTimeout)
	defer cancel()
	sh.ctx = ctx
	defer sh.closeConns()
	for _, word := range sh.completer(ctx, sh.target(), words) {
		if !strings.HasSuffix(word, "/") { // no blank after a URL scheme: an address follows
			word += " "
		}
		lines = append(lines, line[:last]+word)
	}
	return lines
}
