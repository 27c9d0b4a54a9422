// Package versioned gives a JSON document the version of its format.
//
// A document of version 1 is stored as it is. Any later one is stored as the array [VERSION,DOCUMENT]. A program that knows no
// versions fails to parse that, and so cannot ignore a field that it must understand.
package versioned

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
)

// ErrUnknown means that a document is not damaged, but has a later version than this program reads.
var ErrUnknown = errors.New("its data was written by another version of attune: use that")

// Wrap returns the stored form of a document. A version of 0 counts as 1.
func Wrap(version int, document []byte) []byte {
	if version <= 1 {
		return document
	}
	return fmt.Appendf(nil, "[%d,%s]", version, document)
}

// Unwrap undoes [Wrap]. It returns whatever lacks a version as a document of version 1, which the caller may fail to parse.
// Errors: [ErrUnknown] for a version above newest.
func Unwrap(stored []byte, newest int) (version int, document []byte, err error) {
	inner, opens := bytes.CutPrefix(bytes.TrimSpace(stored), []byte("["))
	inner, closes := bytes.CutSuffix(inner, []byte("]"))
	number, document, hasDocument := bytes.Cut(inner, []byte(","))
	version, err = strconv.Atoi(string(number))
	switch {
	case !opens, !closes, !hasDocument, err != nil, version <= 1:
		return 1, stored, nil
	case version > newest:
		return version, nil, fmt.Errorf("format %d: %w", version, ErrUnknown)
	}
	return version, document, nil
}
