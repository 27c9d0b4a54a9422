package memcached

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// A proxy answers SERVER_ERROR for the keys of a server that has failed behind it, and serves all others. If one get names
// keys of both kinds, twemproxy fails them all, and memcached's proxy does not say which it means. So after such an error
// each key gets a command of its own for a while. Otherwise keys share one, which costs a server less.

// apartFor is how long after the last such error keys are read apart.
const apartFor = 10 * time.Second

// keyError is a response that fails one command. If that had one key, the connection stays usable.
type keyError struct{ line string }

func (e keyError) Error() string { return fmt.Sprintf("it answered %.80q", e.line) }

// unexpectedLine returns the error for a line that is no result of its command.
func unexpectedLine(line []byte) error {
	text := string(bytes.TrimRight(line, lineEnd))
	// A server without memory may close the connection, or may have lost later commands.
	if strings.HasPrefix(text, "SERVER_ERROR ") && !strings.Contains(strings.ToLower(text), "out of memory") {
		return keyError{text}
	}
	return fmt.Errorf("it answered %.80q", text)
}

func isKeyError(err error) bool {
	_, is := errors.AsType[keyError](err)
	return is
}

// failKey counts a keyError, and returns the error that the Backend interface specifies.
func (s *memcachedServer) failKey(err error) error {
	s.Errors.Add(1)
	s.readApart()
	return fmt.Errorf("backend %s: %w %w: %v", s.Addr, base.ErrUnavailable, base.ErrThisKey, err)
}

func (s *memcachedServer) readApart() { s.apartUntil.Store(int64(time.Since(s.created) + apartFor)) }

// keysPerLine returns how many keys may share a get.
func (s *memcachedServer) keysPerLine() int {
	if until := s.apartUntil.Load(); until != 0 && time.Since(s.created) < time.Duration(until) {
		return 1
	}
	return memcachedBatch
}

// repeatApart reads those keys again that may have failed because of another key of their line.
func (s *memcachedServer) repeatApart(ctx context.Context, names []string, idx []int, recs []base.Record, errs []error) {
	var failed []int
	for _, i := range idx {
		if errors.Is(errs[i], base.ErrUnavailable) && isServerError(errs[i]) {
			failed = append(failed, i)
		}
	}
	if len(failed) > 0 {
		s.readApart()
		s.getLarge(ctx, names, failed, recs, errs)
	}
}

// isServerError reports whether err quotes a SERVER_ERROR. gomemcache has no type for that.
func isServerError(err error) bool { return strings.Contains(err.Error(), `"SERVER_ERROR `) }
