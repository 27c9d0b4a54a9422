package kvadapter

import (
	"slices"
	"strings"

	"github.com/attunekv/attune/kvadapter/internal/pebble"
)

// SumStats adds up the statistics of backends by name. A cache that several of them share counts once.
func SumStats(backends []Backend) (sums []Stat) {
	counted := make(map[*pebble.Shared]bool)
	for _, b := range backends {
		statter, ok := b.(Statter)
		if !ok {
			continue
		}
		stats := statter.Stats() // none, if the backend was just closed
		if store, ok := b.(*pebble.Store); ok && store.Shared() != nil && len(stats) > 0 {
			if counted[store.Shared()] {
				stats = slices.DeleteFunc(stats, func(s Stat) bool { return strings.HasPrefix(s.Name, "cache_") })
			}
			counted[store.Shared()] = true
		}
		for _, s := range stats {
			if i := slices.IndexFunc(sums, func(sum Stat) bool { return sum.Name == s.Name }); i >= 0 {
				sums[i].Value += s.Value
			} else {
				sums = append(sums, s)
			}
		}
	}
	return sums
}
