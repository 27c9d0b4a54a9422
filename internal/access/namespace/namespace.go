// Package namespace gives an application keys of its own, by its login or by the option namespace of a listen address: a client's
// key k is stored as NAME:k. The key is translated where it enters or leaves the cluster, at a client's connection and at the old
// servers of a move. Keyspaces, users, peers and files see only stored keys.
package namespace

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
)

const (
	// Option is the name of the option.
	Option = "namespace"
	// MaxKey is the length of the longest stored key, in bytes.
	MaxKey = 250
	// Kept is how many bytes of a key, its prefix included, are stored unchanged however long the key is. A flush of
	// a longer prefix would miss the keys that were shortened.
	Kept = MaxKey - len("#") - digestChars

	digestBytes = 16
	digestChars = 22 // digestBytes in base64
)

// Prefix is the name of a namespace followed by a colon. The empty Prefix is no namespace, and leaves keys as they are.
type Prefix string

// A name has no colon, so that no namespace contains another, and no braces, which would put all keys into one shard.
var validName = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,32}$`)

// Parse returns the prefix for the value of the option, or an error if that is not a valid name.
func Parse(name string) (Prefix, error) {
	if !validName.MatchString(name) {
		return "", fmt.Errorf("%s=%q: want 1 to 32 letters, digits, dots, hyphens and underscores; attune adds the colon", Option, name)
	}
	return Prefix(name + ":"), nil
}

// Name returns the value of the option, or "" for no namespace.
func (p Prefix) Name() string { return string(p[:max(len(p)-1, 0)]) }

// Overlaps reports whether a key can belong to both p and other. No namespace stands for all keys.
func (p Prefix) Overlaps(other Prefix) bool { return p == other || p == "" || other == "" }

// Fits reports whether a client's key is stored without being shortened.
func (p Prefix) Fits(key []byte) bool { return len(p)+len(key) <= MaxKey }

// AppendKey appends the stored form of a client's key. If the key does not fit, a digest of the key replaces its end.
// Stored items depend on this form, so it must never change.
func (p Prefix) AppendKey(dst, key []byte) []byte {
	dst = append(dst, p...)
	if p.Fits(key) {
		return append(dst, key...)
	}
	sum := sha256.Sum256(key)
	dst = append(append(dst, key[:Kept-len(p)]...), '#')
	return base64.RawURLEncoding.AppendEncode(dst, sum[:digestBytes])
}

// LooksShortened reports whether a stored key has the form that [Prefix.AppendKey] gives to a key that does not fit. A
// client can also choose a key of that form.
func LooksShortened(stored []byte) bool {
	if len(stored) != MaxKey || stored[Kept] != '#' {
		return false
	}
	_, err := base64.RawURLEncoding.Strict().DecodeString(string(stored[Kept+1:]))
	return err == nil
}

// Contains reports whether a stored key belongs to the namespace.
func (p Prefix) Contains(stored []byte) bool {
	return len(stored) > len(p) && string(stored[:len(p)]) == string(p)
}

// Cut returns a stored key without the prefix. ok is false if the key does not belong to the namespace.
func (p Prefix) Cut(stored []byte) (key []byte, ok bool) {
	if !p.Contains(stored) {
		return nil, false
	}
	return stored[len(p):], true
}
