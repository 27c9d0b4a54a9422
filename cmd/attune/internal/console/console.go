package console

import (
	"fmt"
	"os"
	"strings"
	"unicode"

	"golang.org/x/term"
)

// ExitCode is returned by a command that has already printed its error.
type ExitCode int

func (c ExitCode) Error() string { return fmt.Sprintf("exit status %d", int(c)) }

// WithoutControls replaces the control characters in text from a controller, which a terminal could interpret.
func WithoutControls(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// TerminalOf returns a stream if it is a terminal, and else nil.
func TerminalOf(stream any) *os.File {
	if f, ok := stream.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}
