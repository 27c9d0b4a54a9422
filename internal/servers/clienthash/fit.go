package clienthash

import (
	"bytes"
	"slices"
)

const (
	// leastFitKeys is how many keys rule out that one of the many hashings fits by chance.
	leastFitKeys = 50
	// FitKeys is how many keys of each server [Hashing.Fit] examines.
	FitKeys = 200
	// mostFitPrefix is the longest prefix that it tries, in bytes.
	mostFitPrefix = 64
)

// Fit returns the hashing over the servers of h that explains most of their keys, or nil if none explains nine in ten,
// and more than h does. keys[i] are keys that server i holds. It tries each hash with the prefix of h, and with each prefix
// that all keys share.
func (h *Hashing) Fit(keys [][][]byte) *Hashing {
	var sample [][][]byte
	holders := 0
	for _, held := range keys {
		sample = append(sample, held[:min(len(held), FitKeys)])
		if len(held) > 0 {
			holders++
		}
	}
	all := slices.Concat(sample...)
	if len(all) < leastFitKeys || holders < 2 {
		return nil
	}
	var candidates []*Hashing
	for _, hash := range Hashes() {
		if c, err := New(h.Servers, hash, "", h.Tag); err == nil { // other clients cannot use this list
			candidates = append(candidates, c)
		}
	}
	var best *Hashing
	fewest := h.misplaced(sample, len(all)/10+1)
	for _, prefix := range append([]string{h.Prefix}, sharedPrefixes(all)...) {
		for _, c := range candidates {
			c.Prefix = prefix // the ring does not depend on it
			if n := c.misplaced(sample, fewest); n < fewest {
				best, fewest = &Hashing{Servers: c.Servers, Hash: c.Hash, Prefix: prefix, Tag: c.Tag}, n
			}
		}
	}
	return best
}

// misplaced counts the keys that h assigns to another server than the one that holds them, up to limit.
func (h *Hashing) misplaced(keys [][][]byte, limit int) (n int) {
	for server, held := range keys {
		for _, key := range held {
			if n == limit {
				return n
			}
			if h.Pick(key) != server {
				n++
			}
		}
	}
	return n
}

// sharedPrefixes returns the prefixes of all keys, beginning with the empty one.
func sharedPrefixes(keys [][]byte) (all []string) {
	for n := range min(len(keys[0]), mostFitPrefix+1) {
		prefix := keys[0][:n]
		if slices.ContainsFunc(keys, func(key []byte) bool { return !bytes.HasPrefix(key, prefix) }) {
			break
		}
		all = append(all, string(prefix))
	}
	return all
}
