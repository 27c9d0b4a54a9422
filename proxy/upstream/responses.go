package upstream

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/attunekv/attune/protocol"
)

// isUnknownCommand reports whether line is the response of a server to a command that it lacks.
func isUnknownCommand(line []byte) bool {
	return string(line) == "ERROR\r\n" || protocol.IsUnauthenticated(line)
}

// Unexpected returns the error for a response that a controller should not have given.
func Unexpected(line []byte) error {
	if bytes.HasPrefix(line, []byte("HTTP/")) {
		return errors.New("it speaks HTTP: give the address for memcache clients, and not the admin address")
	}
	return fmt.Errorf("it responds with %.100q", bytes.TrimSpace(line))
}
