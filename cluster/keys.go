package cluster

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// GossipKeys encrypt gossip: the first of Keys encrypts, and all of them decrypt. Without
// keys, gossip is plain text.
type GossipKeys struct {
	Keys [][]byte // each 16, 24 or 32 bytes long
	// AcceptPlain accepts plain text too, and SendPlain sends it. With both, keys can be
	// introduced on one controller after the other while they gossip.
	AcceptPlain, SendPlain bool
}

// plainKey is the word for plain text in the input of ParseGossipKeys.
const plainKey = "plain"

// ParseGossipKeys reads keys in base64, one per line, with comments after #. One of the lines
// may be the word plain: then gossip in plain text is accepted, and also sent if that line is
// the first.
func ParseGossipKeys(text string) (k GossipKeys, err error) {
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		if strings.EqualFold(line, plainKey) {
			k.AcceptPlain, k.SendPlain = true, len(k.Keys) == 0
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		if err == nil {
			err = memberlist.ValidateKey(key)
		}
		if err != nil { // the line is not quoted: it may contain a key
			return GossipKeys{}, fmt.Errorf("line %d: want 16, 24 or 32 bytes in base64, as openssl rand -base64 32 prints them, or the word plain", i+1)
		}
		k.Keys = append(k.Keys, key)
	}
	if len(k.Keys) == 0 {
		return GossipKeys{}, errors.New("no key: want one in base64 per line, as openssl rand -base64 32 prints it")
	}
	return k, nil
}

// gossipKeys are the keys in use.
type gossipKeys struct {
	changed chan struct{} // capacity 1: gossip must be reopened

	mu      sync.Mutex
	current GossipKeys
	ring    *memberlist.Keyring // the keyring of the current memberlist; nil without keys
}

func (g *gossipKeys) open(k GossipKeys) { g.changed, g.current = make(chan struct{}, 1), k }

// configure passes the keys to a new memberlist.
func (g *gossipKeys) configure(conf *memberlist.Config) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ring = nil
	if len(g.current.Keys) > 0 {
		g.ring, _ = memberlist.NewKeyring(g.current.Keys, g.current.Keys[0]) // ParseGossipKeys validated them
		conf.Keyring = g.ring
	}
	conf.GossipVerifyIncoming, conf.GossipVerifyOutgoing = !g.current.AcceptPlain, !g.current.SendPlain
}

func (g *gossipKeys) set(k GossipKeys) {
	g.mu.Lock()
	defer g.mu.Unlock()
	was := g.current
	g.current = k
	if was.AcceptPlain != k.AcceptPlain || was.SendPlain != k.SendPlain || g.ring == nil || len(k.Keys) == 0 {
		sleep.Wake(g.changed)
		return
	}
	for _, key := range k.Keys {
		_ = g.ring.AddKey(key) // ParseGossipKeys validated it
	}
	_ = g.ring.UseKey(k.Keys[0])
	stale := func(key []byte) bool {
		return !slices.ContainsFunc(k.Keys, func(kept []byte) bool { return bytes.Equal(kept, key) })
	}
	if !slices.ContainsFunc(g.ring.GetKeys(), stale) {
		return
	}
	// memberlist 0.7 removes a key by moving those behind it, possibly during concurrent reads. So the keys to remove
	// must be last. For a moment a key other than the first is used to encrypt; packets that are lost because of that
	// are sent again.
	for _, key := range slices.Backward(k.Keys) {
		_ = g.ring.UseKey(key)
	}
	for _, key := range slices.Backward(g.ring.GetKeys()) {
		if stale(key) {
			_ = g.ring.RemoveKey(key)
		}
	}
}
