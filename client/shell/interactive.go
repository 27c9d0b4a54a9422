package shell

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/peterh/liner"
	"golang.org/x/term"

	"github.com/attunekv/attune/client"
	hosts "github.com/attunekv/attune/internal/transport/lookup"
)

// promptSetup is the longest time that a new prompt takes to set the mode of the terminal.
const promptSetup = 20 * time.Millisecond

// interact prompts until Ctrl-D.
func (sh *shell) interact() int {
	// The terminal is in raw mode from here on. Signals that end the process by default would
	// leave it in that mode.
	session, stop := signal.NotifyContext(sh.ctx, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// A Ctrl-C between a command and the next prompt must not end the process either.
	early := make(chan os.Signal, 1)
	signal.Notify(early, os.Interrupt)
	defer signal.Stop(early)
	stdin := int(os.Stdin.Fd())
	found, noTerminal := term.GetState(stdin)
	defer func() {
		if session.Err() != nil && noTerminal == nil {
			// An abandoned prompt may be about to change the mode.
			time.Sleep(promptSetup)
			_ = term.Restore(stdin, found)
		}
	}()
	editor := liner.NewLiner()
	defer editor.Close()
	editor.SetCtrlCAborts(true)
	editor.SetTabCompletionStyle(liner.TabPrints)
	editor.SetCompleter(sh.complete)
	past := openHistory(historyPath())
	for _, line := range past.lines {
		editor.AppendHistory(line)
	}
	sh.nextLine = func() (string, bool) {
		line, err := prompt(session, editor, "value> ")
		return line, err == nil
	}

	fmt.Println("Type help for the commands, Ctrl-D to quit.")
	label := &label{}
	for {
		line, err := prompt(session, editor, label.of(sh, session)+"> ")
		switch {
		case errors.Is(err, liner.ErrPromptAborted):
			continue
		case errors.Is(err, io.EOF):
			fmt.Println()
			return ExitOK
		case err != nil:
			fmt.Fprintln(sh.err, err)
			return ExitError
		}
		if past.add(line) {
			editor.AppendHistory(line)
		}
		err = sh.runInterruptibly(session, line)
		if errors.Is(err, errQuit) {
			return ExitOK
		}
		if exitCode(translateError(err)) == ExitError {
			label.server = "" // the controller may have changed
		}
	}
}

// labelTimeout is how long a prompt waits for the controller's name.
const labelTimeout = 300 * time.Millisecond

// label is the text of the prompt: the name and level of the controller, or the address if it
// does not respond or is another memcache server.
type label struct{ server, text string }

// of returns the text of the prompt. It queries the current controller unless the text for it is cached.
func (l *label) of(sh *shell, session context.Context) string {
	if l.server == sh.client.Controller() && l.server != "" {
		return l.text
	}
	ctx, cancel := context.WithTimeout(session, labelTimeout)
	defer cancel()
	sh.ctx = ctx
	defer sh.closeConns()
	at, err := sh.identity()
	l.server, l.text = sh.client.Controller(), sh.client.Controller()
	switch _, answered := client.ErrorLine(err); {
	case at.name != "" && at.level != "":
		l.text = clean(at.name) + " (" + clean(at.level) + ")"
	case err != nil && !answered:
		l.server = "" // query again at the next prompt
	}
	return l.text
}

// prompt is like editor.Prompt, but also returns when ctx ends. The read from the terminal cannot be canceled;
// it is abandoned, as the process is about to end.
func prompt(ctx context.Context, editor *liner.State, text string) (string, error) {
	type result struct {
		line string
		err  error
	}
	done := make(chan result, 1)
	go func() {
		line, err := editor.Prompt(text)
		done <- result{line, err}
	}()
	select {
	case r := <-done:
		return r.line, r.err
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

// runInterruptibly runs a line until it is done or Ctrl-C is pressed. Ctrl-C raises a signal only while no line
// is being edited. No connection stays open afterwards, because an idle connection would delay a controller
// that drains.
func (sh *shell) runInterruptibly(session context.Context, line string) error {
	ctx, stop := signal.NotifyContext(session, os.Interrupt)
	defer stop()
	sh.ctx = ctx
	defer sh.closeConns()
	defer context.AfterFunc(ctx, sh.closeConns)()
	err := sh.runLine(line)
	sh.report(err, "")
	return err
}

// dial connects within the context of the running command.
func (sh *shell) dial(ctx context.Context, network, address string) (net.Conn, error) {
	running := sh.ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(running, cancel)()
	nc, err := hosts.Dial(ctx, network, address)
	if err != nil || running.Done() == nil { // scripts and single commands are not interruptible
		return nc, err
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if running.Err() != nil { // closeConns has already run
		nc.Close()
		return nil, context.Canceled
	}
	sh.open = append(sh.open, nc)
	return nc, nil
}

// closeConns closes the connections of the running command.
func (sh *shell) closeConns() {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, nc := range sh.open {
		nc.Close()
	}
	sh.open = nil
}

// history is the file with the entered lines. Each line is appended when it is entered, so that
// several shells can share the file, and lines survive a kill. If the file cannot be read or
// written, there is no history, and no error.
type history struct {
	path  string
	lines []string // the newest, at most liner.HistoryLimit
}

// historyPath returns a path below $XDG_STATE_HOME if that is set, else in the home directory;
// "" if there is neither.
func historyPath() string {
	if dir := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "attune", "history")
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, ".attune_history")
}

// openHistory reads the file, and shortens it once it has twice the maximal length.
func openHistory(path string) *history {
	h := &history{path: path}
	data, err := os.ReadFile(path)
	if err != nil || len(data) == 0 {
		return h
	}
	h.lines = strings.Split(strings.TrimSuffix(string(data), "\n"), "\n")
	total := len(h.lines)
	h.lines = h.lines[max(0, total-liner.HistoryLimit):]
	if total >= 2*liner.HistoryLimit {
		kept := []byte(strings.Join(h.lines, "\n") + "\n")
		if os.WriteFile(path+".new", kept, 0o600) == nil {
			os.Rename(path+".new", path)
		}
	}
	return h
}

// add appends a line and reports whether it belongs in the history: empty lines do not, nor
// those that begin with a blank, which may contain a secret.
func (h *history) add(line string) bool {
	if strings.TrimSpace(line) == "" || line[0] == ' ' {
		return false
	}
	if h.path == "" {
		return true
	}
	os.MkdirAll(filepath.Dir(h.path), 0o700)
	f, err := os.OpenFile(h.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return true
	}
	defer f.Close()
	f.WriteString(line + "\n")
	return true
}
