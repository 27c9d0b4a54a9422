package controller

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/codec"
)

// FuzzExecute: what a peer asks for is executed, or refused as malformed.
func FuzzExecute(f *testing.F) {
	cfg := clusterConfig(f, consistency.Sequential)
	cfg.Shards, cfg.OpTimeout = 3, 50*time.Millisecond
	k := start(f, cfg).keeper.Load()
	request := func(shard uint64, ops ...attune.Op) (b []byte) {
		b = appendSession(binary.AppendUvarint(b, shard), &attune.Session{Seen: 1, Anchored: true})
		return appendSized(b, codec.AppendOps(nil, ops))
	}
	set := attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}, Value: []byte("v")}
	get := attune.Op{Verb: attune.Get, Mode: attune.WantValue, Key: set.Key}
	for _, b := range [][]byte{
		{}, request(1, set, get), append(request(1, get), request(3, attune.Op{Verb: attune.Flush})...),
		request(0, get), request(4, get), request(1), request(1, make([]attune.Op, batchSize+1)...), request(1, set)[:5],
	} {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		answer, err := k.serveExecute(t.Context(), 1, b)
		if err != nil && !errors.Is(err, errExecute) && !errors.Is(err, errLate) {
			t.Errorf("%x: %v", b, err)
		}
		if err == nil && len(b) > 0 && len(answer) < 3 {
			t.Errorf("%x: %x", b, answer)
		}
	})
}
