package cluster

import (
	"bytes"
	"errors"
	"fmt"
)

// Code is a cause of failure that the caller of a peer can recognize, whatever the text of the error. If the error of
// a handler wraps a Code, the caller's [RemoteError] wraps it too, so errors.Is works alike for local and remote
// failures. Releases depend on the numbers: none changes, and none is used again.
type Code byte

const (
	// CodeLeaving means that the peer refuses values, because it is leaving the cluster itself.
	CodeLeaving Code = 1
	// CodeUnsettled means that the peer refuses a change of shards for a reason that may soon end by itself.
	CodeUnsettled Code = 2
)

func (c Code) Error() string { return fmt.Sprint("error code ", byte(c)) }

// NewError returns an error with this text that wraps c.
func (c Code) NewError(text string) error { return &codedError{c, text} }

type codedError struct {
	code Code
	text string
}

func (e *codedError) Error() string { return e.text }
func (e *codedError) Unwrap() error { return e.code }

// RemoteError is an error that a peer's handler returned. How much of the request was executed depends on that handler.
type RemoteError struct {
	From uint64
	Text string
	Code Code // 0 if the error had none
}

func (e *RemoteError) Error() string { return e.Text }

// Unwrap returns the code of the error, or nil.
func (e *RemoteError) Unwrap() error {
	if e.Code == 0 {
		return nil
	}
	return e.Code
}

// codeMark is the byte between the text of a failed call and its code, if it has one.
const codeMark = 0

// encodeFailure returns the body of the response to a call whose handler returned err.
func encodeFailure(err error) []byte {
	// A text can quote a key, which must not pass for a code.
	body := bytes.ReplaceAll([]byte(err.Error()), []byte{codeMark}, []byte(`\x00`))
	if code, ok := errors.AsType[Code](err); ok {
		body = append(body, codeMark, byte(code))
	}
	return body
}

// decodeFailure is the reverse of encodeFailure, for a response from the peer with this id.
func decodeFailure(from uint64, body []byte) *RemoteError {
	text, code, _ := bytes.Cut(body, []byte{codeMark})
	failure := &RemoteError{From: from, Text: string(text)}
	if len(code) == 1 {
		failure.Code = Code(code[0])
	}
	return failure
}
