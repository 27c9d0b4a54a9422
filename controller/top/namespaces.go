package top

import (
	"bytes"
	"context"

	"github.com/attunekv/attune/internal/report/status"
)

// namespaceOf returns the part of a key before its first colon, or "" if that is too long for the name of a namespace.
func namespaceOf(key []byte) string {
	end := bytes.IndexByte(key[:min(len(key), maxPrefix)], ':')
	return string(key[:max(end, 0)])
}

// NamespaceMemory estimates the memory of the local items of the namespaces with some names. It returns nil if sampling is off, or
// if the first pass over the items has not ended within a second.
func (m *Monitor) NamespaceMemory(ctx context.Context, names []string) *status.NamespaceMemory {
	s := m.sampler.Load()
	if s == nil {
		return nil
	}
	found := s.surveyor.get(ctx)
	if found == nil {
		return nil
	}
	memory := &status.NamespaceMemory{ByShard: found.memoryByShard(names)}
	for _, k := range m.o.Layout().Keyspaces {
		memory.Shards += k.Shards
	}
	return memory
}

// memoryByShard divides the memory of each shard, which is exact, as that of its sampled items is divided.
func (s *survey) memoryByShard(names []string) map[int]map[string]int64 {
	type part struct {
		shard     int
		namespace string
	}
	ofShard, ofPart := make(map[int]float64), make(map[part]float64)
	for i := range s.Items {
		it := &s.Items[i]
		estimate := s.standsFor(it) * float64(it.Memory)
		ofShard[it.Shard] += estimate
		ofPart[part{it.Shard, it.namespace}] += estimate
	}
	byShard := make(map[int]map[string]int64)
	for shard, total := range s.Shards {
		byShard[shard] = make(map[string]int64)
		for _, name := range names {
			if estimate := ofPart[part{shard, name}]; estimate > 0 {
				byShard[shard][name] = int64(share(estimate, ofShard[shard])*float64(total.Memory) + 0.5)
			}
		}
	}
	return byShard
}
